//! The letters after `query`, which name the types of its columns.

use sqllogictest::ColumnType;

/// Stands for each type without a letter.
const OTHER: char = '?';
/// Each letter, with the OIDs of its types and of their arrays. An array has the letter in lower case.
const LETTERS: [(char, &[u32], &[u32]); 11] = [
    ('B', &[16], &[1000]),                             // boolean
    ('I', &[20, 21, 23], &[1016, 1005, 1007]),         // bigint, smallint, integer
    ('R', &[700, 701, 1700], &[1021, 1022, 1231]),     // real, double precision, numeric
    ('T', &[19, 25, 1042, 1043], &[1009, 1014, 1015]), // name, text, char, varchar
    ('X', &[17], &[1001]),                             // bytea
    ('J', &[114, 3802], &[199, 3807]),                 // json, jsonb
    ('D', &[1082], &[1182]),                           // date
    ('C', &[1083], &[1183]),                           // time
    ('S', &[1114], &[1115]),                           // timestamp
    ('Z', &[1184], &[1185]),                           // timestamptz
    ('V', &[1186], &[1187]),                           // interval
];

/// A column of a result, or a letter in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    letter: char,
    /// Empty for a letter in a file.
    pub name: String,
}

impl Column {
    pub fn new(name: &str, type_oid: u32) -> Self {
        let letter = LETTERS.iter().find_map(|(letter, types, arrays)| {
            if arrays.contains(&type_oid) {
                Some(letter.to_ascii_lowercase())
            } else {
                types.contains(&type_oid).then_some(*letter)
            }
        });
        Self {
            letter: letter.unwrap_or(OTHER),
            name: name.to_owned(),
        }
    }

    /// Returns whether a result has the columns that a file expects.
    #[expect(clippy::ptr_arg, reason = "sqllogictest needs this signature")]
    pub fn all_match(found: &Vec<Self>, expected: &Vec<Self>) -> bool {
        // `R` accepts integers, because the sum of bigints is a numeric only in PostgreSQL.
        let is_match = |(found, expected): (&Self, &Self)| match (found.letter, expected.letter) {
            ('I', 'R') | ('i', 'r') => true,
            (found, expected) => found == expected,
        };
        found.len() == expected.len() && found.iter().zip(expected).all(is_match)
    }
}

impl ColumnType for Column {
    fn from_char(letter: char) -> Option<Self> {
        let upper = letter.to_ascii_uppercase();
        let is_known = letter == OTHER || LETTERS.iter().any(|(known, ..)| *known == upper);
        is_known.then(|| Self {
            letter,
            name: String::new(),
        })
    }

    fn to_char(&self) -> char {
        self.letter
    }
}
