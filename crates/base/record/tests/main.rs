//! Integration tests of `record`, linked as one program.

#![cfg(test)]

mod golden;
mod hostile;
mod mutation;
mod round_trip;
