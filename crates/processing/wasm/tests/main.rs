//! Integration tests of `wasm`, linked as one program.

#![cfg(test)]

mod functions;
mod guests;
mod hostile;
mod packed;
mod pool;
mod scripts;
