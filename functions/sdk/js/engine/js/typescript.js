/** Removes the types of TypeScript. Each line keeps its number. */
import { scriptText, unit } from "host";
import { transform } from "sucrase";

const NAMESPACE = /(?<!\bdeclare\s+)\b(?:namespace|module)[ \t]+[\p{ID_Continue}$.]+\s*\{/gu;

export function compile() {
  const text = scriptText();
  const code = withoutTypes(text);
  // Sucrase removes a namespace with all its code. The same words in a string or a comment stay.
  for (const { 0: start, index } of text.matchAll(NAMESPACE)) {
    if (code.split(start).length < text.split(start).length) {
      throw syntaxError("a namespace needs `millstream function build`, or `declare` if it has only types", text.slice(0, index).split("\n").length);
    }
  }
  return code;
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
