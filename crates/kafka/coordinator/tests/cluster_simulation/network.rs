//! Hosts that can be frozen and killed, and a network that loses, delays and reorders their
//! messages.

use async_trait::async_trait;
use millstream_runtime::{Clock, Random, SeededRandom, SimClock, Tasks};
use millstream_types::TimestampMs;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

/// Time after which a caller gives up. Its request can still arrive later.
pub const CALL_LIMIT: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum State {
    Running,
    Frozen,
    Dead,
}

/// A process. Only timers and messages wake its tasks, so holding back both freezes the process.
pub struct Host {
    pub host_index: usize,
    pub tasks: Tasks,
    pub state: watch::Sender<State>,
    clock: Arc<SimClock>,
}

impl Host {
    pub fn is(&self, state: State) -> bool {
        *self.state.borrow() == state
    }

    pub async fn running(&self) {
        if !self.is(State::Running) {
            self.state
                .subscribe()
                .wait_for(|state| *state == State::Running)
                .await
                .unwrap();
        }
    }
}

#[async_trait]
impl Clock for Host {
    fn now(&self) -> TimestampMs {
        self.clock.now()
    }

    fn elapsed(&self) -> Duration {
        self.clock.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        sleep(duration).await;
        self.running().await;
    }
}

/// Current faults of the network.
#[derive(Default)]
pub struct Links {
    /// Pairs of sender and receiver whose messages are lost.
    pub cut: BTreeSet<(usize, usize)>,
    /// Share of all messages that are lost. The same share is delayed by seconds.
    pub disturbed_percent: u64,
}

pub struct Network {
    pub links: Mutex<Links>,
    pub clock: Arc<SimClock>,
    seed: u64,
}

impl Network {
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            links: Mutex::default(),
            clock: Arc::default(),
            seed,
        })
    }

    pub fn host(&self, host_index: usize) -> Arc<Host> {
        let state = watch::Sender::new(State::Running);
        Arc::new(Host {
            host_index,
            tasks: Tasks::new(),
            state,
            clock: self.clock.clone(),
        })
    }

    /// Carries one message. Returns whether it has arrived.
    pub async fn deliver(&self, from: &Host, to: &Host) -> bool {
        from.running().await;
        let Some(delay_ms) = self.delay_ms(from, to) else {
            return false;
        };
        if delay_ms > 0 {
            sleep(Duration::from_millis(delay_ms)).await;
        }
        to.running().await;
        true
    }

    fn delay_ms(&self, from: &Host, to: &Host) -> Option<u64> {
        let links = self.links.lock();
        // The draws do not depend on the order in which tasks run within one millisecond.
        let link = (from.host_index * 8 + to.host_index) as u64;
        let random = SeededRandom::new(self.seed ^ (self.clock.now().0.unsigned_abs() * 64 + link));
        match random.below(100) {
            _ if links.cut.contains(&(from.host_index, to.host_index)) => None,
            draw if draw < links.disturbed_percent => None,
            draw if draw < 2 * links.disturbed_percent => Some(random.below(4_000)),
            ..50 => Some(random.below(120)),
            _ => Some(0),
        }
    }

    /// Runs `request` on another host and returns its answer.
    pub async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        (from, to): (&Arc<Host>, &Arc<Host>),
        request: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, String> {
        let network = self.clone();
        let caller = from.clone();
        let callee = to.clone();
        let (answer, answered) = oneshot::channel();
        let serve = Box::pin(async move {
            if network.deliver(&caller, &callee).await {
                let result = request.await;
                if network.deliver(&callee, &caller).await {
                    return drop(answer.send(result));
                }
            }
            sleep(CALL_LIMIT).await;
        });
        to.tasks.spawn_until_stopped("request", serve);
        let result = timeout(CALL_LIMIT, answered).await;
        from.running().await;
        result.map_err(text)?.map_err(text)?
    }
}

pub fn text(error: impl ToString) -> String {
    error.to_string()
}
