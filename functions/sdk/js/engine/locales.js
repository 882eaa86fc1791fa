/**
 * Writes `locales.txt`, the data of `Intl`, by observing the ICU of this Node.js. Each line has a key,
 * a tab and JSON. The file is checked in, so that a build does not depend on the version of Node.js.
 *
 * A *field* is one part of a formatted date, with its texts if they are few. A *pattern* is a list of
 * fields. A *table* has a pattern for each combination of some options. Both have a character for each index.
 */
import { readFileSync, writeFileSync } from "node:fs";

const LOCALES = ["en-US", "en-GB", "en-CA", "de-DE", "sv-SE"];
const DIGITS = ["numeric", "2-digit"];
const WIDTHS = ["narrow", "short", "long"];
const STYLES = ["full", "long", "medium", "short"];
/** The values of `hour12` and `hourCycle`. */
const clock = [true, false, "h11", "h12", "h23", "h24"];
const timeZoneName = ["short", "long", "shortOffset", "longOffset"];
const TABLES = {
  date: { weekday: WIDTHS, era: WIDTHS, year: DIGITS, month: [...DIGITS, ...WIDTHS], day: DIGITS },
  time: { weekday: WIDTHS, hour: DIGITS, minute: DIGITS, second: DIGITS, fractionalSecondDigits: [3], timeZoneName, clock },
  style: { dateStyle: STYLES, timeStyle: STYLES, clock },
};

const range = (start, end) => Array.from({ length: end - start }, (_, index) => start + index);
const HOURS = range(0, 24).map((hour) => hour * 3.6e6);
const TIMES_OF_TEXTS = {
  era: [-1e14, 0],
  month: range(0, 12).map((month) => Date.UTC(2001, month)),
  weekday: range(0, 7).map((day) => Date.UTC(2001, 0, day)),
  hour: HOURS,
  dayPeriod: HOURS,
};
/** Times that tell all forms of a field apart. */
const PROBES = [Date.UTC(2001, 1, 3, 0, 5, 6), Date.UTC(2001, 8, 4, 13), Date.UTC(2001, 4, 1, 1)];

const data = new Map([["locales", LOCALES], ["tables", TABLES], ["timeZones", Intl.supportedValuesOf("timeZone")]]);

/** Distinct values, each with a character that stands for its index. */
class Pool {
  values = [];
  #codes = new Map();

  code(key, create = () => key) {
    if (!this.#codes.has(key)) {
      this.#codes.set(key, String.fromCharCode(39 + this.values.push(create())));
    }
    return this.#codes.get(key);
  }
}

function combinations(table) {
  const extend = (all, [name, values]) => all.flatMap((options) => [undefined, ...values].map((value) => ({ ...options, [name]: value })));
  return Object.entries(table).reduce(extend, [{}]);
}

function dates(locale) {
  const fields = new Pool();
  const patterns = new Pool();
  const patternOf = ({ clock, ...options }) => {
    const format = new Intl.DateTimeFormat(locale, { ...options, timeZone: "UTC", [typeof clock === "boolean" ? "hour12" : "hourCycle"]: clock });
    const resolved = format.resolvedOptions();
    const [first, ...others] = PROBES.map((time) => format.formatToParts(time));
    const codes = first.map(({ type, value }, at) => {
      const field = type === "timeZoneName" ? { type } : { type, value, style: resolved[type], cycle: type === "hour" ? resolved.hourCycle : undefined };
      const texts = () => TIMES_OF_TEXTS[type]?.map((time) => format.formatToParts(time)[at].value);
      return fields.code(JSON.stringify([field, field.value && others.map((parts) => parts[at])]), () => ({ ...field, texts: texts() }));
    });
    return codes.join("");
  };
  const tableOf = (name, find = patternOf) => combinations(TABLES[name]).map((options) => patterns.code(find(options))).join("");
  // A date with the text that joins it to a time.
  const joined = tableOf("date", (options) => patternOf({ ...options, second: "numeric" }).slice(0, -1));
  return { joined, date: tableOf("date"), time: tableOf("time"), style: tableOf("style"), fields: fields.values, patterns: patterns.values };
}

