//! The state that all parts of one seed share: random numbers, true time, the trace and the log.
//!
//! A *moment* is a named point at which a fault is likely to do harm, such as the start of a
//! command. The parts announce their moments, and a fault can wait for the next one of a name.

use millstream_runtime::{Clock, SimClock};
use millstream_testing::Rng;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Read;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing_subscriber::fmt::format::Writer;

/// Number of a machine. That of a node is also its id.
pub type Host = u8;

/// The machine of all clients.
pub const CLIENTS: Host = 0;
const STACK_BYTES: usize = 256 << 20;
/// More events than this at one instant are a loop that never sleeps, which stops the time.
const EVENTS_PER_INSTANT_MAX: u32 = 200_000;

static CLOCK: LazyLock<SimClock> = LazyLock::new(SimClock::new);

thread_local! {
    /// The machine whose task is being polled.
    pub static HOST: Cell<Host> = const { Cell::new(CLIENTS) };
    static RANDOM: RefCell<Option<Rng>> = const { RefCell::new(None) };
    static WORLD: RefCell<World> = RefCell::default();
}

#[derive(Default)]
struct World {
    trace: DefaultHasher,
    instant: Duration,
    events_at_instant: u32,
    counts: BTreeMap<String, u64>,
    /// All moments so far, each with the fault that waits for it.
    moments: BTreeMap<&'static str, Option<oneshot::Sender<Host>>>,
}

/// The last line that the process of a seed prints.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    trace: u64,
    pub counts: BTreeMap<String, u64>,
}

/// Runs `scenario` and ends the process. A panic of any task ends it with a failure.
pub fn run(seed: u64, scenario: impl AsyncFnOnce(u64) + Send + 'static) -> ! {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(1);
    }));
    start_log();
    // A new thread has not drawn the keys of its hash maps yet.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let thread = thread.spawn(move || {
        RANDOM.set(Some(Rng(Rng(seed).next_u64())));
        // Without the I/O driver, a real socket panics.
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(scenario(seed));
        let World { trace, counts, .. } = WORLD.take();
        let trace = trace.finish();
        println!("{}", serde_json::json!(Summary { trace, counts }));
        // The nodes would log their end after the summary.
        std::mem::forget(runtime);
    });
    thread.unwrap().join().unwrap();
    std::process::exit(0)
}

fn start_log() {
    let prefix: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{:7.3} [{}]", elapsed().as_secs_f64(), HOST.get());
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "millstream=info".to_owned());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(prefix)
        .with_target(false)
        .with_ansi(false)
        .init();
}

/// Takes the place of the C library's function, from which `std` seeds its hash maps, and tokio
/// the order of `select!`. Threads without a seed get the numbers of the operating system.
#[expect(unsafe_code, reason = "std has no other way to seed hash maps")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    let seeded = RANDOM.with_borrow_mut(|random| Some(random.as_mut()?.bytes(len)));
    let bytes = seeded.unwrap_or_else(|| {
        let mut bytes = vec![0; len];
        let mut device = std::fs::File::open("/dev/urandom").unwrap();
        device.read_exact(&mut bytes).unwrap();
        bytes
    });
    // SAFETY: The caller passes room for `len` bytes.
    unsafe { buffer.copy_from_nonoverlapping(bytes.as_ptr(), len) };
    len.cast_signed()
}

pub fn below(bound: u64) -> u64 {
    RANDOM.with_borrow_mut(|random| random.as_mut().unwrap().below(bound))
}

pub fn one_in(count: u64) -> bool {
    below(count) == 0
}

pub fn pick<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len() as u64) as usize]
}

/// Draws a time of 1 to `ms_max` milliseconds.
pub fn up_to(ms_max: u64) -> Duration {
    Duration::from_millis(1 + below(ms_max))
}

pub async fn pause(ms_max: u64) {
    tokio::time::sleep(up_to(ms_max)).await;
}

pub fn elapsed() -> Duration {
    CLOCK.elapsed()
}

/// Returns the true time.
pub fn now() -> TimestampMs {
    CLOCK.now()
}

/// Adds an event to the trace, with its time and machine.
pub fn trace(event: &str, size: usize) {
    let instant = elapsed();
    let events = WORLD.with_borrow_mut(|world| {
        (instant, HOST.get(), event, size).hash(&mut world.trace);
        if std::mem::replace(&mut world.instant, instant) < instant {
            world.events_at_instant = 0;
        }
        world.events_at_instant += 1;
        world.events_at_instant
    });
    assert!(events < EVENTS_PER_INSTANT_MAX, "{event:?} never sleeps");
}

pub fn count(event: &str) {
    WORLD.with_borrow_mut(|world| *world.counts.entry(event.to_owned()).or_default() += 1);
}

/// Announces a moment at which `host` is vulnerable. Returns whether a fault has waited for it.
pub fn announce(moment: &'static str, host: Host) -> bool {
    let fault = WORLD.with_borrow_mut(|world| world.moments.insert(moment, None));
    fault
        .flatten()
        .is_some_and(|fault| fault.send(host).is_ok())
}

/// Draws one of the moments so far, and waits for its next occurrence.
pub async fn next_moment() -> Host {
    let (sender, host) = oneshot::channel();
    WORLD.with_borrow_mut(|world| {
        let moment = pick(&Vec::from_iter(world.moments.keys().copied()));
        world.moments.insert(moment, Some(sender));
    });
    host.await.unwrap()
}

/// Repeats `attempt` until it succeeds. The phase of the scenario limits the time.
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut backoff_ms = 20;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(reason) if backoff_ms > 500 => tracing::info!("waiting: {reason}"),
            Err(_) => backoff_ms *= 2,
        }
        pause(backoff_ms).await;
    }
}

/// Fails the seed unless `work` ends within this many simulated seconds.
pub async fn within<T>(seconds: u64, what: &str, work: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(Duration::from_secs(seconds), work).await;
    let outcome = outcome.unwrap_or_else(|_| panic!("not within {seconds} s: {what}"));
    tracing::info!("done: {what}");
    outcome
}
