//! `millstream init`: a small project with a test that passes.

use super::{name_of, require_empty, write_project};
use crate::commands::function::{self, Language};
use clap::Args;
use millstream_command::Error;
use millstream_project::{MANIFEST, MANIFEST_SCHEMA};
use std::path::PathBuf;

const EXAMPLES: &str = r"Examples:
  millstream init shop
  millstream init shop --language python";

const TABLES: &str = r#"
# Defaults of variables. `--vars prod.toml` overrides them.
[vars]
large = 100

[topic.orders]
partitions = 1
configs = { "retention.ms" = "604800000" }
"#;
const FUNCTION: &str = r#"
[function.large]
source = "SOURCE"
inputs = ["orders"]
outputs = ["large_orders"]
settings = { min = "${var:large}" }
"#;
const STREAM: &str = "CREATE STREAM large_orders AS
SELECT customer, amount FROM orders
WHERE amount >= ${var:large};
";
const VIEW: &str = "CREATE MATERIALIZED VIEW revenue AS
SELECT customer, sum(amount) AS amount
FROM large_orders
GROUP BY customer;
";
const SCHEMA: &str = r#"{
  "type": "object",
  "properties": {
    "customer": { "type": "string" },
    "amount": { "type": "integer" }
  }
}
"#;
const TEST: &str = r#"[[step]]
name = "only large orders count"
send.orders = [
  { value = { customer = "ada", amount = 120 } },
  { value = { customer = "ada", amount = 5 } },
  { value = { customer = "bob", amount = 300 } },
  { value = { customer = "ada", amount = 100 } },
]
sql = "SELECT customer, amount FROM revenue"
rows = [{ customer = "ada", amount = 220 }, { customer = "bob", amount = 300 }]
"#;
const IGNORED: &str = "# Components that are built from the sources beside them.
/functions/*/*.wasm
target/
node_modules/
__pycache__/
/millstream-data/
";

/// Create a folder with a small project: a topic, a filter, a view and a test.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Init {
    /// A new or empty folder. The project gets its name.
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// Write the filter as a function in this language. All but JavaScript need their compiler.
    /// Otherwise it is a stream in SQL.
    #[arg(long, short, value_enum)]
    language: Option<Language>,
}

pub fn run(command: &Init) -> Result<(), Error> {
    let folder = &command.folder;
    require_empty(folder)?;
    let name = name_of(folder)?;
    let mut manifest = format!("#:schema ./{MANIFEST_SCHEMA}\nname = {name:?}\n{TABLES}");
    let filter = match command.language {
        Some(language) => {
            function::scaffold(&folder.join("functions/large"), language)?;
            let source = match language {
                Language::Js => "functions/large/src/index.js",
                Language::Rust | Language::Python | Language::Go => "functions/large",
            };
            manifest += &FUNCTION.replace("SOURCE", source);
            ("schemas/large_orders-value.json", SCHEMA)
        }
        None => ("sql/large_orders.sql", STREAM),
    };
    let files = [
        (MANIFEST, manifest.as_str()),
        filter,
        ("schemas/orders-value.json", SCHEMA),
        ("sql/revenue.sql", VIEW),
        ("tests/revenue.toml", TEST),
        (".gitignore", IGNORED),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.as_bytes().to_vec()));
    write_project(folder, files.into())?;
    println!(
        "{}: created; next, in that folder: millstream test",
        folder.display()
    );
    println!("then, with a node from `millstream serve`: millstream apply");
    Ok(())
}
