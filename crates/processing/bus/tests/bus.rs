//! Tests buses and rules with in-memory topics and a real HTTP endpoint.
#![cfg(test)]

#[path = "bus/alerts.rs"]
mod alerts;
#[path = "bus/delays.rs"]
mod delays;
#[path = "bus/endpoint.rs"]
mod endpoint;
#[path = "bus/harness.rs"]
mod harness;
#[path = "bus/put.rs"]
mod put;
#[path = "bus/rules.rs"]
mod rules;
#[path = "bus/targets.rs"]
mod targets;
