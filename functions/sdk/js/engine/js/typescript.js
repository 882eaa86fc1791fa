/** Removes the types of TypeScript. Each line keeps its number. */
import { scriptText, unit } from "host";
import { transform } from "sucrase";

export function compile() {
  try {
    return transform(scriptText(), { transforms: ["typescript"], disableESTransforms: true }).code;
  } catch (error) {
    throw error.loc === undefined ? error : unit("./stack.js").atLine(new SyntaxError(error.message.replace(/ \(\d+:\d+\)$/, "")), error.loc.line);
  }
}
