//! Avro, JSON Schema and Protobuf: parsing, compatibility checks, and conversion of records to and
//! from Arrow and JSON.
//!
//! A registered schema defines the columns of a topic ([`TableSchema`]). A [`Decoder`] converts
//! record values to columns, and an [`Encoder`] converts columns to values. This crate does no I/O:
//! registered schemas are provided by a [`SchemaLookup`].

mod avro;
mod avro_encoder;
mod cache;
mod column;
mod column_type;
mod comparison;
mod compat;
mod decimal;
mod decoder;
mod derive;
mod encoder;
mod error;
mod file_path;
mod id_header;
mod json;
mod json_form;
pub mod key_identity;
pub mod keyword;
pub mod layout;
pub mod lineage;
mod memory;
mod misfits;
mod mismatch;
pub mod primary_key;
mod protobuf;
mod registered;
mod registry;
pub mod rows;
mod schema;
mod shape;
mod table;
mod text;
mod typegen;
mod validator;
pub mod wire;

pub use avro::container::check_avro_file;
pub use avro_encoder::{avro_schema, encode_avro};
pub use cache::{SchemaCache, SubjectCheck, SubjectReader};
pub use column_type::{ColumnType, type_arguments};
pub use comparison::Comparison;
pub use compat::{Compatibility, Level};
pub use decimal::{FREE_NUMERIC, float_differs, without_trailing_zeros};
pub use decoder::{BATCH_BYTES_MAX, BadRow, Decoded, Decoder, FormerValues, UNKNOWN_FIELDS_MAX};
pub use derive::{INT32, LIMITED, closed_json_schema, growing_json_schema, json_schema};
pub use encoder::{Encoder, JSON_NULL};
pub use error::Error;
pub use file_path::{folder_columns, is_hidden_file};
pub use id_header::{Guid, IdHeader};
pub use json::infer::{Inference, Inferred, InferredType};
pub use json::merge::OpenObjects;
pub use json::plain::plain_member;
pub use json::undeclared::{UNDECLARED, is_undeclared};
pub use json_form::JsonForm;
pub use memory::MemorySchemas;
pub use millstream_upgrade::Meaning;
pub use misfits::{MisfitCounts, misfit_warning};
pub use registered::{
    LatestIds, Reference, Registered, SchemaLookup, SchemaType, key_subject, value_subject,
};
pub use registry::Registry;
pub use schema::{REFERENCES_DEEP_MAX, SCHEMA_BYTES_MAX, Schema};
pub use shape::{FieldShape, JSON_TEXT, Shape, UTC};
pub use table::TableSchema;
pub use text::with_depth_limit;
pub use typegen::{Language, generate_types};
pub use validator::Validator;
