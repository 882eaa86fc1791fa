//! Keeps the node's initial users equal to `sasl.users.file`, and announces their names in the
//! metadata. The other nodes then know of a user that their own files do not have yet.

use crate::settings::parse_users_file;
use crate::{Error, Secrets, Settings};
use millstream_metadata::access::SetInitialUsers;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_sasl::InitialUsers;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The initial users of a running node. Clones share them.
#[derive(Clone)]
pub struct NodeUsers {
    pub current: InitialUsers,
    problem: Arc<Mutex<Option<String>>>,
    runtime: Runtime,
    quorum: Quorum,
}

impl NodeUsers {
    pub fn start(runtime: &Runtime, quorum: &Quorum, settings: &Settings) -> Result<Self, Error> {
        let secret = millstream_access::random_bytes().map_err(|error| Error::Part {
            what: "authentication",
            reason: error.message,
        })?;
        let users = Self {
            current: InitialUsers::new(secret),
            problem: Arc::default(),
            runtime: runtime.clone(),
            quorum: quorum.clone(),
        };
        users.current.replace(&settings.users.all());
        let interval = settings.tls_reload_interval;
        let following = users.clone().follow(settings.users.clone(), interval);
        runtime.tasks.spawn_until_stopped("users", following);
        Ok(users)
    }

    /// Returns why the file is not in force.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    async fn follow(self, mut users: Secrets, interval: Duration) {
        let file = users.file.clone();
        loop {
            if let Some(path) = &file
                && users.update(self.read(path).await)
            {
                self.replace(users.all()).await;
            }
            if self.announce(self.current.names()).await && file.is_none() {
                return;
            }
            self.runtime.clock.sleep(interval).await;
        }
    }

    /// Returns the users of the file, or notes the problem.
    async fn read(&self, path: &Path) -> Option<Vec<(String, String)>> {
        let content = self.runtime.disk.read(path).await;
        let found = parse_users_file(content.map(Vec::from));
        let problem = found.as_ref().err().map(|expected| {
            format!(
                "keeps its previous users, because it can't use {}: expected {expected}",
                path.display()
            )
        });
        let before = std::mem::replace(&mut *self.problem.lock(), problem.clone());
        if let Some(problem) = problem.filter(|problem| Some(problem) != before.as_ref()) {
            tracing::error!("the node {problem}");
        }
        found.ok()
    }

    async fn replace(&self, users: Vec<(String, String)>) {
        // A new name is stored before its user can deploy. A removed name stays until the user is
        // gone here, because that change of the metadata makes the nodes check the authors.
        let mut names = self.current.names();
        names.extend(users.iter().map(|(name, _)| name.clone()));
        self.announce(names).await;
        let current = self.current.clone();
        let replacing = async move { current.replace(&users) };
        if self.runtime.compute.run(replacing).await.is_ok() {
            tracing::info!("the users were reloaded");
        }
        // Idle sessions and running queries check their logins at each change of the metadata.
        self.store(self.current.names()).await;
    }

    /// Returns whether the metadata has these names for this node.
    async fn announce(&self, users: BTreeSet<String>) -> bool {
        let broker = self.quorum.node_id();
        let is_stored = self
            .quorum
            .image()
            .access()
            .lists_initial_users(broker, &users);
        is_stored || self.store(users).await
    }

    async fn store(&self, users: BTreeSet<String>) -> bool {
        let broker = self.quorum.node_id();
        let request = SetInitialUsers { broker, users };
        self.quorum.ask(request).await.is_ok()
    }
}
