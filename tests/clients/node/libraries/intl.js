// All of `Intl`, and the methods that take a locale.
const { ZONES, below, call, many, pick, times } = require("./generate.js");

const locale = () => pick(undefined, "en-US", "en", ["en-us", "ja"], "en-GB", "en-CA", "de", "de-DE", "sv-SE");
/** Later times would depend on the version of the zone database. */
const time = () => Date.UTC(1976) + below(Date.UTC(2025) - Date.UTC(1976));

/** Picks some options, and seldom an invalid value where it can be the only error. */
function some(choices) {
  const share = pick(2, 5, 8);
  const chosen = Object.entries(choices).filter(() => below(10) < share);
  return Object.fromEntries(chosen.map(([name, values]) => [name, below(100) || /Grouping|Zone$|Cycle|Style/.test(name) ? pick(...values) : "wrong"]));
}

const DIGITS = ["numeric", "2-digit"];
const WIDTHS = ["narrow", "short", "long"];
const STYLES = ["full", "long", "medium", "short"];
const NAMES = ["short", "long", "shortOffset", "longOffset"];
const GENERAL = { timeZone: [...ZONES, "utc", "US/Pacific", "Etc/GMT+5", "asia/tokyo", "IST"], hour12: [true, false], hourCycle: ["h11", "h12", "h23", "h24"] };
const DATE = { weekday: WIDTHS, era: WIDTHS, year: DIGITS, month: [...DIGITS, ...WIDTHS], day: DIGITS };
const TIME = { hour: DIGITS, minute: DIGITS, second: DIGITS, fractionalSecondDigits: [1, 2, 3], timeZoneName: NAMES };

function withoutGaps() {
  const options = { ...some(DATE), ...some(TIME) };
  options.second ??= options.fractionalSecondDigits && pick(...DIGITS);
  options.minute ??= (options.hour ?? options.fractionalSecondDigits) && options.second;
  // ICU 78.2, from which the engine has its data, and 78.3 differ for a bare hour with a zone.
  options.minute ??= options.timeZoneName && options.hour;
  options.year ??= options.era && pick(...DIGITS);
  options.month ??= options.year && options.day;
  options.day ??= options.weekday && options.month && pick(...DIGITS);
  return options;
}

const dateOptions = () => ({ ...some(GENERAL), ...(below(4) ? withoutGaps() : some({ dateStyle: STYLES, timeStyle: STYLES })) });

const number = () => pick(1, -1) * pick(0, 1.005, 999.9995, 0.5, below(1e5), below(1e7) / 1e3, below(1e9) * 10 ** (below(60) - 35));
const numberOptions = () => ({
  ...some({ style: ["decimal", "percent", "currency", "currency"], useGrouping: [true, false], minimumIntegerDigits: [2, 5] }),
  ...some(pick({ minimumFractionDigits: [0, 1, 4], maximumFractionDigits: [0, 2, 20] }, { minimumSignificantDigits: [1, 3], maximumSignificantDigits: [2, 3, 21] })),
  currency: pick("USD", "eur", "JPY", pick(...Intl.supportedValuesOf("currency"))),
});

const ASCII = times(95, (_, at) => String.fromCharCode(32 + at)).join("");
const LATIN = times(0xbf, (_, at) => String.fromCharCode(0xc0 + at)).join("").replace(/[ĲĳĿŀŉ]/g, "");
const ALPHABETS = [ASCII, LATIN, "aAáäÄåąạảæÆeEéệ", "sSßẞšş", "oOøØöœŒơőe", "dDđðÐďlłŁľ", "0019a.-", "иИйЙеёЕяії", "σςΣαάΆω", " \u00a0\t'’\"-–€a"];
const words = (alphabet) => times(20, () => times(below(4), () => pick(...alphabet)).join(""));

function formatted(type, locale, options, value) {
  const format = Intl[type](locale, options);
  // V8 takes the letters of words such as "um" for fields when it resolves the options.
  const isMisread = type === "DateTimeFormat" && /de|sv/.test(locale);
  return [format.format(value), format.formatToParts(value), isMisread || format.resolvedOptions()];
}

function sorted(words, locale, options) {
  const collator = new Intl.Collator(locale, options);
  return [words.sort(collator.compare).map((word, at) => word + word.localeCompare(words[at + 1], locale, options)).join(), collator.resolvedOptions()];
}

const ofDate = (time, method, locale, options) => new Date(time)[`toLocale${method}String`](locale, options);

