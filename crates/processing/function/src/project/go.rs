//! Builds Go to a component: the standard compiler makes a core module, which takes the place of
//! the first module in `functions/sdk/go/adapter.wat`.

use super::build::{Built, built};
use super::files::{component_path, invalid, read_built, write};
use super::toolchain::run;
use crate::Error;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

const ADAPTER: &[u8] = include_bytes!("../../../../../functions/sdk/go/adapter.wasm");
const MODULE: &str = "target/module.wasm";

/// Size of the magic bytes and the version of a module or a component.
const PREAMBLE_BYTES: usize = 8;
const IMPORT_SECTION: usize = 2;
const FUNCTION_IMPORT: usize = 0;

/// Builds the function in `folder`, which contains a `go.mod`.
pub(super) fn go(folder: &Path) -> Result<Built, Error> {
    let go = || {
        let mut command = Command::new("go");
        command.current_dir(folder).envs([
            ("GOOS", "wasip1"),
            ("GOARCH", "wasm"),
            ("CGO_ENABLED", "0"),
        ]);
        command
    };
    let packages = run(go().args(["list", "-deps", "-buildvcs=false"]))?;
    let imports = |package| packages.lines().any(|line| line == package);
    if !imports("millstream") {
        return Err(invalid(
            folder,
            "the package does not import \"millstream\"; a function calls millstream.OnRecord in init",
        ));
    }
    run(go()
        .args([
            "build",
            "-buildmode=c-shared",
            "-o",
            MODULE,
            "-trimpath",
            "-buildvcs=false",
            "-ldflags=-s",
        ])
        .args(imports("net/http").then_some("-tags=millstream_http")))?;
    let module = folder.join(MODULE);
    let component = wrap(read_built(&module)?).ok_or_else(|| {
        invalid(
            &module,
            "it is not a WebAssembly module; the function must be in `package main`",
        )
    })?;
    let path = component_path(folder)?;
    write(&path, component)?;
    built(path, "Go")
}

/// Returns the adapter with `module` as the content of its first section.
fn wrap(mut module: Vec<u8>) -> Option<Vec<u8>> {
    for (at, repetition) in repeated_imports(&module)? {
        module[at] = module[at].checked_add(repetition)?;
    }
    let mut reader = Reader::new(ADAPTER)?;
    reader.number()?;
    let mut component = ADAPTER[..reader.at].to_vec();
    let mut length = module.len();
    while length >= 0x80 {
        component.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    component.push(length.to_le_bytes()[0]);
    component.append(&mut module);
    component.extend_from_slice(&ADAPTER[reader.sized()?.end..]);
    Some(component)
}

/// Finds the imports that repeat an earlier one, which a component does not allow. Returns the
/// position of the last character of their module name, and the number of the repetition.
fn repeated_imports(module: &[u8]) -> Option<Vec<(usize, u8)>> {
    let mut reader = Reader::new(module)?;
    while reader.number()? != IMPORT_SECTION {
        reader.sized()?;
    }
    reader.at = reader.sized()?.start;
    let mut counts: BTreeMap<&[u8], u8> = BTreeMap::new();
    let mut repeated = Vec::new();
    for _ in 0..reader.number()? {
        let from = reader.sized()?;
        let name = reader.sized()?;
        reader.number().filter(|kind| *kind == FUNCTION_IMPORT)?;
        reader.number()?;
        let count = counts.entry(&module[from.start..name.end]).or_default();
        if *count > 0 {
            repeated.push((from.end - 1, *count));
        }
        *count = count.checked_add(1)?;
    }
    Some(repeated)
}

/// Reads WebAssembly's binary format.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8]) -> Option<Self> {
        bytes.starts_with(b"\0asm").then_some(Self {
            bytes,
            at: PREAMBLE_BYTES,
        })
    }

    /// Reads a `u32` in LEB128.
    fn number(&mut self) -> Option<usize> {
        let mut number = 0;
        for shift in (0..32).step_by(7) {
            let byte = *self.bytes.get(self.at)?;
            self.at += 1;
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads a length, and returns the range of as many bytes after it.
    fn sized(&mut self) -> Option<Range<usize>> {
        let length = self.number()?;
        self.at += length;
        (self.at <= self.bytes.len()).then_some(self.at - length..self.at)
    }
}
