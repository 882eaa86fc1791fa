//! Compares our JSON reader and writer with those of QuickJS.

use super::{results, run, start};
use millstream_record::Columns;
use millstream_runtime::{Random, SeededRandom};

/// Writes `valid` or `invalid` if both agree on a record.
const COMPARISON: &str = r#"import { stringify } from "millstream";
// The reviver of QuickJS gets no `source` below a repeated name, so bigints travel as strings.
const mark = (token) => (/^-?\d+$/.test(token) && !Number.isSafeInteger(+token) ? `"@${token}"` : token);
const revive = (_, value) => (typeof value === "string" && value[0] === "@" ? BigInt(value.slice(1)) : value);
const parseExactly = (text) => JSON.parse(text.replace(/"(\\.|[^"])*"|[-\d][-+.\deE]*/g, mark), revive);
const caught = (code) => { try { return code(); } catch {} };
function isSame(a, b) {
  if (typeof a !== "object" || a === null) return Object.is(a, b);
  const [names, others] = [a, b].map(Reflect.ownKeys);
  return Object.getPrototypeOf(a) === Object.getPrototypeOf(b) && names.length === others.length &&
    names.every((name, at) => name === others[at] && isSame(a[name], b[name]));
}
export function process(record, out) {
  const plain = caught(() => JSON.parse(record.text(), (_, value) => (value === Infinity || value === -Infinity ? 0 : value)));
  // The record has not read a number yet, so all have their usual digits.
  if (stringify(plain) !== JSON.stringify(plain)) throw `wrote ${stringify(plain)}`;
  const ours = caught(() => record.json());
  const theirs = plain === undefined ? plain : parseExactly(record.text());
  if (!isSame(ours, theirs)) throw `read ${stringify(ours)}`;
  out.value(ours === undefined ? "invalid" : "valid");
}"#;

const NAMES: &str =
    r"a|b|id|amount||7|0|07|-1|2147483648|4294967295|__proto__|toJSON|length|é|Ã©|\u0061|\ud800|☃";
const PIECES: &str = r#"a|word|eight ok| |é|ÿ|☃|😀|\"|\\|\/|\b\f\n\r\t|\u0000|\u001F|\u007f|\u00e9|\u2028|\ud83d|\ude00|\uffff|:1.0,"#;
const NUMBERS: &str = "0|-0|0.0|1|1.0|1e0|0.1|0.10|0.1000000000000000055511|1.000000000000000001|0.000001|0.0000001|1e21|1e+20|1e400|5e-324|2147483648|-2147483648|9007199254740991|9007199254740992|9007199254740993.0";

struct Generator {
    random: SeededRandom,
    /// Restricts texts to those that the writer would produce, but with any digits.
    is_canonical: bool,
}

