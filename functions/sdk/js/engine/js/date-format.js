/** `Intl.DateTimeFormat`. Offsets come from the host's zone database, and all texts from `locales.txt`. */
import { zoneName, zoneOffset } from "host";
import { Arguments, data, defined, pooled, refuse, textOf } from "./locale.js";

const TABLES = data("tables");
const COMPONENTS = ["weekday", "era", "year", "month", "day", "hour", "minute", "second", "fractionalSecondDigits", "timeZoneName"];
const DEFAULTS = { date: ["year", "month", "day"], time: ["hour", "minute", "second"] };
/** From this time on, ICU shows offsets in place of the names of zones. */
const END_OF_NAMES = Date.UTC(9999, 11, 31, 23, 59);
const padded = (number, length = 2) => String(number).padStart(length, "0");

const NUMBERS = {
  era: (date) => Number(date.getUTCFullYear() > 0),
  year: (date) => Math.max(date.getUTCFullYear(), 1 - date.getUTCFullYear()),
  month: (date) => date.getUTCMonth(),
  day: (date) => date.getUTCDate(),
  weekday: (date) => date.getUTCDay(),
  hour: (date) => date.getUTCHours(),
  dayPeriod: (date) => date.getUTCHours(),
  minute: (date) => date.getUTCMinutes(),
  second: (date) => date.getUTCSeconds(),
};

export class DateTimeFormat {
  #given;
  #zone;
  #options;
  #fields;

