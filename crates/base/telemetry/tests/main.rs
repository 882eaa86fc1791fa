//! Integration tests of `telemetry`, linked as one program.

#![cfg(test)]

mod catalogue;
mod monitoring;
