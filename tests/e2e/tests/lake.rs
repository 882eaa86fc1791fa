//! Topics as Iceberg tables, read by DuckDB, pyiceberg and Spark.

mod backfill;
mod catalog;
mod deletion;
mod distributed;
mod erasure;
mod glue;
mod harness;
mod hold;
mod periods;
mod queries;
mod readers;
mod rebuild;
mod sink;
mod writer;
