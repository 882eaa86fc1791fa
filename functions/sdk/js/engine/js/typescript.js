/** Removes the types of TypeScript. Each line keeps its number. */
import { scriptText, unit } from "host";
import { transform } from "sucrase";
import { parse } from "sucrase/dist/esm/parser/index.js";
import { TokenType } from "sucrase/dist/esm/parser/tokenizer/types.js";

const NAMESPACE = /\b(?:namespace|module)[ \t]+[\p{ID_Continue}$.]+\s*\{/gu;
const NESTING = { [TokenType.braceL]: 1, [TokenType.dollarBraceL]: 1, [TokenType.braceR]: -1 };

export function compile() {
  const text = scriptText();
  const code = withoutTypes(text);
  refuseNamespaces(text);
  return code;
}

/** Sucrase removes a namespace with all its code. Only the outermost one needs `declare`. */
function refuseNamespaces(text) {
  const starts = new Set(Array.from(text.matchAll(NAMESPACE), (match) => match.index));
  const tokens = starts.size > 0 ? parse(text, false, true, false).tokens : [];
  let depth = 0;
  tokens.forEach(({ type, start }, at) => {
    depth += NESTING[type] ?? 0;
    if (depth === 0 && starts.has(start) && tokens[at - 1]?.type !== TokenType._declare && type !== TokenType.template) {
      throw syntaxError("a namespace needs `millstream function build`, or `declare` if it has only types", text.slice(0, start).split("\n").length);
    }
  });
}

function syntaxError(message, line) {
  return unit("./stack.js").atLine(new SyntaxError(message), line);
}

function withoutTypes(text) {
  try {
    return transform(text, { transforms: ["typescript"], disableESTransforms: true }).code;
  } catch (error) {
    throw error.loc === undefined ? error : syntaxError(error.message.replace(/ \(\d+:\d+\)$/, ""), error.loc.line);
  }
}
