//! Integration tests of `fuzz`, linked as one program.

#![cfg(test)]
#![allow(clippy::disallowed_methods, reason = "tests use real time and threads")]

mod folder;
mod seeds;
