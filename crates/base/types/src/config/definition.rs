//! Definition of an option: name, type, default, range and documentation.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Type of an option, as reported by DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// 32-bit integer.
    Int,
    /// 64-bit integer.
    Long,
    /// 64-bit floating-point number.
    Double,
    String,
    /// Comma-separated strings.
    List,
}

/// Definition of one option.
#[derive(Debug, Clone, Copy)]
pub struct ConfigDef {
    /// Kafka's name, if Kafka has the option.
    pub name: &'static str,
    pub kind: ConfigType,
    /// Default value as text.
    pub default: &'static str,
    /// Minimum value, inclusive.
    pub min: Option<i64>,
    /// Maximum value, inclusive.
    pub max: Option<i64>,
    /// Additional valid number outside the range.
    pub or: Option<i64>,
    /// Valid texts, or empty if any text is valid.
    pub one_of: &'static [&'static str],
    /// Broker option that provides the default (a synonym in DescribeConfigs).
    pub synonym: Option<&'static str>,
    /// Broker options that provide the default if `synonym` is not set, highest priority first,
    /// each with the factor from its unit to this option's unit.
    pub fallback_synonyms: &'static [(&'static str, i64)],
    /// Set if an empty list is valid although `one_of` restricts the elements.
    pub may_be_empty: bool,
    /// Set if the broker option has no value of its own by default and another option applies.
    /// DescribeConfigs returns null then.
    pub is_unset_by_default: bool,
    /// Set if the broker option can be changed at runtime.
    pub dynamic: bool,
    /// Set if the value is secret. DescribeConfigs returns null in its place.
    pub secret: bool,
    /// Purpose, unit, and the effect of a higher value.
    pub doc: &'static str,
}

impl ConfigDef {
    /// Creates an option without a range.
    #[must_use]
    pub const fn new(
        name: &'static str,
        kind: ConfigType,
        default: &'static str,
        doc: &'static str,
    ) -> Self {
        Self {
            name,
            kind,
            default,
            min: None,
            max: None,
            or: None,
            one_of: &[],
            synonym: None,
            fallback_synonyms: &[],
            may_be_empty: false,
            is_unset_by_default: false,
            dynamic: false,
            secret: false,
            doc,
        }
    }

    /// Makes the option changeable at runtime.
    #[must_use]
    pub const fn dynamic(mut self) -> Self {
        self.dynamic = true;
        self
    }

    /// Sets the minimum value.
    #[must_use]
    pub const fn min(mut self, min: i64) -> Self {
        self.min = Some(min);
        self
    }

    /// Sets the maximum value.
    #[must_use]
    pub const fn max(mut self, max: i64) -> Self {
        self.max = Some(max);
        self
    }

    /// Allows an additional number outside the range.
    #[must_use]
    pub const fn or(mut self, number: i64) -> Self {
        self.or = Some(number);
        self
    }

