//! Settings and use of the function, which are known from `configure` on.

use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::OnceLock;

static CONTEXT: OnceLock<Context> = OnceLock::new();

/// Description of the place where the function runs.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Context {
    /// Name of the deployment.
    pub function: String,
    /// "task", "connector", "rule", "sql" or "produce".
    pub used_for: String,
    /// Input topics of a task.
    pub inputs: Vec<String>,
    /// Output topics of a task. One that ends in `*` is a prefix.
    pub outputs: Vec<String>,
    /// Tables of a task.
    pub tables: Vec<String>,
    /// Set if records have keyed state.
    pub state: bool,
    /// Source text, for the engine of scripts.
    #[doc(hidden)]
    pub script: String,
}

impl Context {
    /// Returns the index of the output that takes a topic, and whether that output is a prefix.
    #[doc(hidden)]
    pub fn output(&self, topic: &str) -> Result<(u16, bool), String> {
        let outputs = &self.outputs;
        if let Some(index) = outputs.iter().position(|output| output == topic) {
            return Ok((index as u16, false));
        }
        let is_prefix = |output: &String| {
            let prefix = output.strip_suffix('*');
            prefix.is_some_and(|prefix| topic.starts_with(prefix))
        };
        match outputs.iter().position(is_prefix) {
            Some(index) => Ok((index as u16, true)),
            None => Err(format!(
                "the function has no output {topic:?}, only {outputs:?}; deploy it with --to {topic}, or with a prefix of that name, as in --to 'events.*'"
            )),
        }
    }
}

/// Returns the description of the place where the function runs.
pub fn context() -> &'static Context {
    CONTEXT.get_or_init(Context::default)
}

/// Parses the argument of [`crate::Transform::configure`].
///
/// # Errors
/// Returns the setting that is missing or has another type.
pub fn settings<T: DeserializeOwned>(settings: &str) -> Result<T, String> {
    crate::json::from_text(settings).map_err(|error| error.to_string())
}

pub(crate) fn initialize(json: &[u8]) {
    let mut json: Value = serde_json::from_slice(json).unwrap_or_default();
    // A script can have megabytes, so it is not copied.
    let script = match json.get_mut("script") {
        Some(Value::String(script)) => std::mem::take(script),
        _ => String::new(),
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let names = |list: &str| {
        json[list]
            .as_array()
            .into_iter()
            .flatten()
            .map(text)
            .collect()
    };
    CONTEXT.get_or_init(|| Context {
        function: text(&json["function"]),
        used_for: text(&json["use"]),
        inputs: names("inputs"),
        outputs: names("outputs"),
        tables: names("tables"),
        state: json["state"] == true,
        script,
    });
}
