//! Runs the connectors against real PostgreSQL servers.

#![cfg(test)]

#[path = "postgres/source.rs"]
mod source;