/** A *layout* has the parts of 1 and of -1. Currencies that look like an unknown one are left out. */
function numbers(locale) {
  const layouts = new Pool();
  const styleOf = (style, currency) => {
    const format = new Intl.NumberFormat(locale, { style, currency, maximumSignificantDigits: 1 });
    const symbol = format.formatToParts(1).find(({ type }) => type === "currency")?.value;
    const layout = [1, -1].map((number) => format.formatToParts(number).map((part) => (part.type === "currency" ? { type: part.type } : part)));
    const digits = new Intl.NumberFormat(locale, { style, currency }).resolvedOptions().maximumFractionDigits;
    return [layouts.code(JSON.stringify(layout), () => layout), digits, symbol === currency ? null : symbol];
  };
  const styles = { decimal: styleOf("decimal"), percent: styleOf("percent"), currency: styleOf("currency", "ZZZ") };
  for (const currency of [...Intl.supportedValuesOf("currency"), "CLF", "UYI", "UYW", "XXX"]) {
    if (String(styleOf("currency", currency)) !== String(styles.currency)) {
      styles[currency] = styleOf("currency", currency);
    }
  }
  const [minus, , group, , decimal] = new Intl.NumberFormat(locale).formatToParts(-1000.5).map(({ value }) => value);
  return { minus, group, decimal, styles, layouts: layouts.values };
}

/** Returns `[since, offset, names]` for each time at which an offset of the zone gets other names. */
function zonePeriods(timeZone, names) {
  const STEP_MS = 20 * 864e5;
  const formatOf = (locale, timeZoneName) => new Intl.DateTimeFormat(locale, { timeZone, timeZoneName, second: "numeric" });
  const formats = LOCALES.flatMap((locale) => [formatOf(locale, "short"), formatOf(locale, "long")]);
  const offsets = formatOf("en-US", "longOffset");
  const nameAt = (time, format = formats[1]) => format.format(time).replace(/^\d+ /, "").replace(/^GMT[-−+].*/, "");
  const offsetAt = (time) => offsets.format(time).split("GMT")[1] || "+00:00";
  const latest = {};
  const periods = [];
  for (let time = Date.UTC(1830); time < Date.UTC(2030); time += STEP_MS) {
    const name = nameAt(time);
    const offset = name || periods.length ? offsetAt(time) : "";
    if ((latest[offset] ?? "") !== name) {
      let since = time;
      for (let step = 1000 * 2 ** 20; step >= 1000; step /= 2) {
        since -= nameAt(since - step) === name && offsetAt(since - step) === offset ? step : 0;
      }
      latest[offset] = name;
      periods.push([since < Date.UTC(1830) ? -1e13 : since / 1000, offset, names.code(formats.map((format) => nameAt(time, format)).join("|"))]);
    }
  }
  return periods;
}

function zones() {
  const ofIana = readFileSync("/usr/share/zoneinfo/tzdata.zi", "utf8").match(/(?<=^Z |^L \S+ )(?!Factory)\S+/gm);
  const ofJava = "ACT AET AGT ART AST BET BST CAT CNT CST CTT EAT ECT IET IST JST MIT NET NST PLT PNT PRT PST SST VST".split(" ");
  const names = new Pool();
  const aliases = {};
  for (const timeZone of new Set([...ofIana, ...ofJava, ...data.get("timeZones")])) {
    const canonical = new Intl.DateTimeFormat("en-US", { timeZone }).resolvedOptions().timeZone;
    if (canonical === timeZone) {
      data.set(timeZone, zonePeriods(timeZone, names));
    } else {
      aliases[timeZone.toLowerCase()] = canonical;
    }
  }
  data.set("zoneAliases", aliases).set("zoneNames", names.values);
}

/** Sorts the accents, and the small letters and signs that ICU does not treat as a variant of others. */
function collation() {
  const characters = (...ranges) => ranges.flatMap(([start, end]) => range(start, end)).map((code) => String.fromCodePoint(code));
  const { compare } = new Intl.Collator("en-US");
  const isPlain = (text) => text === text.toLowerCase().normalize("NFKD") && /[^\p{C}\p{M}·]|\s/u.test(text);
  const all = characters([9, 14], [32, 0x180], [0x3b1, 0x3ca], [0x430, 0x460], [0x2010, 0x2028], [0x20a0, 0x20c0]).filter(isPlain);
  const letters = [];
  for (const letter of [...all, "й"].sort(compare)) {
    if (letters.length === 0 || compare(letter, `${letters.at(-1)}\uffff`) > 0) {
      letters.push(letter);
    }
  }
  return { letters: letters.join(""), accents: characters([0x300, 0x30d], [0x31b, 0x31c], [0x323, 0x329], [0x335, 0x336], [0x338, 0x339]).sort(compare).join("") };
}

for (const locale of LOCALES) {
  data.set(`dates ${locale}`, dates(locale)).set(`numbers ${locale}`, numbers(locale)).set(`week ${locale}`, new Intl.Locale(locale).weekInfo);
}
zones();
data.set("collation", collation());
const lines = Array.from(data, ([key, value]) => `${key}\t${JSON.stringify(value)}\n`);
writeFileSync(new URL("locales.txt", import.meta.url), `Generated by locales.js from ICU ${process.versions.icu} of Node.js ${process.version}\n${lines.join("")}`);
