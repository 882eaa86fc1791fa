// The texts of dates, and invalid dates in outputs.
const { below, call, many, pick, times } = require("./generate.js");

const two = (end, start = 0) => String(start + below(end - start)).padStart(2, "0");
const year = () => pick(1900 + below(200), 1900 + below(200), String(below(1e4)).padStart(4, "0"));
const day = () => `${year()}-${two(13, 1)}-${two(32, 1)}`;
const clock = () => `${two(24)}:${two(60)}:${two(60)}${pick("", `.${times(1 + below(9), () => below(10)).join("")}`)}`;
const offset = () => pick("", "Z", " UTC", ...["", `:${two(60)}`, two(60), ":53:28"].map((rest) => pick("+", "-", " +") + two(15) + rest));
const zone = () => pick("", " PDT", " EST", " CEST", " +03", " GMT+0200 (CEST)", " BC");

const FORMS = [
  // PostgreSQL, MySQL and our SQL, as text and in JSON.
  () => `${day()} ${clock()}${offset()}`,
  () => `${day()}T${clock()}${offset()}`,
  () => pick(day(), clock(), "0000-00-00 00:00:00", "infinity", "-infinity", `1${day()} ${clock()}+00`, `${day()} 24:00:00`, `${pick("+", "-")}${two(30)}${day()}`),
  // PostgreSQL's other values of DateStyle, and HTTP.
  () => `${[two(14), two(33), year()].join(pick("/", ".", "-"))} ${clock()}${zone()}`,
  () => `Wed ${pick("Jul", "February", "DEC")} ${two(33)} ${clock()} ${year()}${zone()}`,
  () => `Wed, ${two(33)} Mar ${pick(year(), two(100))} ${clock()}${pick("", " AM", "\u202fpm")}${zone()}`,
];

function damaged(text) {
  const at = below(text.length + 1);
  return text.slice(0, at) + pick(..." -+:.,/TZ()05é", "", "", "may", "GMT") + text.slice(at + pick(0, 1, 1, 3, 30));
}

const texts = many(600, () => FORMS.map((form) => form())).flat();
// V8 loses the leading zeros of a fraction with more than nine digits, and we keep them.
const all = ["2026-07-01 23:30:00-07", ...texts, ...texts.map(damaged)].filter((text) => !/\.0\d{9}/.test(text));
exports.top = "";
exports.equal = all.map((text) => call((text) => `${Date.parse(text)} ${new Date(text)}`, text));
exports.refused = ["new Date('never')", "{ a: [{ at: new Date(NaN) }] }", "new (class extends Date {})(9e15)"].map((code) => [code, "an invalid date in"]);
