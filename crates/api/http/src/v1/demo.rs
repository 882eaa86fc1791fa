//! The demo's files, embedded in the binary: the data and schemas of `examples/flights` and the
//! component of the function. `millstream demo` uses all of the data. `/v1/demo` returns its first
//! rows, which the console loads through the public API.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::Json;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde_json::{Map, Value, json};
use std::io::{BufRead, BufReader};
use std::sync::Arc;

/// Maximum number of rows of a table in the sample. The flights are those of the first week.
const SAMPLE_ROWS: usize = 6_000;

/// Data by subject: CSV with a heading, compressed with zstd.
pub static TABLES: [(&str, &[u8]); 4] = [
    (
        "airlines",
        include_bytes!("../../../../../examples/flights/data/airlines.csv.zst"),
    ),
    (
        "airports",
        include_bytes!("../../../../../examples/flights/data/airports.csv.zst"),
    ),
    (
        "weather",
        include_bytes!("../../../../../examples/flights/data/weather.csv.zst"),
    ),
    (
        "flights",
        include_bytes!("../../../../../examples/flights/data/flights.csv.zst"),
    ),
];

/// Topics and the schemas of their values.
pub static SCHEMAS: [(&str, &str); 5] = [
    (
        "airlines",
        include_str!("../../../../../examples/flights/schemas/airlines-value.json"),
    ),
    (
        "airports",
        include_str!("../../../../../examples/flights/schemas/airports-value.json"),
    ),
    (
        "weather",
        include_str!("../../../../../examples/flights/schemas/weather-value.json"),
    ),
    (
        "flights",
        include_str!("../../../../../examples/flights/schemas/flights-value.json"),
    ),
    (
        "cancelled",
        include_str!("../../../../../examples/flights/schemas/cancelled-value.json"),
    ),
];

/// The function that checks, enriches and routes departures: `examples/flights/flights-enrich`.
pub static FUNCTION: &[u8] =
    include_bytes!("../../../../../examples/flights/flights-enrich/flights-enrich.wasm");

pub(crate) fn routes() -> Api {
    let tables = json!({"airlines": "carrier,name\nUA,United Air Lines Inc.\n"});
    let doc = RouteDoc::new(
        "Get a sample of the demo: the first rows of its tables as CSV, the JSON Schemas of its topics, and its function in base64.",
    )
    .needs(Permission::Login)
    .response_like(json!({"tables": tables, "schemas": {"airlines": "{\"type\":\"object\"}"}, "component": "AGFzbQ0AAQA="}));
    Api::default().get("/v1/demo", get, doc)
}

async fn get(State(node): State<Arc<Node>>) -> ApiResult<Json<Value>> {
    let internal = |reason: String| {
        Error::new(
            ErrorKind::Internal,
            format!("the demo's data can't be read: {reason}"),
        )
    };
    let sampled = node
        .runtime
        .compute
        .run(async { sample() })
        .await
        .map_err(|error| internal(error.to_string()))?;
    Ok(Json(sampled.map_err(|error| internal(error.to_string()))?))
}

fn sample() -> std::io::Result<Value> {
    let mut tables = Map::new();
    for (name, compressed) in TABLES {
        let lines = BufReader::new(zstd::Decoder::with_buffer(compressed)?).lines();
        let lines = lines
            .take(1 + SAMPLE_ROWS)
            .collect::<std::io::Result<Vec<String>>>()?;
        tables.insert(name.to_owned(), Value::String(lines.join("\n")));
    }
    let schemas: Map<String, Value> = SCHEMAS
        .into_iter()
        .map(|(topic, text)| (topic.to_owned(), text.into()))
        .collect();
    Ok(json!({"tables": tables, "schemas": schemas, "component": STANDARD.encode(FUNCTION)}))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The console splits the lines at commas.
    #[test]
    fn the_sample_has_a_heading_and_no_quoted_cells() {
        let sample = sample().unwrap();
        for (name, rows) in [
            ("airlines", 16),
            ("airports", 1_458),
            ("weather", SAMPLE_ROWS),
            ("flights", SAMPLE_ROWS),
        ] {
            let table = sample["tables"][name].as_str().unwrap();
            assert_eq!(
                (table.lines().count(), table.contains('"')),
                (1 + rows, false),
                "{name}"
            );
        }
    }
}
