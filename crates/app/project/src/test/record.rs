//! Records that a test sends, expects or finds.

use super::datum::Datum;
use super::file::unknown_key;
use std::collections::BTreeMap;
use std::fmt;

const FIELDS: [&str; 8] = [
    "key",
    "value",
    "json",
    "headers",
    "timestamp",
    "partition",
    "offset",
    "refused",
];

/// A field that is `None` was not named.
#[derive(Debug, Clone, Default)]
pub struct Record {
    key: Option<Datum>,
    value: Option<Datum>,
    headers: Option<Vec<(String, Datum)>>,
    timestamp: Option<i64>,
    partition: Option<i64>,
    /// Text in the error with which the topic must refuse the record.
    pub refused: Option<String>,
}

impl Record {
    /// Parses a record of a test. A line with an offset was consumed from another topic, so its
    /// partition is ignored.
    pub fn of_test(datum: Datum) -> Result<Self, String> {
        let is_copy = matches!(&datum, Datum::Object(fields) if fields.contains_key("offset"));
        let mut record = Self::parse(datum)?;
        record.partition.take_if(|_| is_copy);
        Ok(record)
    }

    /// Parses a record that a test expects.
    pub fn expected(datum: Datum) -> Result<Self, String> {
        let record = Self::of_test(datum)?;
        match record.refused {
            Some(_) => Err("`refused` belongs to a record of `send`".to_owned()),
            None => Ok(record),
        }
    }

    pub fn parse(datum: Datum) -> Result<Self, String> {
        let Datum::Object(fields) = datum else {
            return Err(format!(
                "{datum} is not a record: expected one such as {{ key = \"a\", value = {{ amount = 1 }} }}"
            ));
        };
        if fields.contains_key("value") && fields.contains_key("json") {
            return Err("the record has both `value` and `json`: expected one".to_owned());
        }
        let mut record = Self::default();
        for (name, value) in fields {
            match (name.as_str(), value) {
                ("key", key) => record.key = Some(key),
                ("value", value) => record.value = Some(value),
                ("json", Datum::Text(json)) => record.value = Some(Datum::parse(&json)?),
                ("headers", given) => record.headers = Some(headers(given)?),
                ("timestamp", time) => record.timestamp = Some(time.time_ms()?),
                ("partition", Datum::Number(number)) => {
                    let invalid = |_| format!("{number} is not the number of a partition");
                    record.partition = Some(number.parse().map_err(invalid)?);
                }
                ("offset", _) => {}
                ("refused", Datum::Text(text)) => record.refused = Some(text),
                ("partition", other) => {
                    return Err(format!("`partition` is {other}: expected a number"));
                }
                ("json" | "refused", other) => {
                    return Err(format!("`{name}` is {other}: expected a string"));
                }
                _ => return Err(unknown_key(&name, &FIELDS)),
            }
        }
        Ok(record)
    }

    /// Returns the record as the HTTP API takes it.
    pub fn request(&self) -> Datum {
        let mut fields = self.fields();
        if let Some(time_ms) = self.timestamp {
            fields.insert("timestamp".to_owned(), Datum::Number(time_ms.to_string()));
        }
        // The node would choose a partition at random.
        if self.partition.is_none() && matches!(self.key, None | Some(Datum::Null)) {
            fields.insert("partition".to_owned(), Datum::Number("0".to_owned()));
        }
        Datum::Object(fields)
    }

    /// Returns whether `found` has the fields and headers that this record names.
    pub fn matches(&self, found: &Self) -> bool {
        let is_same = |expected: &Option<Datum>, found: &Option<Datum>| {
            let found = found.as_ref().unwrap_or(&Datum::Null);
            expected.iter().all(|one| content_matches(one, found))
        };
        let has_header = |(name, value): &(String, Datum)| {
            let mut all = found.headers.iter().flatten();
            all.any(|(other, found)| name == other && content_matches(value, found))
        };
        is_same(&self.key, &found.key)
            && is_same(&self.value, &found.value)
            && self.headers.iter().flatten().all(has_header)
            && self
                .timestamp
                .is_none_or(|one| found.timestamp == Some(one))
            && self
                .partition
                .is_none_or(|one| found.partition == Some(one))
    }

    /// Returns the number of conditions that the record sets as an expected one.
    pub fn conditions(&self) -> usize {
        self.fields().len() + self.headers.as_ref().map_or(0, Vec::len)
    }

    /// Drops the fields that no expected record names, except the value and a key.
    pub fn narrow_to(&mut self, expected: &[Self]) {
        let lacks = |has: fn(&Self) -> bool| !expected.iter().any(has);
        self.key.take_if(|key| *key == Datum::Null);
        self.headers.take_if(|_| lacks(|one| one.headers.is_some()));
        self.timestamp
            .take_if(|_| lacks(|one| one.timestamp.is_some()));
        self.partition
            .take_if(|_| lacks(|one| one.partition.is_some()));
    }

    fn fields(&self) -> BTreeMap<String, Datum> {
        let pair = |(name, value): &(String, Datum)| {
            Datum::List(vec![Datum::Text(name.clone()), value.clone()])
        };
        let headers = self.headers.as_ref();
        let headers = headers.map(|all| Datum::List(all.iter().map(pair).collect()));
        let partition = self.partition.map(|one| Datum::Number(one.to_string()));
        let all = [
            ("key", self.key.clone()),
            ("value", self.value.clone()),
            ("headers", headers),
            ("timestamp", self.timestamp.map(Datum::of_time_ms)),
            ("partition", partition),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }
}

impl fmt::Display for Record {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Datum::Object(self.fields()).fmt(formatter)
    }
}

/// The node returns stored numbers and booleans as text.
fn content_matches(expected: &Datum, found: &Datum) -> bool {
    match (expected, found) {
        (Datum::Number(_) | Datum::Bool(_), Datum::Text(text)) => {
            Datum::parse(text).is_ok_and(|found| expected.matches(&found))
        }
        _ => expected.matches(found),
    }
}

fn headers(given: Datum) -> Result<Vec<(String, Datum)>, String> {
    let pair = |pair: &Datum| match pair {
        Datum::List(pair) => match pair.as_slice() {
            [Datum::Text(name), value] => Some((name.clone(), value.clone())),
            _ => None,
        },
        _ => None,
    };
    let all = match &given {
        Datum::Object(fields) => Some(fields.clone().into_iter().collect()),
        Datum::List(pairs) => pairs.iter().map(pair).collect(),
        _ => None,
    };
    all.ok_or_else(|| format!("`headers` is {given}: expected a table, or pairs of name and value"))
}
