//! PostgreSQL's wire protocol and catalog over the SQL engine.
