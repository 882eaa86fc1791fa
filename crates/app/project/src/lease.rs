//! The lease in a project's document, which keeps two applies apart.

use super::survey::typed;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_operations::{LEASE_MS, Project as Stored, ProjectUpdate};
use reqwest::Method;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const RELEASE_TIMEOUT: Duration = Duration::from_millis(LEASE_MS);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn projects(client: &Client) -> Result<Vec<Stored>, Error> {
    typed(client.get_retriable("/v1/projects").await?)
}

/// Returns the document of a project, which is empty before its first apply.
pub fn document(projects: &[Stored], name: &str) -> Stored {
    let found = projects.iter().find(|one| one.name == name);
    found.cloned().unwrap_or_else(|| Stored {
        name: name.to_owned(),
        ..Stored::default()
    })
}

/// Returns all projects when nobody holds the lease of `name`. A killed apply does not renew its
/// lease, so this waits for its end, and fails if it is renewed.
pub async fn projects_when_free(client: &Client, name: &str) -> Result<Vec<Stored>, Error> {
    let mut first = None;
    loop {
        let all = projects(client).await?;
        let stored = document(&all, name);
        let Some(holder) = stored.holder else {
            return Ok(all);
        };
        let generation = *first.get_or_insert_with(|| {
            let seconds = stored.lease_ms.div_ceil(1000);
            eprintln!(
                "waiting for the apply of {holder}; if it was killed, its lease ends in {seconds} s"
            );
            stored.generation
        });
        if generation != stored.generation {
            return Err(Error::Node(format!(
                "the project {name:?} is being applied by {holder}, so nothing was changed: try again when that has ended"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub struct Lease<'a> {
    client: &'a Client,
    name: &'a str,
    /// The last update that the node has accepted, with its new generation, and its start.
    held: Mutex<(ProjectUpdate, Instant)>,
}

impl<'a> Lease<'a> {
    /// Records the members and takes the lease, unless the document has changed since
    /// `update.generation`.
    pub async fn take(
        client: &'a Client,
        name: &'a str,
        mut update: ProjectUpdate,
    ) -> Result<Self, Error> {
        let user = std::env::var("USER").unwrap_or_else(|_| "a user".to_owned());
        let host = std::fs::read_to_string("/etc/hostname").unwrap_or_default();
        // Containers can have the same host name and process id.
        let process = std::process::id();
        let run = RandomState::new().hash_one(process) >> 32;
        update.holder = Some(format!(
            "{user}@{} (process {process}, run {run:x})",
            host.trim()
        ));
        let start = Instant::now();
        update.generation = put(client, name, &update).await?;
        update.adopt = false;
        Ok(Self {
            client,
            name,
            held: Mutex::new((update, start)),
        })
    }

    /// Renews the lease until that fails.
    pub async fn keep(&self) -> Error {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(error) = self.confirm().await {
                return error;
            }
        }
    }

    /// Renews the lease if that is due. After success, it lasts long enough for a request.
    pub async fn confirm(&self) -> Result<(), Error> {
        let mut held = self.held.lock().await;
        while held.1.elapsed() >= RENEWAL_INTERVAL {
            let start = Instant::now();
            let holder = held.0.holder.clone();
            match self.write(&mut held.0, holder).await {
                Ok(()) => held.1 = start,
                Err(Error::Unavailable(_))
                    if held.1.elapsed() < Duration::from_millis(LEASE_MS) =>
                {
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ends the lease, and removes the members that were deleted.
    pub async fn release(self, deleted: &BTreeSet<String>) -> Result<(), Error> {
        let mut held = self.held.lock().await;
        held.0.members.retain(|member| !deleted.contains(member));
        let written = timeout(RELEASE_TIMEOUT, self.write(&mut held.0, None)).await;
        written.unwrap_or_else(|_| {
            Err(Error::Node(
                "the node did not answer the release of the lease, which ends by itself".to_owned(),
            ))
        })
    }

    /// Reads the generation first, because the answer to an earlier renewal can be lost.
    async fn write(&self, held: &mut ProjectUpdate, holder: Option<String>) -> Result<(), Error> {
        let stored = document(&projects(self.client).await?, self.name);
        if stored.holder != held.holder && stored.generation != held.generation {
            return Err(Error::Node(format!(
                "the lease of the project {:?} has expired, and another apply has taken it",
                self.name
            )));
        }
        let update = ProjectUpdate {
            generation: stored.generation,
            holder,
            ..held.clone()
        };
        held.generation = put(self.client, self.name, &update).await?;
        Ok(())
    }
}

/// Returns the new generation.
async fn put(client: &Client, name: &str, update: &ProjectUpdate) -> Result<u32, Error> {
    let request = client.request(Method::PUT, &format!("/v1/projects/{name}"));
    let answer =
        millstream_command::http::json(client.send_retriable(request.json(update)).await?).await?;
    Ok(typed::<Stored>(answer)?.generation)
}