  /** `halves` is for the `toLocale` methods of `Date`: those of "date" and "time" that they show by default. */
  constructor(locales, options, halves) {
    this.#given = new Arguments("Intl.DateTimeFormat", locales, options);
    const { timeZone = "UTC" } = this.#given.options;
    this.#zone = zoneName(data("zoneAliases")[`${timeZone}`.toLowerCase()] ?? timeZone);
    if (this.#zone === null) {
      throw new RangeError(`Invalid time zone specified: ${timeZone}`);
    }
    this.#options = withDefaults(readOptions(this.#given), halves);
    if (hasGap(this.#options)) {
      this.#given.refuse("a gap between fields", "add the missing year, month, day, minute or second");
    }
    this.#fields = fieldsOf(data(`dates ${this.#given.id}`), this.#options);
  }

  get format() {
    // V8 keeps the narrow space before "PM" only in the parts.
    return (date) => textOf(this.formatToParts(date)).replaceAll("\u202f", " ");
  }

  formatToParts(date = Date.now()) {
    this.#given.check();
    const time = new Date(+date).getTime();
    if (Number.isNaN(time)) {
      throw new RangeError("Invalid time value");
    }
    const offset = zoneOffset(this.#zone, Math.floor(time / 1000));
    const local = new Date(time + offset * 1000);
    if (Number.isNaN(local.getTime())) {
      refuse("a local time beyond the range of Date", "use the zone UTC");
    }
    return this.#fields.map(({ type, value, texts }) => {
      if (type === "timeZoneName") {
        value = this.#nameOfZone(time, offset);
      } else if (type === "fractionalSecond") {
        value = padded(local.getUTCMilliseconds(), 3).slice(0, this.#options.fractionalSecondDigits);
      } else if (type !== "literal") {
        const number = NUMBERS[type](local);
        value = texts?.[number] ?? (value.length === 2 ? padded(number % 100) : String(number));
      }
      return { type, value };
    });
  }

  resolvedOptions() {
    this.#given.check();
    const field = (name) => this.#fields.find(({ type }) => type === name);
    const hourCycle = field("hour")?.cycle;
    const { dateStyle, timeStyle, fractionalSecondDigits, timeZoneName } = this.#options;
    const general = { locale: this.#given.locale, calendar: "gregory", numberingSystem: "latn", timeZone: this.#zone };
    const styles = Object.fromEntries(COMPONENTS.map((name) => [name, field(name)?.style]));
    return defined({ ...general, hourCycle, hour12: hourCycle?.startsWith("h1"), ...styles, fractionalSecondDigits, timeZoneName, dateStyle, timeStyle });
  }

  #nameOfZone(time, seconds) {
    const { id } = this.#given;
    const style = this.#options.timeZoneName ?? (this.#options.timeStyle === "full" ? "long" : "short");
    const clock = new Date(Math.abs(seconds) * 1000).toISOString().slice(11, seconds % 60 ? 19 : 16);
    if (!style.endsWith("Offset") && (time < END_OF_NAMES || this.#zone === "UTC")) {
      const wanted = (seconds < 0 ? "-" : "+") + clock;
      const period = data(this.#zone)?.findLast(([since, offset]) => offset === wanted && since * 1000 <= time);
      const name = period && pooled(data("zoneNames"), period[2]).split("|")[2 * data("locales").indexOf(id) + Number(style === "long")];
      if (name) {
        return name;
      }
    }
    return `GMT${seconds < 0 ? data(`numbers ${id}`).minus : "+"}${style.startsWith("long") ? clock : clock.replace(/^0|:00$/g, "")}`;
  }
}

function readOptions(given) {
  given.choice("calendar", ["gregory"], true);
  given.choice("numberingSystem", ["latn"], true);
  given.choice("dayPeriod", [], TABLES.date.era);
  given.choice("formatMatcher", ["best fit", "basic"]);
  const { hour12 } = given.options;
  const hourCycle = given.choice("hourCycle", TABLES.time.clock);
  const options = {
    clock: hour12 === undefined ? hourCycle : Boolean(hour12),
    fractionalSecondDigits: given.integer("fractionalSecondDigits", 1, 3),
    timeZoneName: given.choice("timeZoneName", TABLES.time.timeZoneName, ["shortGeneric", "longGeneric"]),
  };
  for (const table of Object.values(TABLES)) {
    for (const name in table) {
      if (!(name in options)) {
        options[name] = given.choice(name, table[name]);
      }
    }
  }
  return options;
}

const hasTime = (options) => options.hour ?? options.minute ?? options.second ?? options.fractionalSecondDigits;

/** ICU has no patterns for such fields, and writes texts such as "4 AM (second: 2)". */
function hasGap({ era, year, month, day, weekday, hour, minute, second, fractionalSecondDigits }) {
  const isInDate = (era && !year) || (year && day && !month) || (weekday && month && !day);
  return isInDate || (hour && second && !minute) || (fractionalSecondDigits && !(minute && second));
}

function withDefaults(options, halves) {
  const styled = ["date", "time"].filter((half) => options[`${half}Style`]);
  const has = { date: options.weekday ?? options.year ?? options.month ?? options.day, time: hasTime(options) };
  if (styled.length > 0) {
    const component = COMPONENTS.find((name) => options[name]);
    if (component || styled.some((half) => halves?.includes(half) === false)) {
      throw new TypeError(`Invalid option : ${component ?? `${styled.at(-1)}Style`}`);
    }
  } else if (!(halves ?? ["date", "time"]).some((half) => has[half])) {
    for (const name of (halves ?? ["date"]).flatMap((half) => DEFAULTS[half])) {
      options[name] = "numeric";
    }
  }
  return options;
}

function fieldsOf(dates, options) {
  const keys = { ...options, fractionalSecondDigits: options.fractionalSecondDigits && 3 };
  const find = (name, table = TABLES[name]) => {
    const index = Object.entries(table).reduce((index, [key, values]) => index * (values.length + 1) + values.indexOf(keys[key]) + 1, 0);
    return Array.from(pooled(dates.patterns, dates[name][index]), (code) => pooled(dates.fields, code));
  };
  if (options.dateStyle ?? options.timeStyle) {
    return find("style");
  }
  if (!(options.year ?? options.month ?? options.day)) {
    return find("time");
  }
  if (!(hasTime(options) ?? options.timeZoneName)) {
    return find("date");
  }
  const date = find("joined", TABLES.date);
  keys.weekday = undefined;
  return date.concat(hasTime(options) ? find("time") : { type: "timeZoneName" });
}
