/**
 * Gives numbers their digits back. A JavaScript number cannot carry its text, and an object in its place would break `typeof` and
 * `===`. A number that is written is therefore found among those that the record has parsed, by its value and its place.
 *
 * A number is odd if `JSON.stringify` would write it differently. As a rule, only the values of odd numbers cost time and memory here.
 */

/** Matches the numbers in an object or array that may be odd. */
const ODD = /[:,[]\s*(-0|-?\d+[.eE][\d.eE+-]+)(?=\s*[,}\]])/g;
const INTEGER = /^-?\d+$/;
/** Matches the end of a member's name, which cannot be inside a string. */
const NAME_END = /\w":/;
/** Limits `Digits.padded`, because each entry costs a search of the source. */
const PADDED_MAX = 16;
const TOP = { path: "", name: "" };

/** Returns whether the SDK reads a number with this text as a bigint. */
export function isBigint(number, text) {
  return !Number.isSafeInteger(number) && INTEGER.test(text);
}

/** Returns the `Digits` of a record that has parsed an odd number, and otherwise undefined. */
export function digitsOf(record) {
  const { unsearched } = record;
  while (unsearched.length > 0) {
    const text = `[${unsearched.pop()}]`;
    for (let match; (match = ODD.exec(text)) !== null; ) {
      const number = Number(match[1]);
      if (`${number}` !== match[1]) {
        (record.digits ??= new Digits()).addOdd(number, match);
      }
    }
  }
  record.digits?.read(record.sources);
  return record.digits;
}

/** The odd numbers that a record has parsed, and the other numbers with their values. */
class Digits {
  constructor() {
    /** For each value, its texts in groups: by name, by path, and all under null. */
    this.numbers = new Map();
    /** For each parsed object or array, a copy whose numbers are texts. */
    this.copies = new Map();
    /** The text of each odd number, while there is one source and `isOnlyPadded` holds for all. They need no places and no index. */
    this.padded = new Map();
    this.indexed = undefined;
    /** The arguments of `add` for each value that is not odd so far. It exists once a source adds a value to a finished index. */
    this.others = undefined;
  }

  addOdd(number, match) {
    const isPadded = this.padded?.size < PADDED_MAX && isOnlyPadded(match, `${number}`);
    this.padded = isPadded ? this.padded.set(number, JSON.rawJSON(match[1])) : undefined;
    const key = keyOf(number);
    if (!this.numbers.has(key)) {
      // An indexed source may have this value with its usual digits, which the new ones must not replace.
      if (this.indexed !== undefined && this.others === undefined) {
        this.others = new Map();
        for (let source = this.indexed; source !== undefined; source = source[2]) {
          this.add(JSON.parse(source[0], numberText), undefined, TOP, source[0]);
        }
      }
      this.numbers.set(key, new Map());
      this.others?.get(key)?.forEach((other) => this.add(...other));
    }
  }

  /** Adds the sources that are new in the list. */
  read(sources) {
    if (this.padded !== undefined && sources[2] === undefined) {
      return;
    }
    this.padded = undefined;
    for (let source = sources; source !== this.indexed; source = source[2]) {
      this.add(JSON.parse(source[0], numberText), source[1], TOP, source[0]);
    }
    this.indexed = sources;
  }

  add(copy, value, place, source) {
    if (typeof copy === "string") {
      const key = keyOf(Number(copy));
      const groups = this.numbers.get(key);
      if (groups === undefined && this.others !== undefined) {
        const others = this.others.get(key) ?? [];
        others.push([copy, value, place, source]);
        this.others.set(key, others);
      }
      for (const name of groups === undefined ? [] : [place.name, `/${place.path}`, null]) {
        const group = groups.get(name);
        if (group === undefined) {
          groups.set(name, { texts: [copy], source });
        } else {
          group.source = group.source === source ? source : null;
          if (!group.texts.includes(copy)) {
            group.texts.push(copy);
          }
        }
      }
    } else if (copy !== null) {
      this.copies.set(value, copy);
      for (const key in copy) {
        if (copy[key] !== null) {
          this.add(copy[key], value?.[key], below(place, copy, key), source);
        }
      }
    }
  }

