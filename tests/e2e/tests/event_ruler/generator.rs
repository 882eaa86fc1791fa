//! Generates patterns and events as JSON from a seed. There are few names and values, so that
//! patterns often match events.

use millstream_testing::Rng;

const NAMES: [&str; 7] = ["a", "a", "b", "b", "c", "a.b", "é"];
const STRINGS: [&str; 20] = [
    "x",
    "X",
    "xy",
    "xyx",
    "",
    "é",
    "É",
    "\\u00e9",
    "ß",
    "ss",
    "SS",
    "10.0.0.1",
    "10.0.1.7",
    "::1",
    "0:0:0:0:0:0:0:1",
    "a*b",
    "a\\\\b",
    "1",
    "null",
    "😀",
];
const NUMBERS: [&str; 14] = [
    "0",
    "-0",
    "0.0",
    "1",
    "1.0",
    "1e0",
    "10e-1",
    "-2.5",
    "3",
    "300",
    "3e2",
    "300.0000001",
    "1e300",
    "5",
];
const WILDCARDS: [&str; 12] = [
    "*",
    "x*",
    "*x",
    "x*x",
    "a\\\\*b",
    "a\\\\\\\\b",
    "*é*",
    "",
    "a*b",
    "**",
    "a\\\\b",
    "x\\\\",
];
const BLOCKS: [&str; 8] = [
    "10.0.0.0/24",
    "10.0.0.0/8",
    "::1/64",
    "10.0.1.7/31",
    "10.0.0.0/33",
    "10.0.0.0",
    "x/8",
    "10.0.0.0/-1",
];
/// Invalid match expressions and misplaced lists.
const WRONG: [&str; 21] = [
    r#"{"prefix":1}"#,
    r#"{"suffix":null}"#,
    r#"{"exists":"yes"}"#,
    "{}",
    r#"{"like":"x"}"#,
    r#"{"prefix":"x","suffix":"y"}"#,
    "[1]",
    r#"{"numeric":[">"]}"#,
    r#"{"numeric":[">","1"]}"#,
    r#"{"numeric":["<",5,">",1]}"#,
    r#"{"numeric":[">",5,"<",5]}"#,
    r#"{"numeric":["=",1,"<",5]}"#,
    r#"{"numeric":[]}"#,
    r#"{"anything-but":null}"#,
    r#"{"anything-but":[]}"#,
    r#"{"anything-but":[1,"x"]}"#,
    r#"{"anything-but":true}"#,
    r#"{"anything-but":{"prefix":""}}"#,
    r#"{"anything-but":{"numeric":["=",1]}}"#,
    r#"{"anything-but":{"wildcard":"**"}}"#,
    r#"{"exactly":1}"#,
];

pub struct Generator(Rng);

impl Generator {
    pub const fn new(seed: u64) -> Self {
        Self(Rng(seed))
    }

    /// Generates a pattern followed by `events` events.
    pub fn case(&mut self, events: usize) -> Vec<String> {
        let pattern = self.pattern(0);
        std::iter::once(pattern)
            .chain((0..events).map(|_| self.object(0)))
            .collect()
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0.index(limit)
    }

