//! The conformance suite of sinks, in both formats.

use arrow::array::AsArray;
use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{Compacted, Guarantees, Row, Target, check_sink};
use millstream_connector_object_store::ObjectStoreSink;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

struct Folder {
    parent: TempDir,
    format: &'static str,
}

impl Folder {
    fn path(&self) -> PathBuf {
        self.parent.path().join("objects")
    }
}

impl Target for Folder {
    fn spec(&self, _: &str) -> Value {
        let url = format!("file://{}", self.path().display());
        let settings = json!({"url": url, "format": self.format, "path": "{topic}", "roll_ms": 100, "roll_records": 7});
        json!({"type": "object-store", "settings": settings})
    }

    fn rows(&self, topic: &str) -> Vec<Row> {
        let entries = fs::read_dir(self.path().join(topic)).into_iter().flatten();
        let texts = entries.flat_map(|entry| values(&entry.unwrap().path()));
        let values = texts.map(|text| serde_json::from_str::<Value>(&text).unwrap());
        let rows = values.filter(|value| !value.is_null());
        rows.map(|row| Row::from_json(&row)).collect()
    }

    fn set_available(&mut self, is_available: bool) {
        let away = self.parent.path().join("away");
        if is_available {
            fs::remove_file(self.path()).unwrap();
            fs::rename(away, self.path()).unwrap();
        } else {
            fs::rename(self.path(), away).unwrap();
            fs::write(self.path(), "a file where the folder should be").unwrap();
        }
    }

    fn refused_value(&self, _: &str) -> Vec<u8> {
        b"\xff".to_vec()
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees {
            compacted: Compacted::EveryRecord,
            stops_at_recreated_topic: true,
            ..Guarantees::default()
        }
    }
}

/// Returns the values in an object, or none if it is incomplete.
fn values(path: &Path) -> Vec<String> {
    let mut values = Vec::new();
    match path.extension().and_then(|suffix| suffix.to_str()) {
        Some("jsonl") => values.extend(fs::read_to_string(path).unwrap().lines().map(String::from)),
        Some("parquet") => {
            let reader = ParquetRecordBatchReaderBuilder::try_new(File::open(path).unwrap());
            for batch in reader.unwrap().build().unwrap() {
                let batch = batch.unwrap();
                let column = batch["_value"].as_string::<i32>();
                values.extend(column.iter().flatten().map(String::from));
            }
        }
        _ => {}
    }
    values
}

fn check(format: &'static str) {
    let parent = TempDir::new().unwrap();
    let types = || ConnectorTypes::default().with_sink(ObjectStoreSink);
    check_sink(types, &mut Folder { parent, format });
}

#[test]
fn parquet_conforms() {
    check("parquet");
}

#[test]
fn json_lines_conform() {
    check("json-lines");
}
