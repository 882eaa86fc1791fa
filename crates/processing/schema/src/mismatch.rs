//! Error for a value that does not match its schema. The path to the field is built only when an
//! error occurs.

/// Result of a decoding step.
pub(crate) type DecodeResult<T = ()> = Result<T, Box<Mismatch>>;

/// Value that does not match its schema.
#[derive(Debug)]
pub(crate) struct Mismatch {
    path: Vec<String>,
    reason: String,
    pub(crate) is_unknown_field: bool,
}

impl Mismatch {
    #[cold]
    pub(crate) fn new(reason: String) -> Box<Self> {
        Box::new(Self {
            path: Vec::new(),
            reason,
            is_unknown_field: false,
        })
    }

    /// Creates the error for a value of a field that the schema lacks.
    #[cold]
    pub(crate) fn unknown_field(reason: String) -> Box<Self> {
        let mut mismatch = Self::new(reason);
        mismatch.is_unknown_field = true;
        mismatch
    }

    /// Adds the name of the field that contains the value.
    #[cold]
    pub(crate) fn within(mut self: Box<Self>, field: &str) -> Box<Self> {
        self.path.push(field.to_owned());
        self
    }

    /// Formats the error message.
    pub(crate) fn message(&self) -> String {
        if self.path.is_empty() {
            return self.reason.clone();
        }
        format!("field {:?}: {}", self.field(), self.reason)
    }

    /// Returns the path of the field, with dots between its names.
    pub(crate) fn field(&self) -> String {
        Vec::from_iter(self.path.iter().rev().map(String::as_str)).join(".")
    }
}