    /// Sets the valid texts.
    #[must_use]
    pub const fn one_of(mut self, texts: &'static [&'static str]) -> Self {
        self.one_of = texts;
        self
    }

    /// Allows an empty list.
    #[must_use]
    pub const fn allow_empty(mut self) -> Self {
        self.may_be_empty = true;
        self
    }

    /// Sets the broker option that provides the default.
    #[must_use]
    pub const fn synonym(mut self, name: &'static str) -> Self {
        self.synonym = Some(name);
        self
    }

    /// Sets further broker options that provide the default, in coarser units.
    #[must_use]
    pub const fn fallback_synonyms(mut self, options: &'static [(&'static str, i64)]) -> Self {
        self.fallback_synonyms = options;
        self.unset_by_default()
    }

    /// Marks a broker option as unset by default.
    #[must_use]
    pub const fn unset_by_default(mut self) -> Self {
        self.is_unset_by_default = true;
        self
    }

    /// Marks the value as secret.
    #[must_use]
    pub const fn secret(mut self) -> Self {
        self.secret = true;
        self
    }

    /// Returns all broker options that provide the default, highest priority first, each with the
    /// factor from its unit to this option's unit.
    pub fn inherited(&self) -> impl Iterator<Item = (&'static str, i64)> {
        self.synonym
            .map(|name| (name, 1))
            .into_iter()
            .chain(self.fallback_synonyms.iter().copied())
    }

    /// Normalizes a value for storage and responses: `TRUE` becomes `true`, ` 05 ` becomes `5`, and
    /// lists lose spaces and duplicates.
    ///
    /// # Errors
    /// Returns [`ConfigError::Value`] with the expected values if the type or range does not match.
    pub fn normalize(&self, value: &str) -> Result<String, ConfigError> {
        match self.kind {
            ConfigType::Boolean => match value.trim().to_ascii_lowercase() {
                text if matches!(text.as_str(), "true" | "false") => Ok(text),
                _ => Err(self.unexpected(value, "true or false".into())),
            },
            ConfigType::Int => self.integer(value, i64::from(i32::MIN), i64::from(i32::MAX)),
            ConfigType::Long => self.integer(value, i64::MIN, i64::MAX),
            ConfigType::Double => self.double(value),
            ConfigType::String => self.text(value, value.trim()).map(str::to_owned),
            ConfigType::List => self.list(value),
        }
    }

    fn integer(&self, value: &str, lowest: i64, highest: i64) -> Result<String, ConfigError> {
        let min = self.min.unwrap_or(lowest);
        let max = self.max.unwrap_or(highest);
        match value.trim().parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) || self.or == Some(number) => {
                Ok(number.to_string())
            }
            _ => {
                let or = self
                    .or
                    .map_or_else(String::new, |number| format!(", or {number}"));
                Err(self.unexpected(value, format!("an integer from {min} to {max}{or}")))
            }
        }
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "ranges of doubles are small integers"
    )]
    fn double(&self, value: &str) -> Result<String, ConfigError> {
        let min = self.min.map_or(f64::MIN, |min| min as f64);
        let max = self.max.map_or(f64::MAX, |max| max as f64);
        match value.trim().parse::<f64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(format!("{number:?}")),
            _ => Err(self.unexpected(value, format!("a number from {min} to {max}"))),
        }
    }

    fn list(&self, value: &str) -> Result<String, ConfigError> {
        let mut items = Vec::new();
        if value.trim().is_empty() && (self.may_be_empty || self.one_of.is_empty()) {
            return Ok(String::new());
        }
        for item in value.split(',').map(str::trim) {
            if item.is_empty() {
                return Err(self.unexpected(
                    value,
                    "texts separated by commas, none of them empty".into(),
                ));
            }
            let item = self.text(value, item)?;
            if !items.contains(&item) {
                items.push(item);
            }
        }
        Ok(items.join(","))
    }

    fn text<'a>(&self, value: &str, item: &'a str) -> Result<&'a str, ConfigError> {
        if self.one_of.is_empty() || self.one_of.contains(&item) {
            return Ok(item);
        }
        Err(self.unexpected(value, format!("one of {}", self.one_of.join(", "))))
    }

    fn unexpected(&self, value: &str, expected: String) -> ConfigError {
        ConfigError::Value {
            name: self.name.to_owned(),
            value: value.to_owned(),
            expected,
        }
    }
}

/// Reason for refusing an option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ConfigError {
    /// The option does not exist.
    #[error("unknown option {name:?}; `millstream config` lists the options")]
    Unknown { name: String },
    /// This kind of resource has no such option.
    #[error("unknown {resource} config name: {name}; `millstream config` lists the options")]
    UnknownOf {
        /// Kind of resource: `topic` or `group`.
        resource: Cow<'static, str>,
        name: String,
    },
    /// The value does not match the type or range of the option.
    #[error("invalid value {value:?} for configuration {name}: expected {expected}")]
    Value {
        /// Name of the option.
        name: String,
        /// Value as given.
        value: String,
        /// Description of valid values.
        expected: String,
    },
}

impl ConfigError {
    /// Renames the option in the error. A value may be set under a name other than that of its
    /// definition, for example as a topic default of the broker or as an option of one listener.
    #[must_use]
    pub fn with_name(mut self, option: &str) -> Self {
        if let Self::Value { name, .. } = &mut self {
            option.clone_into(name);
        }
        self
    }
}
