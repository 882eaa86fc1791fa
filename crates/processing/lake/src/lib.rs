//! Topics as Iceberg tables: the writer, its merges and expiry, and catalogs.
