//! Integration tests of `protocol`, linked as one program.

#![cfg(test)]
#![allow(clippy::disallowed_methods, reason = "tests use real time and threads")]

mod compatibility;
mod frames;
mod golden;
mod hostile;
mod mutation;
mod responses;
