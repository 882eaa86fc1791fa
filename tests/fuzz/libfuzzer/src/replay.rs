//! Runs a fuzz target without libFuzzer: writes its seeds to a folder, or measures how much of the
//! target's code a folder of inputs covers.
//!
//! ```text
//! replay seeds TARGET FOLDER
//! replay coverage TARGET FOLDER      prints "covered EDGES of EDGES in FUNCTIONS of FUNCTIONS" and what was missed
//! ```
//!
//! The compiler instruments edges as it does for libFuzzer. This program implements libFuzzer's
//! callbacks, which receive the edge counters and their code addresses. Debug information maps an
//! address to its source file and function, including inlined functions.

use addr2line::Context;
use gimli::{Dwarf, EndianSlice, RunTimeEndian};
use millstream_fuzz::{TARGETS, Target};
use object::{Object, ObjectSection};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{fs, slice};

static COUNTERS: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];
static ADDRESSES: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_8bit_counters_init(begin: usize, end: usize) {
    COUNTERS[0].store(begin, Relaxed);
    COUNTERS[1].store(end, Relaxed);
}

#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_pcs_init(begin: usize, end: usize) {
    ADDRESSES[0].store(begin, Relaxed);
    ADDRESSES[1].store(end, Relaxed);
}

/// Callbacks of the instrumentation that this program does not need.
macro_rules! ignored {
    ($($name:ident),*) => {
        $(#[unsafe(no_mangle)] extern "C" fn $name() {})*
    };
}

ignored!(
    __sanitizer_cov_trace_cmp1,
    __sanitizer_cov_trace_cmp2,
    __sanitizer_cov_trace_cmp4,
    __sanitizer_cov_trace_cmp8,
    __sanitizer_cov_trace_const_cmp1,
    __sanitizer_cov_trace_const_cmp2,
    __sanitizer_cov_trace_const_cmp4,
    __sanitizer_cov_trace_const_cmp8,
    __sanitizer_cov_trace_switch,
    __sanitizer_cov_trace_pc_indir
);

// Defined by the linker at the start of the program.
unsafe extern "C" {
    static __executable_start: u8;
}

/// Returns the edge counters.
fn counters() -> &'static mut [u8] {
    let [begin, end] = [0, 1].map(|at| COUNTERS[at].load(Relaxed));
    // SAFETY: the compiler passed the start and end of its own counters. The program has a single
    // thread.
    unsafe { slice::from_raw_parts_mut(begin as *mut u8, end - begin) }
}

/// Returns the code address of each edge as an offset in the program file, or `None` for code that
/// the linker removed.
fn edge_addresses() -> Vec<Option<u64>> {
    let [begin, end] = [0, 1].map(|at| ADDRESSES[at].load(Relaxed));
    // SAFETY: the compiler passed the start and end of its own table, whose entries are pairs of an
    // address and a flag.
    let pairs = unsafe {
        slice::from_raw_parts(
            begin as *const [usize; 2],
            (end - begin) / size_of::<[usize; 2]>(),
        )
    };
    let start = &raw const __executable_start as usize;
    pairs
        .iter()
        .map(|[address, _]| address.checked_sub(start).map(|address| address as u64))
        .collect()
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [what, name, folder] = &arguments[..] else {
        return Err("replay seeds|coverage TARGET FOLDER".into());
    };
    let target = TARGETS
        .iter()
        .find(|target| target.name == name)
        .ok_or("there is no such target")?;
    match what.as_str() {
        "seeds" => seeds(target, Path::new(folder)),
        "coverage" => coverage(target, Path::new(folder)),
        _ => Err("replay seeds|coverage TARGET FOLDER".into()),
    }
}

fn seeds(target: &Target, folder: &Path) -> Result<(), Box<dyn Error>> {
    for (number, seed) in (target.seeds)().iter().enumerate() {
        fs::write(folder.join(format!("seed-{number:04}")), seed)?;
    }
    Ok(())
}

fn coverage(target: &Target, folder: &Path) -> Result<(), Box<dyn Error>> {
    let mut reached = vec![false; counters().len()];
    for entry in fs::read_dir(folder)? {
        let input = fs::read(entry?.path())?;
        counters().fill(0);
        (target.run)(&input);
        reached
            .iter_mut()
            .zip(counters())
            .for_each(|(reached, count)| *reached |= *count > 0);
    }
    let program = fs::read(std::env::current_exe()?)?;
    let context = context(&program)?;
    let mut edges = 0_u64;
    let mut covered = 0_u64;
    let mut functions: BTreeMap<String, bool> = BTreeMap::new();
    for (address, is_reached) in edge_addresses().into_iter().zip(reached) {
        let Some((file, function)) = address.and_then(|address| locate(&context, address)) else {
            continue;
        };
        if !target.covers.iter().any(|part| file.contains(part))
            || file.contains("/tests/")
            || is_encoder(&function)
        {
            continue;
        }
        edges += 1;
        covered += u64::from(is_reached);
        *functions.entry(function).or_default() |= is_reached;
    }
    let entered = functions.values().filter(|is_reached| **is_reached).count();
    println!(
        "covered {covered} of {edges} in {entered} of {}",
        functions.len()
    );
    let missed: BTreeSet<&String> = functions
        .iter()
        .filter(|(_, is_reached)| !**is_reached)
        .map(|(name, _)| name)
        .collect();
    missed
        .iter()
        .for_each(|name| println!("not reached: {name}"));
    Ok(())
}

/// Returns whether a function encodes or formats a value. Fuzz targets call such functions only to
/// check what was decoded, so they do not count towards coverage.
fn is_encoder(function: &str) -> bool {
    const PREFIXES: [&str; 7] = [
        "encode",
        "compute_size",
        "write_",
        "put_",
        "fmt",
        "print",
        "drop_",
    ];
    PREFIXES.iter().any(|begin| function.starts_with(begin))
}

type Reader<'a> = EndianSlice<'a, RunTimeEndian>;

fn context(program: &[u8]) -> Result<Context<Reader<'_>>, Box<dyn Error>> {
    let file = object::File::parse(program)?;
    let section = |id: gimli::SectionId| -> Result<Reader<'_>, gimli::Error> {
        let data = file
            .section_by_name(id.name())
            .and_then(|section| section.data().ok())
            .unwrap_or_default();
        Ok(EndianSlice::new(data, RunTimeEndian::Little))
    };
    Ok(Context::from_dwarf(Dwarf::load(section)?)?)
}

/// Returns the file and function of a code address. For inlined code, this is the innermost
/// function.
fn locate(context: &Context<Reader<'_>>, address: u64) -> Option<(String, String)> {
    let mut frames = context.find_frames(address).skip_all_loads().ok()?;
    let frame = frames.next().ok()??;
    let function = frame.function?.demangle().ok()?.into_owned();
    let file = frame.location?.file?.to_owned();
    // The hash suffix is removed so that all instances of a generic function count as one.
    let function = function
        .rsplit_once("::h")
        .map_or(function.clone(), |(name, _)| name.to_owned());
    Some((file, function))
}
