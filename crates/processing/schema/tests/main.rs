//! Integration tests of `schema`, linked as one program.

#![cfg(test)]

mod archive;
mod avro_columns;
mod decoded;
mod inference;
mod json_columns;
mod lenient;
mod protobuf;