impl Generator {
    fn below(&self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn pick<'a>(&self, choices: &'a str) -> &'a str {
        let all = Vec::from_iter(choices.split('|'));
        all[self.below(all.len())]
    }

    fn several(&self, separator: &str, part: impl Fn(usize) -> String) -> String {
        Vec::from_iter((0..self.below(5)).map(part)).join(separator)
    }

    fn number(&self) -> String {
        let digits = || self.random.below(u64::MAX) >> self.below(64);
        let sign = self.pick("||-");
        match self.below(8) {
            0 => format!("{sign}{}", digits()),
            1 => format!("{sign}{}.{}", digits(), digits()),
            2 => format!("{sign}0.{}{}", "0".repeat(self.below(9)), digits()),
            3 => format!(
                "{sign}{}{}{}",
                digits(),
                self.pick("e|E-|e+|.5e-"),
                self.below(330)
            ),
            4 => format!("{sign}{}", digits() as f64 / f64::from(1 << self.below(30))),
            _ => self.pick(NUMBERS).into(),
        }
    }

    fn member(&self, at: usize, depth: usize) -> String {
        let name = if self.is_canonical {
            format!("{}{at}", self.pick("a|b"))
        } else {
            self.pick(NAMES).into()
        };
        format!("\"{name}\"{}:{}", self.space(), self.value(depth))
    }

    fn space(&self) -> &str {
        self.pick(if self.is_canonical {
            ""
        } else {
            "|||| |\t\r\n"
        })
    }

    fn value(&self, depth: usize) -> String {
        let value = match self.below(4 + depth * 2) {
            0 => self.pick("true|false|null").into(),
            1 if !self.is_canonical => {
                format!("\"{}\"", self.several("", |_| self.pick(PIECES).into()))
            }
            1..4 => self.number(),
            4 | 6 => format!("[{}]", self.several(",", |_| self.value(depth - 1))),
            _ => format!("{{{}}}", self.several(",", |at| self.member(at, depth - 1))),
        };
        format!("{}{value}{}", self.space(), self.space())
    }

    /// Returns a text, of which one in three is damaged.
    fn text(&self) -> Vec<u8> {
        const STRAY: &[u8] = b"{}[],:\"\\-+.eEu01 \0\n\x0c\x1f\x7f\x80\xc3\xed\xff";
        let mut text = self.value(self.below(4)).into_bytes();
        let at = self.below(text.len());
        match self.below(12) {
            0 => text.truncate(at),
            1 => _ = text.remove(at),
            2 => text.insert(at, STRAY[self.below(STRAY.len())]),
            3 => text[at] = STRAY[self.below(STRAY.len())],
            _ => {}
        }
        text
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_and_writer_agree_with_quickjs_on_100_000_texts() {
    let generator = Generator {
        random: SeededRandom::new(1),
        is_canonical: false,
    };
    let mut instance = start(COMPARISON).await;
    let mut valid = 0;
    for _ in 0..100 {
        let texts = Vec::from_iter((0..1000).map(|_| generator.text()));
        let mut input = Columns::default();
        for text in &texts {
            input.push(0, None, Some(text), []);
        }
        for (result, text) in results(&mut instance, &input).await.iter().zip(&texts) {
            assert!(
                ["valid", "invalid"].contains(&result.as_str()),
                "{}: {result}",
                String::from_utf8_lossy(text)
            );
            valid += usize::from(result == "valid");
        }
    }
    println!("{valid} of 100000 texts are valid");
    assert!((60_000..90_000).contains(&valid));
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_numbers_keep_their_digits_in_originals_and_copies() {
    let generator = Generator {
        random: SeededRandom::new(2),
        is_canonical: true,
    };
    let mut texts = Vec::from_iter((0..5000).map(|_| generator.value(3)));
    texts.push(format!("[{}0]", "0.0,1.50,7,".repeat(30_000)));
    let texts = Vec::from_iter(texts.iter().map(String::as_str));
    for value in [
        "record.json()",
        "structuredClone((record.json(), record.json()))",
    ] {
        let script = format!("export const process = (record, out) => out.json({value});");
        for (found, text) in run(&script, &texts).await.iter().zip(&texts) {
            assert_eq!(found, text, "{value}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_no_text_yields_are_written_like_json_stringify() {
    let script = "import { stringify } from 'millstream';
        export function process(record, out) {
          const make = new Function('write', `return ${record.text()}`);
          const [ours, theirs] = [stringify, JSON.stringify].map((write) => write(make(write)));
          out.value(ours === theirs ? 'same' : `${ours} instead of ${theirs}`);
        }";
    let values = [
        "[undefined, , () => {}, Symbol(), { a: undefined, b: 1, c() {}, [Symbol()]: 1 }]",
        "[Object(1), Object('a'), Object(false), Object(Symbol()), JSON.rawJSON('1.0')]",
        "[new Date(0), /a/, new Error('a'), Int32Array.of(1)]",
        "[new Proxy([1], {}), new Proxy({ a: 1 }, {}), Object.assign([1], { a: 2 }), new Array(2)]",
        "[new (class { #a; b = 1; get c() {} })(), Object.create({ a: 1 }), Object.create(null)]",
        "Object.defineProperty({ a: 1, b: 2 }, 'a', { enumerable: false })",
        "{ a: [{ toJSON: (key) => key }], b: { toJSON: (key) => ({ key, toJSON: () => 1 }) } }",
        "{ get a() { delete this.b; this.c = this.d = 5; return write({ e: [1] }); }, b: 1, c: 2 }",
        "((list) => (list.push({ toJSON: () => (list.length = 0) }, 2), list))([])",
        "['a'.repeat(9000) + '☃'.repeat(9000), 'é\"'.repeat(9000).slice(1)]",
        "Object.fromEntries(Array.from({ length: 500 }, (_, at) => [`a${at}`, at]))",
    ];
    assert_eq!(run(script, &values).await, values.map(|_| "same"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_values_and_cycles_fail_their_record() {
    let script = "export function process(record, out) {
          const value = record.json();
          if (value.length === 0) value.push(value, value);
          out.json(value);
        }";
    let [deep, deeper] =
        [500, 100_000].map(|pairs| format!("{}1{}", "[{\"a\":".repeat(pairs), "}]".repeat(pairs)));
    let found = run(script, &[&deeper, "[]", &deep]).await;
    assert!(found[0].contains("at most 1000 levels"), "{}", found[0]);
    assert!(found[1].contains("circular reference"), "{}", found[1]);
    assert_eq!(found[2], deep);
}
