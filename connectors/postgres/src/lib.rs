//! The postgres-cdc and postgres connectors.
