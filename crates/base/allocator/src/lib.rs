//! Installs the counting allocator in the program that links this crate.
//!
//! The compiler generates the code of every allocation in the crate that has this line. So that
//! crate must be optimized in every build, which the binary's own crate is not.

#[global_allocator]
static ALLOCATOR: millstream_os::CountingAllocator = millstream_os::CountingAllocator;
