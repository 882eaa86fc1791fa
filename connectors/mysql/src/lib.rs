//! The mysql-cdc and mysql connectors.
