/**
 * Selects events with an amount of 500 or more and writes `{id, user, kind, amount, fee}`, with fee = amount * 0.029 + 0.30. The
 * output is byte-identical to that of `tests/guests/filter`, with numbers as printed by Java.
 */

/** Minimum amount of a selected event. */
const AMOUNT_MIN = 500;

/** Formats a number like Java's `Double.toString`, for the usual range of amounts. */
function double(number) {
  return number % 1 === 0 ? `${number}.0` : `${number}`;
}

function refuse(name, found, expected) {
  throw new Error(`field "${name}" is ${JSON.stringify(found)}; expected ${expected}`);
}

/** Returns a numeric field, or 0 if it is missing, like Jackson's data binding. */
function number(event, name) {
  const found = event[name] ?? 0;
  return typeof found === "number" ? found : refuse(name, found, "a number");
}

/** Returns a text field as JSON, or null if it is missing. */
function text(event, name) {
  const found = event[name] ?? null;
  return typeof found === "string" || found === null ? JSON.stringify(found) : refuse(name, found, "text");
}

export function process(record, out) {
  const event = record.json();
  if (event === null || typeof event !== "object" || Array.isArray(event)) {
    throw new Error("the value is not a JSON object");
  }
  const amount = number(event, "amount");
  if (amount >= AMOUNT_MIN) {
    const id = number(event, "id");
    const user = text(event, "user");
    const kind = text(event, "kind");
    out.value(`{"id":${id},"user":${user},"kind":${kind},"amount":${double(amount)},"fee":${double(amount * 0.029 + 0.3)}}`);
  }
}
