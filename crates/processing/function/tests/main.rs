//! Integration tests of `function`, linked as one program.

#![cfg(test)]

mod functions;
mod project;
