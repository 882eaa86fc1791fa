/** Finds the file and line of the function's own source at which an error arose. */

let read;
/** Rows [line, column, place], in the order of the bundle. The place is empty for the SDK and for packages. */
let places;

// The function's own frame may be far below those of a package.
Error.stackTraceLimit = 50;

/** Sets the function that returns the table as JSON. The first error calls it. */
export function setPlaces(given) {
  read = given;
}

/** Returns a text to append to the error's message, such as " (src/index.js:3)", or an empty text. */
export function placeOf(error) {
  places ??= JSON.parse(read());
  for (const frame of String(error.stack).matchAll(/\.js:(\d+):(\d+)\)?$/gm)) {
    const place = placeAt(Number(frame[1]), Number(frame[2]));
    if (place) {
      return ` (${place})`;
    }
  }
  return "";
}

function placeAt(line, column) {
  let [low, high] = [0, places.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((places[middle][0] - line || places[middle][1] - column) <= 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return places[low - 1]?.[2];
}
