//! The metadata quorum as one host: it runs the production controller code and never loses a
//! decision. Freezing the host simulates a quorum without a majority.

use crate::cluster_simulation::network::{Host, State, text};
use millstream_metadata::brokers::{Fence, Heartbeat};
use millstream_metadata::{Command, Image, Record};
use millstream_runtime::{Clock, Publish};
use millstream_types::BrokerId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(600);
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

struct Session {
    host: Arc<Host>,
    fence: Fence,
    last_heartbeat: Duration,
}

pub struct Controller {
    pub host: Arc<Host>,
    /// Number of commits, and the image after them.
    pub log: watch::Sender<(u64, Arc<Image>)>,
    sessions: Mutex<BTreeMap<BrokerId, Session>>,
}

impl Controller {
    pub fn start(host: Arc<Host>) -> Arc<Self> {
        let controller = Arc::new(Self {
            host,
            log: watch::Sender::default(),
            sessions: Mutex::default(),
        });
        controller
            .host
            .tasks
            .spawn("sessions", controller.clone().fence_silent_brokers());
        controller
    }

    pub fn image(&self) -> Arc<Image> {
        self.log.borrow().1.clone()
    }

    /// Returns the answer, and the number of commits on which it is based.
    pub fn decide<C: Command>(&self, command: &C) -> Result<(C::Answer, u64), String> {
        let decision = command.decide(&self.image()).map_err(text)?;
        if !decision.records.is_empty() {
            self.commit(&decision.records);
        }
        Ok((decision.answer, self.log.borrow().0))
    }

    pub fn commit(&self, records: &[Record]) {
        self.log.publish_with(|(commits, image)| {
            Arc::make_mut(image).replay_all(records).unwrap();
            *commits += 1;
        });
    }

    pub fn heartbeat(&self, from: &Arc<Host>, heartbeat: Heartbeat) {
        if self.decide(&heartbeat).is_ok() {
            let fence = Fence {
                broker: heartbeat.broker,
                epoch: heartbeat.epoch,
            };
            self.sessions.lock().insert(
                fence.broker,
                Session {
                    host: from.clone(),
                    fence,
                    last_heartbeat: self.host.elapsed(),
                },
            );
        }
    }

    async fn fence_silent_brokers(self: Arc<Self>) {
        loop {
            self.host.sleep(HEARTBEAT_INTERVAL).await;
            let now = self.host.elapsed();
            for session in self.sessions.lock().values() {
                if session.host.is(State::Dead) || now > session.last_heartbeat + SESSION_TIMEOUT {
                    // Fails if the broker has registered again.
                    let _ = self.decide(&session.fence);
                }
            }
        }
    }
}
