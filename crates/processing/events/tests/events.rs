//! Tests buses and rules with in-memory topics and a real HTTP endpoint.
#![cfg(test)]

#[path = "events/alerts.rs"]
mod alerts;
#[path = "events/delays.rs"]
mod delays;
#[path = "events/endpoint.rs"]
mod endpoint;
#[path = "events/harness.rs"]
mod harness;
#[path = "events/put.rs"]
mod put;
#[path = "events/rules.rs"]
mod rules;
#[path = "events/targets.rs"]
mod targets;