// Packages do this at their import.
exports.top = `
globalThis.early = { date: new Intl.DateTimeFormat("ja"), number: Intl.NumberFormat("en", { notation: "compact" }), segmenter: Intl.Segmenter && new Intl.Segmenter() };
globalThis.remembered = () => { try { (1).toLocaleString("ja"); } catch { globalThis.fallback = true; } };`;

exports.equal = [
  ...many(1200, () => call(formatted, "DateTimeFormat", locale(), dateOptions(), time())),
  ...many(400, () => call(ofDate, time(), pick("", "Date", "Time"), locale(), dateOptions())),
  ...Intl.supportedValuesOf("timeZone").flatMap((timeZone) => many(2, () => call(ofDate, time(), "", locale(), { timeZone, timeZoneName: pick(...NAMES) }))),
  ...many(200, () => call(ofDate, (below(2e6) - 1e6) * pick(4e6, 7e7, 8e9), "", locale(), { timeZone: pick(...ZONES.slice(3, 8)), era: "short", timeZoneName: pick(...NAMES) })),
  ...many(800, () => call(formatted, "NumberFormat", locale(), numberOptions(), number())),
  ...many(300, () => call(sorted, words(pick(...ALPHABETS)), pick(undefined, "en", "de"), some({ sensitivity: ["base", "accent", "variant"], numeric: [true] }))),
  '"Ada".localeCompare("ada", "en", { sensitivity: "base" })',
  '[NaN, -Infinity, -0, null, undefined, "", " 0x10", "1.00049999999999999999", "x", 10n ** 30n + 1n, new Date(5)].map(Intl.NumberFormat().format)',
  '[[1234.5, null, new Date(0), [12345n], "a"], new Float64Array([1234.5])].map((list) => [list.toLocaleString(), list.toLocaleString("de")])',
  '["Iß".toLocaleUpperCase("fr"), "İI".toLocaleLowerCase(), new Date(NaN).toLocaleString(), typeof fallback]',
  '[new Intl.Locale("de").weekInfo, Intl.getCanonicalLocales(["EN-us", "en-US"]), Intl.Collator() instanceof Intl.Collator, String(Intl.NumberFormat())]',
  ...['"en_US"', "null", "[5]", '""', '"en", null', '"en", { timeZone: "Mars/Olympus" }', '"en", { dateStyle: "long", day: "numeric" }'].map((given) => `new Date(0).toLocaleString(${given})`),
  "Intl.DateTimeFormat().format(NaN)",
  // No test for a feature takes another path than in Node.js.
  ...Object.getOwnPropertyNames(Intl).map((name) => `[typeof Intl.${name}, Object.getOwnPropertyNames(/^[A-Z]/.test("${name}") ? Intl.${name}.prototype : {}).sort()]`),
];

exports.refused = [
  ...['"ja"', '"en-IN"', '"en-US-u-hc-h23"', '["fr", "en"]'].flatMap((tag) => [`new Date(0).toLocaleString(${tag})`, `[1n].toLocaleString(${tag})`, `"a".localeCompare("b", ${tag})`]),
  ...['calendar: "hebrew"', 'numberingSystem: "arab"', 'dayPeriod: "long"', 'hour: "numeric", second: "numeric"', 'timeZoneName: "longGeneric"'].map((option) => `Intl.DateTimeFormat("en", { ${option} })`),
  ...['notation: "compact"', 'style: "unit", unit: "meter"', 'signDisplay: "always"', 'roundingMode: "floor"', 'useGrouping: "min2"'].map((option) => `(1).toLocaleString("en", { ${option} })`),
  ...['caseFirst: "upper"', "ignorePunctuation: 1", 'usage: "search"', 'collation: "phonebk"'].map((option) => `Intl.Collator("de", { ${option} })`),
  ...["DisplayNames", "ListFormat", "PluralRules", "RelativeTimeFormat", "Segmenter"].map((name) => `new Intl.${name}("en")`),
  '"ä".localeCompare("z", "sv")',
  '["東", "京"].sort(Intl.Collator().compare)',
  '"I".toLocaleLowerCase("tr")',
  "Intl.DateTimeFormat().formatRange(0, 1)",
  'Intl.NumberFormat.supportedLocalesOf("fr")',
  "early.date.format(0)",
  "early.number.resolvedOptions()",
  'early.segmenter.segment("a")',
  "remembered()",
  "new Promise(remembered).catch(() => 1)",
  "Promise.resolve().then(remembered).catch(() => 1)",
  "(async () => { await 1; remembered(); })().catch(() => 1)",
  "(async function* () { remembered(); })().next().catch(() => 1)",
  "new Promise((resolve) => setTimeout(() => resolve(remembered())))",
].map((code) => [code, "functions do not support"]);
