/** Finds the user's files, lines and names in the stack of an error. */
import { scriptName, sourceLine } from "host";

const FRAMES_MAX = 10;
const FRAME = new RegExp(`^ +at (?:(.*) \\()?${RegExp.escape(scriptName())}:(\\d+)(?::(\\d+))?\\)?$`, "gm");

/** Returns the frames outside of the engine and of packages, the innermost first. A syntax error has one without a name. */
export function framesOf(error) {
  const frames = String(error.stack).matchAll(FRAME).map(([, name, line, column = 1]) => ({ name, place: sourceLine(line, column) }));
  return frames.filter(({ place }) => place !== null).take(FRAMES_MAX).toArray();
}

/** Returns a text to append to the error's message, such as " (src/index.js:3)", or an empty text. */
export function placeOf(error, [first] = framesOf(error)) {
  return first === undefined ? "" : ` (${first.place})`;
}

/** Gives an error a line of the script as its stack. */
export function atLine(error, line) {
  return Object.assign(error, { stack: `    at ${scriptName()}:${line}` });
}
