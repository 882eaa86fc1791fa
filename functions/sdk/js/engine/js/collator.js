/** `Intl.Collator` for Latin, Greek and Cyrillic. As in Unicode's UTS 10, letters count first, then accents, then case. */
import { Arguments, data, refuse } from "./locale.js";

const { letters, accents } = data("collation");
/** An accent of our own, which tells "ß" from "ss". */
const LIGATURE = "\uffff";
const ACCENTS = accents + LIGATURE;
/** Characters that sort like others, although Unicode does not decompose them. */
const STROKED = { ø: "o\u0338", ł: "l\u0335", đ: "d\u0335", ħ: "h\u0335" };
const VARIANTS = { ß: `s${LIGATURE}s`, æ: `a${LIGATURE}e`, œ: `o${LIGATURE}e`, ð: `d${LIGATURE}`, ς: "σ", "\u00a0": " ", "’": `'${LIGATURE}` };
const CACHED_CHARACTERS_MAX = 1 << 17;

const weight = (index) => String.fromCharCode(index + 2);
const weights = new Map();

/** Returns the weights of a character at the three levels. */
function weigh(character) {
  const small = character.toLowerCase();
  const levels = ["", "", ""];
  for (const part of STROKED[small] ?? VARIANTS[small] ?? small) {
    const letter = letters.indexOf(part);
    if (letter < 0 && (!ACCENTS.includes(part) || small === LIGATURE)) {
      refuse(`the character ${JSON.stringify(character)} in Intl.Collator and localeCompare`, "compare such texts with < and >");
    }
    levels[0] += letter < 0 ? "" : weight(letter);
    levels[1] += weight(ACCENTS.indexOf(part));
    levels[2] += weight(letter < 0 ? 0 : small === "ς" ? 4 : 2 * Number(small !== character) + Number(small in VARIANTS));
  }
  weights.set(character, levels);
  return levels;
}

/** Returns a text whose order by code units is the wanted one. */
function sortKey(text, { sensitivity, numeric }) {
  const decomposed = text.normalize("NFD").replaceAll("и\u0306", "й").replaceAll("И\u0306", "Й");
  let [first, second, third] = ["", "", ""];
  for (const part of numeric ? (decomposed.match(/\d+|./gsu) ?? []) : decomposed) {
    const digits = numeric && /^0*(\d+)/.exec(part)?.[1];
    const character = digits ? "0" : part;
    const levels = weights.get(character) ?? weigh(character);
    first += digits ? levels[0] + weight(digits.length) + digits : levels[0];
    second += levels[1];
    third += levels[2];
  }
  return sensitivity === "base" ? first : `${first}\0${second}\0${sensitivity === "accent" ? "" : third}`;
}

export class Collator {
  #given;
  #options;
  /** A sort needs the key of each text many times. */
  #keys = new Map();
  #cachedCharacters = 0;

  constructor(locales, options) {
    const given = (this.#given = new Arguments("Intl.Collator", locales, options));
    if (given.id === "sv-SE") {
      given.refuse(`the locale "${given.locale}"`, "expected English or German");
    }
    this.#options = {
      usage: given.choice("usage", ["sort"], ["search"]) ?? "sort",
      sensitivity: given.choice("sensitivity", ["base", "accent", "variant"], ["case"]) ?? "variant",
      ignorePunctuation: Boolean(given.options.ignorePunctuation && given.choice("ignorePunctuation", [], true)),
      collation: given.choice("collation", [], true) ?? "default",
      numeric: Boolean(given.options.numeric),
      caseFirst: given.choice("caseFirst", ["false"], ["upper", "lower"]) ?? "false",
    };
  }

  get compare() {
    return (left, right) => {
      this.#given.check();
      const leftKey = this.#key(`${left}`);
      const rightKey = this.#key(`${right}`);
      return leftKey < rightKey ? -1 : Number(leftKey > rightKey);
    };
  }

  resolvedOptions() {
    this.#given.check();
    return { locale: this.#given.locale, ...this.#options };
  }

  #key(text) {
    if (!this.#keys.has(text)) {
      this.#cachedCharacters += text.length;
      if (this.#cachedCharacters > CACHED_CHARACTERS_MAX) {
        this.#keys.clear();
        this.#cachedCharacters = text.length;
      }
      this.#keys.set(text, sortKey(text, this.#options));
    }
    return this.#keys.get(text);
  }
}
