// Inputs that are the same in each run.
let seed = 1;
const below = (end) => Math.floor(((seed = (seed * 48271) % 2147483647) / 2147483647) * end);
const pick = (...values) => values[below(values.length)];
const times = (count, create) => Array.from({ length: count }, create);
const many = (count, create) => times(count * (process.env.MILLSTREAM_SCALE ?? 1), create);

/** Returns the expression that calls a function with these values. */
const call = (callee, ...values) => `(${callee})(${values.map((value) => JSON.stringify(value) ?? "undefined")})`;

const ZONES = `Europe/Berlin Europe/London Europe/Dublin Europe/Moscow Europe/Kyiv America/New_York America/Los_Angeles
  America/St_Johns America/Sao_Paulo America/Santiago America/Havana Africa/Casablanca Africa/Cairo Asia/Tehran Asia/Kolkata
  Asia/Kathmandu Australia/Sydney Australia/Lord_Howe Pacific/Chatham Pacific/Apia`.split(/\s+/);

/** Returns the times in a year at which the offset of a zone changes. */
function changes(timeZone, year) {
  const { format } = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  const offset = (time) => format(time).split("GMT")[1];
  const days = times(366, (_, day) => Date.UTC(year, 0, day)).filter((day) => offset(day) !== offset(day + 864e5));
  return days.map((day) => times(1441, (_, minute) => day + minute * 6e4).find((time) => offset(time) !== offset(day)));
}

module.exports = { ZONES, below, call, changes, many, pick, times };
