//! Integration tests of `txn`, linked as one program.

#![cfg(test)]
#![allow(clippy::disallowed_methods, reason = "tests use real time and threads")]

mod coordinator;
mod simulation;