    fn one_of<'a>(&mut self, texts: &[&'a str]) -> &'a str {
        texts[self.below(texts.len())]
    }

    fn string(&mut self) -> String {
        format!("\"{}\"", self.one_of(&STRINGS))
    }

    fn scalar(&mut self) -> String {
        match self.below(10) {
            0..5 => self.string(),
            5..8 => self.one_of(&NUMBERS).to_owned(),
            _ => self.one_of(&["null", "true", "false"]).to_owned(),
        }
    }

    /// Generates a JSON object for an event. It may contain duplicate fields.
    fn object(&mut self, depth: usize) -> String {
        let fields: Vec<String> = (0..1 + self.below(5))
            .map(|_| format!("\"{}\":{}", self.one_of(&NAMES), self.value(depth + 1)))
            .collect();
        format!("{{{}}}", fields.join(","))
    }

    fn value(&mut self, depth: usize) -> String {
        match self.below(10) {
            0..2 if depth < 4 => self.object(depth),
            2..5 if depth < 4 => {
                let elements: Vec<String> = (0..self.below(4))
                    .map(|_| self.element(depth + 1))
                    .collect();
                format!("[{}]", elements.join(","))
            }
            _ => self.scalar(),
        }
    }

    fn element(&mut self, depth: usize) -> String {
        if self.below(2) == 0 {
            self.object(depth)
        } else {
            self.value(depth)
        }
    }

    fn pattern(&mut self, depth: usize) -> String {
        let count = if self.below(40) == 0 {
            0
        } else {
            1 + self.below(2)
        };
        let mut lists: Vec<&str> = Vec::new();
        let mut objects: Vec<&str> = Vec::new();
        let mut fields = Vec::new();
        for _ in 0..count {
            let name = self.one_of(&NAMES);
            // Most patterns name each field once, because both matchers refuse two lists for one
            // field.
            let is_again = lists.contains(&name);
            if objects.contains(&name) || is_again && self.below(20) > 0 {
                continue;
            }
            fields.push(match self.below(12) {
                0..3 if depth < 3 && !is_again => {
                    objects.push(name);
                    format!("\"{name}\":{}", self.pattern(depth + 1))
                }
                3 if depth < 3 && !objects.contains(&"$or") => {
                    objects.push("$or");
                    let ways: Vec<String> = (0..1 + self.below(3))
                        .map(|_| self.pattern(depth + 1))
                        .collect();
                    format!("\"$or\":[{}]", ways.join(","))
                }
                4 if self.below(4) == 0 => format!("\"{name}\":{}", self.scalar()),
                _ => {
                    lists.push(name);
                    format!("\"{name}\":[{}]", self.tests())
                }
            });
        }
        format!("{{{}}}", fields.join(","))
    }

    fn tests(&mut self) -> String {
        let count = if self.below(60) == 0 {
            0
        } else {
            1 + self.below(3)
        };
        (0..count)
            .map(|_| self.test())
            .collect::<Vec<_>>()
            .join(",")
    }

    fn test(&mut self) -> String {
        let sign = |generator: &mut Self, signs: [&'static str; 2]| signs[generator.below(2)];
        match self.below(24) {
            0..6 => self.scalar(),
            6 => format!("{{\"prefix\":{}}}", self.string()),
            7 => format!("{{\"suffix\":{}}}", self.string()),
            8 => format!(
                "{{\"{}\":{{\"equals-ignore-case\":{}}}}}",
                sign(self, ["prefix", "suffix"]),
                self.letters()
            ),
            9 => format!("{{\"equals-ignore-case\":{}}}", self.letters()),
            10 => format!("{{\"wildcard\":\"{}\"}}", self.one_of(&WILDCARDS)),
            11 => format!("{{\"cidr\":\"{}\"}}", self.one_of(&BLOCKS)),
            12..15 => format!("{{\"exists\":{}}}", sign(self, ["true", "false"])),
            15 => {
                format!(
                    "{{\"numeric\":[\"{}\",{}]}}",
                    self.one_of(&["=", "<", "<=", ">", ">="]),
                    self.one_of(&NUMBERS)
                )
            }
            16 => format!(
                "{{\"numeric\":[\"{}\",{},\"{}\",{}]}}",
                sign(self, [">", ">="]),
                self.one_of(&NUMBERS),
                sign(self, ["<", "<="]),
                self.one_of(&NUMBERS)
            ),
            17 => format!("{{\"anything-but\":{}}}", self.string()),
            18 => format!(
                "{{\"anything-but\":[{},{}]}}",
                self.one_of(&NUMBERS),
                self.one_of(&NUMBERS)
            ),
            19..22 => {
                let name = self.one_of(&["prefix", "suffix", "equals-ignore-case", "wildcard"]);
                let one = self.letters();
                let texts = if self.below(2) == 0 {
                    one
                } else {
                    format!("[{one},{}]", self.letters())
                };
                format!("{{\"anything-but\":{{\"{name}\":{texts}}}}}")
            }
            22 => format!("{{\"exactly\":{}}}", self.string()),
            _ => self.one_of(&WRONG).to_owned(),
        }
    }

    /// Generates a string with only those characters whose upper and lower case Event Ruler knows.
    fn letters(&mut self) -> String {
        format!("\"{}\"", self.one_of(&STRINGS[..STRINGS.len() - 1]))
    }
}
