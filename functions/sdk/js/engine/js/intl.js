/**
 * `Intl`, and the methods of other types that take a locale. Every member that Node.js has exists, even
 * if it only refuses. A package would otherwise fall back to a different result without an error.
 */
import { Collator } from "./collator.js";
import { DateTimeFormat } from "./date-format.js";
import { Arguments, data, refuse, tagsOf } from "./locale.js";
import { NumberFormat } from "./number-format.js";

const define = (object, name, value) => Object.defineProperty(object, name, { value, writable: true, configurable: true });

/** Packages ask it for the first day of the week. */
class Locale {
  #given;

  constructor(tag, options) {
    this.#given = new Arguments("Intl.Locale", [tag]);
    Object.keys(options ?? {}).forEach((name) => this.#given.refuse(name, "leave it out"));
  }

  toString() {
    this.#given.check();
    return this.#given.locale;
  }

  get weekInfo() {
    this.#given.check();
    return structuredClone(data(`week ${this.#given.id}`));
  }
}

for (const name of "baseName language script region calendar calendars caseFirst collation collations hourCycle hourCycles numeric numberingSystem numberingSystems textInfo timeZones".split(" ")) {
  Object.defineProperty(Locale.prototype, name, { get: () => refuse(`${name} of Intl.Locale`), configurable: true });
}

function getCanonicalLocales(locales) {
  return [...new Set(tagsOf(locales).map((tag) => String(new Locale(tag))))];
}

export const Intl = define({}, Symbol.toStringTag, "Intl");
define(Intl, "getCanonicalLocales", getCanonicalLocales);
define(Intl, "supportedValuesOf", (key) => (key === "timeZone" ? [...data("timeZones")] : refuse(`Intl.supportedValuesOf("${key}")`)));

for (const [name, missingMethods, Class] of [
  ["Collator", [], Collator],
  ["DateTimeFormat", ["formatRange", "formatRangeToParts"], DateTimeFormat],
  ["NumberFormat", ["formatRange", "formatRangeToParts"], NumberFormat],
  ["Locale", ["maximize", "minimize"], Locale],
  ["DisplayNames", ["resolvedOptions", "of"]],
  ["ListFormat", ["resolvedOptions", "format", "formatToParts"]],
  ["PluralRules", ["resolvedOptions", "select", "selectRange"]],
  ["RelativeTimeFormat", ["resolvedOptions", "format", "formatToParts"]],
  ["Segmenter", ["resolvedOptions", "segment"]],
]) {
  // Unlike a class, it can be called without `new`.
  function create(locales, options) {
    return Class ? Reflect.construct(Class, [locales, options], new.target ?? create) : new Arguments("Intl", locales).refuse(name);
  }
  create.prototype = define(Class?.prototype ?? {}, "constructor", define(create, "name", name));
  define(create.prototype, Symbol.toStringTag, `Intl.${name}`);
  missingMethods.forEach((method) => define(create.prototype, method, () => refuse(`${method} of Intl.${name}`)));
  define(Intl, name, define(create, "supportedLocalesOf", getCanonicalLocales));
}

const CACHED_MAX = 32;
const isPrimitive = (value) => Object(value) !== value;

/** Returns a function that creates objects of a class, and reuses them for plain arguments. */
function cached(Class, halves) {
  const objects = new Map();
  return (locales, options) => {
    let isPlain = isPrimitive(locales) && (options === undefined || Object.getPrototypeOf(options) === Object.prototype);
    let key = typeof locales + locales;
    for (const name in options) {
      isPlain &&= isPrimitive(options[name]);
      key += isPlain && `\0${name} ${typeof options[name]} ${String(options[name])}`;
    }
    if (objects.size > CACHED_MAX) {
      objects.clear();
    }
    const create = () => new Class(locales, options, halves);
    return isPlain ? (objects.get(key) ?? objects.set(key, create()).get(key)) : create();
  };
}

function dateMethod(...halves) {
  const formatOf = cached(DateTimeFormat, halves);
  return (date, locales, options) => {
    const time = Date.prototype.getTime.call(date);
    return Number.isNaN(time) ? "Invalid Date" : formatOf(locales, options).format(time);
  };
}

function caseMethod(name) {
  return (text, locales) => {
    const [tag = ""] = tagsOf(locales);
    return /^(az|el|lt|tr)\b/i.test(tag) ? refuse(`the rules of "${tag}" for capital letters`, `use ${name}()`) : `${text}`[name]();
  };
}

const { compare } = new Collator();
const collatorOf = cached(Collator);
const numberFormatOf = cached(NumberFormat);

/** The methods that `start.js` installs. Their first argument is `this`. */
export const methods = {
  dateAndTime: dateMethod("date", "time"),
  date: dateMethod("date"),
  time: dateMethod("time"),
  number: (number, locales, options) => numberFormatOf(locales, options).format(number),
  list: (list, locales, options) => Array.from(list, (element) => element?.toLocaleString(locales, options)).join(),
  compare: (text, other, locales, options) => (locales === undefined && options === undefined ? compare : collatorOf(locales, options).compare)(text, other),
  lower: caseMethod("toLowerCase"),
  upper: caseMethod("toUpperCase"),
};