  /** Like `JSON.stringify(value, replacer)`, but the replacer gets only bigints and the numbers that have no text here. */
  stringify(value, replacer) {
    const { padded } = this;
    if (padded !== undefined) {
      return JSON.stringify(value, (key, item) => (typeof item === "number" || typeof item === "bigint" ? (padded.get(item) ?? replacer(key, item)) : item));
    }
    const digits = this;
    const places = new Map();
    const found = new Set();
    const doubtful = new Map();
    const text = JSON.stringify(value, function (key, item) {
      const type = typeof item;
      if (type !== "number" && type !== "object") {
        return type === "bigint" ? replacer(key, item) : item;
      }
      const groups = type === "number" ? digits.numbers.get(keyOf(item)) : undefined;
      if (type === "number" && !groups?.size) {
        return replacer(key, item);
      }
      const place = places.has(this) ? below(places.get(this), this, key) : TOP;
      if (type === "object") {
        places.set(item, place);
        return item;
      }
      const named = groups.get(place.name);
      if (named !== undefined) {
        found.add(groups);
        // With several sources, the function may have replaced a number by the one of another.
        const own = named.source !== null && digits.textAt(this, key, item);
        return JSON.rawJSON(own || agreed((named.source !== null && groups.get(`/${place.path}`)) || named, place));
      }
      if (!Number.isSafeInteger(keyOf(item))) {
        return JSON.rawJSON(agreed(groups.get(null), place));
      }
      // A whole number with a new name is more often a count than a copy, and must not become 1.0.
      if (groups.get(null).texts.every((text) => significant(text) !== significant(`${item}`))) {
        doubtful.set(groups, [place, item]);
      }
      return item;
    });
    for (const [groups, [place, item]] of doubtful) {
      if (!found.has(groups)) {
        throw ambiguous(place, [item, ...groups.get(null).texts]);
      }
    }
    return text;
  }

  /** Returns the text of a number that is still in its parsed object. */
  textAt(holder, key, number) {
    const text = this.copies.get(holder)?.[key];
    return typeof text === "string" && Object.is(Number(text), number) ? text : undefined;
  }
}

/** Returns whether a match of `ODD` is a member such as `"price":12.50`: the fraction `usual`, which occurs only there, and zeros. */
function isOnlyPadded({ 1: text, index, input }, usual) {
  const isPadded = usual.includes(".") && usual.padEnd(text.length, "0") === text;
  return isPadded && NAME_END.test(input.slice(index - 2, index + 1)) && input.indexOf(usual) === input.lastIndexOf(usual);
}

/** Keeps only the structure, and the texts of the numbers that are not bigints. */
function numberText(_, item, { source }) {
  if (typeof item === "number") {
    return isBigint(item, source) ? null : source;
  }
  return typeof item === "object" ? item : null;
}

/** A `Map` does not distinguish the two zeros. */
function keyOf(number) {
  return number === 0 && 1 / number < 0 ? "-0" : number;
}

/** Returns the place of a member. The elements of an array have its name. */
function below(place, holder, key) {
  return Array.isArray(holder) ? { path: `${place.path}[${key}]`, name: place.name } : { path: `${place.path}.${key}`, name: `.${key}` };
}

function significant(text) {
  return text.replace(/[eE].*|[-.]/g, "").replace(/^0+|0+$/g, "");
}

/** Returns the text of a group, or its shortest if they are spellings of one number. */
function agreed({ texts }, place) {
  const [first, ...others] = texts.sort((a, b) => a.length - b.length);
  const other = others.find((text) => significant(text) !== significant(first));
  if (other !== undefined) {
    throw ambiguous(place, [first, other]);
  }
  return first;
}

function ambiguous(place, [first, second]) {
  return new Error(`the number at value${place.path} may be ${first} or ${second}, which JavaScript can't tell apart; leave it in its field, or send it as text`);
}
