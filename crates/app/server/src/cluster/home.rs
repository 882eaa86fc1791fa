//! Runs tasks on the home node only: starts them when this node becomes the home, and stops them
//! when it is not any more.

use crate::Error;
use crate::node::http::Routers;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Runtime, Tasks};
use millstream_task::Host;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Time for tasks to finish their batch after another node has taken over.
const HANDOVER_MAX: Duration = Duration::from_secs(1);

/// Tasks and HTTP API of this node. They are recreated when the node stops being the home node.
pub struct Workers {
    pub host: Host,
    pub routers: Routers,
    /// Everything that the workers have started.
    pub tasks: Tasks,
    /// Running SQL queries.
    pub queries: Tasks,
}

/// Creates workers, whose tasks do not run yet.
pub type CreateWorkers = Box<dyn Fn(&Runtime) -> Result<Workers, Error> + Send + Sync>;

/// The workers of this node. Their tasks run only while this node is the home node.
#[derive(Clone)]
pub struct HomeNode(Arc<Inner>);

struct Inner {
    quorum: Quorum,
    runtime: Runtime,
    create: CreateWorkers,
    current: Mutex<Current>,
}

struct Current {
    host: Host,
    tasks: Tasks,
    queries: Tasks,
    is_running: bool,
}

impl HomeNode {
    /// Creates the workers and starts their tasks if this node is the home. `served` gets their
    /// routers.
    pub fn start(
        quorum: &Quorum,
        runtime: &Runtime,
        create: CreateWorkers,
        served: &Routers,
    ) -> Result<Self, Error> {
        let Workers {
            host,
            routers,
            tasks,
            queries,
        } = create(runtime)?;
        let current = Mutex::new(Current {
            host,
            tasks,
            queries,
            is_running: false,
        });
        let home = Self(Arc::new(Inner {
            quorum: quorum.clone(),
            runtime: runtime.clone(),
            create,
            current,
        }));
        home.start_if_home();
        served.replace(&routers);
        let following = home.clone();
        let published = served.clone();
        runtime
            .tasks
            .spawn_until_stopped("tasks of the home node", async move {
                following.follow(&published).await
            });
        Ok(home)
    }

    pub fn cancel_queries(&self) {
        self.0.current.lock().queries.stop();
    }

    /// Stops all tasks. Returns whether they finished their batches in time.
    pub async fn stop(&self) -> bool {
        let host = self.0.current.lock().host.clone();
        host.stop().await
    }

    fn is_home(&self) -> bool {
        self.0.quorum.image().home() == self.0.quorum.node_id()
    }

    fn start_if_home(&self) {
        let mut current = self.0.current.lock();
        if self.is_home() && !current.is_running {
            current.host.start();
            current.is_running = true;
        }
    }

    async fn follow(&self, routers: &Routers) {
        let mut images = self.0.quorum.watch();
        loop {
            images.borrow_and_update();
            self.start_if_home();
            if !self.is_home() && self.0.current.lock().is_running {
                self.hand_over(routers).await;
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Stops the tasks and replaces them by new ones that do not run yet.
    async fn hand_over(&self, routers: &Routers) {
        tracing::info!(home = %self.0.quorum.image().home(), "another node runs the tasks now");
        let (host, tasks) = {
            let current = self.0.current.lock();
            (current.host.clone(), current.tasks.clone())
        };
        if tokio::time::timeout(HANDOVER_MAX, host.stop())
            .await
            .is_err()
        {
            tracing::info!("some tasks did not finish their batch; the other node repeats it");
        }
        tasks.stop();
        match (self.0.create)(&self.0.runtime) {
            Ok(workers) => {
                routers.replace(&workers.routers);
                let Workers {
                    host,
                    tasks,
                    queries,
                    ..
                } = workers;
                *self.0.current.lock() = Current {
                    host,
                    tasks,
                    queries,
                    is_running: false,
                };
            }
            Err(error) => {
                tracing::error!(%error, "this node can't run tasks again before it is restarted")
            }
        }
    }
}
