//! Integration tests of `coordinator`, linked as one program.

#![cfg(test)]

mod cluster_simulation;
mod handle;
