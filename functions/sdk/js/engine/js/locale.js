/** Locales, options and data for the parts of `Intl`. `locales.js` describes the data. */
import { isStarting, localeData, unsupported } from "host";

const loaded = new Map();

export function data(key) {
  if (!loaded.has(key)) {
    loaded.set(key, JSON.parse(localeData(key)));
  }
  return loaded.get(key);
}

/** Returns the value for which a character of the data stands. */
export const pooled = (values, code) => values[code.charCodeAt(0) - 40];

const TAG = /^([a-z]{2,3}|[a-z]{5,8})(-[a-z]{4})?(-[a-z]{2}|-\d{3})?(-[a-z\d]{5,8}|-\d[a-z\d]{3})*(-[a-wyz\d](-[a-z\d]{2,8})+)*(-x(-[a-z\d]{1,8})+)?$/i;
/** The supported tags in small letters, each with its usual spelling and the locale of its data. */
const KNOWN = new Map(data("locales").toReversed().flatMap((id) => [id, id.slice(0, 2)].map((locale) => [locale.toLowerCase(), { locale, id }])));

export function tagsOf(locales = []) {
  const list = typeof locales === "string" || locales[Symbol.toStringTag] === "Intl.Locale" ? [locales] : locales;
  return Array.from(list, (given) => {
    if (typeof given !== "string" && Object(given) !== given) {
      throw new TypeError("Language ID should be string or object.");
    }
    const tag = String(given);
    if (!KNOWN.has(tag.toLowerCase()) && !TAG.test(tag)) {
      throw new RangeError("Incorrect locale information provided");
    }
    return tag;
  });
}

export function refuse(subject, advice = "use an npm package that brings its own data") {
  unsupported(`functions do not support ${subject}; ${advice}`);
}

/**
 * The arguments of a constructor of `Intl`. Packages create objects at their import that they may never
 * use. While the script starts, a refusal therefore waits for `check`, which each method must call.
 */
export class Arguments {
  #refusal;

  constructor(api, locales, options = {}) {
    this.api = api;
    this.options = options;
    const [tag = "en-US"] = tagsOf(locales);
    const known = KNOWN.get(tag.toLowerCase());
    if (known === undefined) {
      this.refuse(`the locale "${tag}"`, `expected one of ${data("locales").join(", ")}`);
    }
    Object.assign(this, known ?? KNOWN.get("en"));
    this.choice("localeMatcher", ["lookup", "best fit"]);
  }

  refuse(subject, advice) {
    this.#refusal ??= [`${subject} in ${this.api}`, advice];
    if (!isStarting()) {
      this.check();
    }
  }

  check() {
    if (this.#refusal) {
      refuse(...this.#refusal);
    }
  }

  /** Reads an option. `others` are its valid values that we lack; `true` stands for all. */
  choice(name, supported, others = []) {
    const given = this.options[name];
    const value = given === undefined ? given : `${given}`;
    if (value === undefined || supported.includes(value)) {
      return value;
    }
    if (others !== true && !others.includes(value)) {
      throw new RangeError(`Value ${value} out of range for ${this.api} options property ${name}`);
    }
    return this.refuse(`${name}: "${value}"`, supported.length ? `expected ${supported.join(" or ")}` : "leave it out");
  }

  integer(name, min, max) {
    const value = this.options[name];
    if (value !== undefined && !(value >= min && value <= max)) {
      throw new RangeError(`${name} value is out of range.`);
    }
    return value === undefined ? value : Math.floor(value);
  }
}

export const defined = (object) => Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined));
export const textOf = (parts) => parts.map(({ value }) => value).join("");
