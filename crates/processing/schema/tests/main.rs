//! Integration tests of `schema`, linked as one program.

#![cfg(test)]

mod avro_columns;
mod decoded;
mod json_columns;
mod protobuf;
