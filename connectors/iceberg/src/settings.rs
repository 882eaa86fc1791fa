//! Settings of the Iceberg sink.

use millstream_aws::S3Settings;
use millstream_connect::{Error, Problem};
use millstream_sender::Url;
use schemars::JsonSchema;
use serde::Deserialize;

const TOPIC_PLACEHOLDER: &str = "{topic}";

/// Settings of the Iceberg sink.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Address of the REST catalog, without `/v1`. Other clients call it `uri`.
    pub url: String,
    /// Warehouse, for a catalog that has several: a name, or the ARN of a table bucket.
    #[serde(default)]
    pub warehouse: Option<String>,
    /// Namespace of the tables, with dots between its levels. A missing one is created.
    pub namespace: String,
    /// Name of each topic's table. `{topic}` is the topic's name in lower case, with `_` for dots
    /// and hyphens. A missing table is created.
    #[serde(default = "topic_name")]
    pub table: String,
    /// Stored connection with the login to the catalog, such as OAuth client credentials.
    #[serde(default)]
    pub connection: Option<String>,
    /// Token for the catalog. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub bearer_token: Option<String>,
    /// AWS service for which the requests to the catalog are signed (SigV4), such as `s3tables`.
    #[serde(default)]
    pub signing_name: Option<String>,
    /// Ask the catalog for the credentials of the table's files. They are used unless
    /// `access_key_id` is set. The catalog's endpoint and region apply likewise.
    #[serde(default = "yes")]
    pub vended_credentials: bool,
    /// Milliseconds after which collected rows are committed. The records that exist at a start do
    /// not wait for it. A lower value creates more and smaller files.
    #[serde(default = "five_minutes")]
    #[schemars(range(min = 1, max = 86_400_000))]
    pub commit_ms: u64,
    /// Memory of one table's collected rows, in bytes, at which they are committed earlier.
    #[serde(default = "sixty_four_mebibytes")]
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub commit_bytes: usize,
    /// Access to the files, and the keys for signatures. The catalog's values fill the gaps.
    #[serde(flatten)]
    pub s3: S3Settings,
}

fn topic_name() -> String {
    TOPIC_PLACEHOLDER.to_owned()
}

const fn yes() -> bool {
    true
}

const fn five_minutes() -> u64 {
    300_000
}

const fn sixty_four_mebibytes() -> usize {
    64 << 20
}

impl Settings {
    pub(crate) fn table_of(&self, topic: &str) -> String {
        let name = millstream_lake::portable_name(topic);
        self.table.replace(TOPIC_PLACEHOLDER, &name)
    }

    /// Checks rules that the JSON schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let logins = [&self.connection, &self.bearer_token, &self.signing_name];
        let table = self.table_of("t");
        let rules = [
            (
                "url",
                is_http(&self.url),
                "a URL that begins with http:// or https://, without a query",
            ),
            (
                "namespace",
                !self.namespace.split('.').any(str::is_empty),
                "one name, or several with dots between them",
            ),
            (
                "table",
                !table.is_empty() && !table.contains(['{', '}', '.', '/']),
                "a name without dots and slashes, in which {topic} is the only placeholder",
            ),
            (
                "connection",
                logins.into_iter().flatten().count() <= 1,
                "at most one of connection, bearer_token and signing_name",
            ),
        ];
        let broken = rules.into_iter().filter(|(_, holds, _)| !holds);
        let problems: Vec<Problem> = broken
            .map(|(field, _, expected)| (field, expected))
            .chain(self.s3.problem())
            .map(|(field, expected)| Problem {
                field: format!("settings.{field}"),
                value: None,
                expected: expected.to_owned(),
            })
            .collect();
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Spec(problems))
        }
    }
}

/// Returns whether a text is an HTTP address, or a secret that is resolved later.
fn is_http(text: &str) -> bool {
    let is_plain = |url: Url| matches!(url.scheme(), "http" | "https") && url.query().is_none();
    text.contains("${") || Url::parse(text).is_ok_and(is_plain)
}
