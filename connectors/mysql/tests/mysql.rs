//! Tests of the connectors against a real server: MariaDB, or the MySQL in
//! `MILLSTREAM_TEST_MYSQL`.

#![cfg(test)]

#[path = "mysql/source.rs"]
mod source;
