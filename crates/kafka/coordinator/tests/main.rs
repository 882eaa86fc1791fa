//! Integration tests of `coordinator`, linked as one program.

#![cfg(test)]

mod handle;
