/** `Intl.NumberFormat` for decimals, percentages and currencies. */
import { Arguments, data, defined, pooled, refuse, textOf } from "./locale.js";

/** Options of which we support only the default. */
const FIXED = { notation: "standard", signDisplay: "auto", roundingMode: "halfExpand", roundingIncrement: 1, trailingZeroDisplay: "auto", roundingPriority: "auto" };
const FIXED_FOR_CURRENCY = { currencyDisplay: "symbol", currencySign: "standard" };

export class NumberFormat {
  #given;
  #options;
  #numbers;
  #layout;
  #symbol;

  constructor(locales, options) {
    const given = (this.#given = new Arguments("Intl.NumberFormat", locales, options));
    for (const [name, value] of Object.entries({ ...FIXED, ...FIXED_FOR_CURRENCY, numberingSystem: "latn" })) {
      given.choice(name, [String(value)], true);
    }
    const style = given.choice("style", ["decimal", "percent", "currency"], ["unit"]) ?? "decimal";
    const currency = readCurrency(given.options, style);
    this.#numbers = data(`numbers ${given.id}`);
    const [layout, digits, symbol] = this.#numbers.styles[currency] ?? this.#numbers.styles[style];
    this.#layout = pooled(this.#numbers.layouts, layout);
    this.#symbol = symbol ?? currency;
    const { useGrouping = "auto" } = given.options;
    this.#options = {
      style,
      ...(currency && { currency, ...FIXED_FOR_CURRENCY }),
      minimumIntegerDigits: given.integer("minimumIntegerDigits", 1, 21) ?? 1,
      ...readDigits(given, currency ? digits : 0, digits),
      useGrouping: useGrouping === true ? "always" : Boolean(useGrouping) && (given.choice("useGrouping", ["auto", "always"], true) ?? "auto"),
    };
  }

  get format() {
    return (number) => textOf(this.formatToParts(number));
  }

  formatToParts(given) {
    this.#given.check();
    // A bigint or a text keeps digits that a double would lose.
    const value = Object(given) === given ? given.valueOf() : given;
    const isExact = typeof value === "bigint" || (Number.isFinite(+value) && +value !== 0 && /^\s*[-+\d.e]+\s*$/i.test(value));
    const text = isExact ? String(value).trim() : Object.is(+value, -0) ? "-0" : String(+value);
    const number = this.#partsOf(text.replace(/^[-+]/, ""));
    return this.#layout[Number(text[0] === "-")].flatMap(({ type, value = this.#symbol }) => (type === "integer" ? number : { type, value }));
  }

  resolvedOptions() {
    this.#given.check();
    return defined({ locale: this.#given.locale, numberingSystem: "latn", ...this.#options, ...FIXED });
  }

  #partsOf(text) {
    if (text === "NaN" || text === "Infinity") {
      if (this.#options.currency) {
        refuse(`${text} as an amount of money`, "look for a missing field in the calculation");
      }
      return text === "NaN" ? { type: "nan", value: text } : { type: "infinity", value: "∞" };
    }
    const [integer, fraction] = rounded(text, this.#options);
    const { group, decimal } = this.#numbers;
    const groups = this.#options.useGrouping ? integer.split(/(?=(?:...)+$)/) : [integer];
    const parts = groups.flatMap((value) => [{ type: "group", value: group }, { type: "integer", value }]).slice(1);
    return fraction ? [...parts, { type: "decimal", value: decimal }, { type: "fraction", value: fraction }] : parts;
  }
}

function readCurrency({ currency }, style) {
  if (currency !== undefined && !/^[a-z]{3}$/i.test(currency)) {
    throw new RangeError(`Invalid currency code : ${currency}`);
  }
  if (currency === undefined && style === "currency") {
    throw new TypeError("Currency code is required with currency style.");
  }
  return style === "currency" ? `${currency}`.toUpperCase() : undefined;
}

function readDigits(given, usualMin, usualMax) {
  const least = given.integer("minimumSignificantDigits", 1, 21);
  const most = given.integer("maximumSignificantDigits", least ?? 1, 21);
  if (least ?? most) {
    return { minimumSignificantDigits: least ?? 1, maximumSignificantDigits: most ?? 21 };
  }
  const min = given.integer("minimumFractionDigits", 0, 20);
  const max = given.integer("maximumFractionDigits", min ?? 0, 20) ?? Math.max(usualMax, min ?? 0);
  return { minimumFractionDigits: min ?? Math.min(usualMin, max), maximumFractionDigits: max };
}

/** Returns the digits before and after the point. Unlike `toFixed`, it rounds the decimal text, so 1.005 becomes 1.01. */
function rounded(text, options) {
  const [, whole, fraction, exponent = 0] = /^(\d*)\.?(\d*)(?:e(.*))?$/i.exec(text);
  const exact = BigInt(whole + fraction);
  const scale = exact ? fraction.length - exponent - (options.style === "percent" ? 2 : 0) : 0;
  const places = options.maximumFractionDigits ?? options.maximumSignificantDigits - String(exact).length + scale;
  const factor = 10n ** BigInt(Math.abs(places - scale));
  const digits = String(places >= scale ? exact * factor : (exact + factor / 2n) / factor);
  const placesMin = options.minimumFractionDigits ?? options.minimumSignificantDigits - (exact ? digits.length - places : 1);
  const all = digits.padEnd(digits.length - places, "0").padStart(places, "0");
  const point = all.length - Math.max(places, 0);
  return [all.slice(0, point).padStart(options.minimumIntegerDigits, "0"), all.slice(point).replace(/0+$/, "").padEnd(placesMin, "0")];
}
