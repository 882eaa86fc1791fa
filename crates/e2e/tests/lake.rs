//! Topics as Iceberg tables, read by DuckDB, pyiceberg and Spark.

mod harness;
mod queries;
mod writer;
