//! The singer and airbyte connectors.
