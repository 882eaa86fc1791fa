//! A way around faults of the `iceberg` crate's manifest writer. It fails on a partition value that is
//! a UUID, writes names that Avro forbids, and leaks the name of each partition field for each file.
//!
//! Avro's records contain neither names nor types. So the crate gets a *stand-in*, a spec whose
//! values have the same bytes, and the real spec then replaces it in the header of the file.

use crate::Error;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Avro;
use apache_avro::writer::datum::GenericDatumWriter;
use bytes::Bytes;
use iceberg::io::OutputFile;
use iceberg::spec::{
    ManifestFile, ManifestWriterBuilder, NestedField, PartitionSpec, PrimitiveType, Schema, Type,
};
use serde_json::{Value, json};
use std::sync::Arc;

const MAGIC_BYTES: usize = 4;
const UUID: Type = Type::Primitive(PrimitiveType::Uuid);

pub(super) struct StandIn<'a> {
    pub schema: &'a Schema,
    pub spec: &'a PartitionSpec,
}

impl StandIn<'_> {
    pub fn builder(
        &self,
        output: OutputFile,
        snapshot_id: i64,
    ) -> Result<ManifestWriterBuilder, Error> {
        let mut columns = Vec::new();
        let mut fields = Vec::new();
        for field in self.spec.partition_type(self.schema)?.fields() {
            // The first name is empty, and so needs no memory.
            let name = "_".repeat(fields.len());
            fields.push(json!({"source-id": field.id, "field-id": field.id, "name": name, "transform": "identity"}));
            let kind = if *field.field_type == UUID {
                Type::decimal(38, 0)?
            } else {
                field.field_type.as_ref().clone()
            };
            columns.push(Arc::new(NestedField::optional(field.id, name, kind)));
        }
        let spec = json!({"spec-id": self.spec.spec_id(), "fields": fields});
        let spec = serde_json::from_value(spec).map_err(Error::iceberg)?;
        let schema = Arc::new(Schema::builder().with_fields(columns).build()?);
        Ok(ManifestWriterBuilder::new(
            output,
            Some(snapshot_id),
            schema,
            spec,
        ))
    }

    /// Returns the content of a written manifest with the real header.
    pub fn replace(&self, manifest: &mut ManifestFile, content: &[u8]) -> Result<Bytes, Error> {
        let fields = self.spec.partition_type(self.schema)?;
        if fields.fields().iter().any(|it| *it.field_type == UUID) {
            // Engines disagree on the order of UUIDs, so no bounds are right for all of them.
            manifest.partitions = None;
        }
        let content = self.with_header(content, fields.fields());
        let content =
            content.ok_or_else(|| Error::iceberg("a new manifest has a malformed header"))?;
        manifest.manifest_length = content.len() as i64;
        Ok(content.into())
    }

    fn with_header(&self, content: &[u8], fields: &[Arc<NestedField>]) -> Option<Vec<u8>> {
        let map = apache_avro::Schema::parse(json!({"type": "map", "values": "bytes"})).ok()?;
        let (magic, mut rest) = content.split_at_checked(MAGIC_BYTES)?;
        let reader = GenericDatumReader::builder(&map).build().ok()?;
        let Avro::Map(mut header) = reader.read_value(&mut rest).ok()? else {
            return None;
        };
        let Avro::Bytes(entry) = header.get("avro.schema")? else {
            return None;
        };
        let mut entry: Value = serde_json::from_slice(entry).ok()?;
        let partition = type_of(type_of(&mut entry, "data_file")?, "partition")?;
        for (avro, field) in partition["fields"].as_array_mut()?.iter_mut().zip(fields) {
            avro["name"] = avro_name(&field.name).into();
            let kind = avro["type"].get_mut(1)?;
            if *field.field_type == UUID {
                *kind = json!({"type": "fixed", "size": 16, "logicalType": "uuid"});
            } else if kind["logicalType"] == "timestamp-micros" {
                kind["adjust-to-utc"] =
                    (*field.field_type == Type::Primitive(PrimitiveType::Timestamptz)).into();
            }
            if kind["type"] == "fixed" {
                kind["name"] = format!("fixed_{}", field.id).into();
            }
        }
        for (key, value) in [
            ("avro.schema", entry),
            ("schema", json!(self.schema)),
            ("schema-id", json!(self.schema.schema_id())),
            ("partition-spec", json!(self.spec.fields())),
        ] {
            header.insert(key.to_owned(), Avro::Bytes(value.to_string().into()));
        }
        let writer = GenericDatumWriter::builder(&map).build().ok()?;
        let header = writer.write_value_to_vec(Avro::Map(header)).ok()?;
        Some([magic, &header, rest].concat())
    }
}

fn type_of<'a>(record: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut fields = record.get_mut("fields")?.as_array_mut()?.iter_mut();
    fields.find(|field| field["name"] == name)?.get_mut("type")
}

/// Escapes a name as Iceberg's own library does.
fn avro_name(name: &str) -> String {
    let escape = |(at, letter): (usize, char)| match letter {
        '0'..='9' if at == 0 => format!("_{letter}"),
        '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => letter.to_string(),
        _ => format!("_x{:X}", u32::from(letter)),
    };
    name.char_indices().map(escape).collect()
}
