//! The mongodb-cdc connector.
