//! Background work of each node: compiles the components in use, and deletes the others.

use crate::{FunctionSpec, Ports, TopicComponents};
use millstream_runtime::Clock;
use millstream_task::{Deployment, DeploymentKind, DeploymentSpec, Host};
use millstream_wasm::ComponentHash;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pause before a component that could not be read is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Interval between searches for unused components.
const DELETION_INTERVAL: Duration = Duration::from_secs(600);

/// Pause after a change for each thousand deployments, so that a series of deploys does not read
/// all of them each time.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// Compiles each component as soon as a deployment names it, so that neither a failover nor a first
/// call waits for the compiler. Runs as long as the host.
pub async fn compile_ahead(ports: Ports, host: Host) {
    let mut deployments = host.watch();
    let mut done = BTreeSet::new();
    loop {
        deployments.mark_unchanged();
        let wanted = in_use(&host);
        done.retain(|hash| wanted.contains(hash));
        for hash in &wanted - &done {
            if compile(&ports, hash).await {
                done.insert(hash);
            }
        }
        tokio::select! {
            biased;
            changed = deployments.changed() => if changed.is_err() {
                return;
            },
            () = ports.engine.runtime().clock.sleep(RETRY_PAUSE), if done != wanted => {}
        }
        let thousands = u32::try_from(deployments.borrow().len() / 1000).unwrap_or(u32::MAX);
        let pause = CHANGE_PAUSE * thousands.max(1);
        ports.engine.runtime().clock.sleep(pause).await;
    }
}

/// Deletes the uploads that no kept generation names, while `is_responsible` holds. Never returns.
pub async fn delete_unused(
    store: &TopicComponents,
    host: &Host,
    clock: &dyn Clock,
    is_responsible: impl Fn() -> bool,
) {
    loop {
        clock.sleep(DELETION_INTERVAL).await;
        let needed = |hash| is_named(&host.watch().borrow(), hash);
        if is_responsible()
            && let Err(error) = store.retain(needed).await
        {
            tracing::warn!(%error, "unused components could not be deleted; the node tries again later");
        }
    }
}

fn in_use(host: &Host) -> BTreeSet<ComponentHash> {
    let uses = host.function_uses(|one| one.key.kind == DeploymentKind::Stream);
    let stored = host.watch();
    let deployments = stored.borrow();
    let functions = deployments.iter().filter_map(FunctionSpec::of);
    let current = functions.filter_map(|spec| spec.component.parse().ok());
    let pinned = uses
        .into_iter()
        .filter_map(|(_, function)| function.component?.parse().ok());
    current.chain(pinned).collect()
}

/// Returns whether another attempt is of no use. Users of the component report its errors.
async fn compile(ports: &Ports, hash: ComponentHash) -> bool {
    if ports.engine.cached(hash).await.is_some() {
        return true;
    }
    let error = ports.compiled(hash).await.err();
    error.is_none_or(|error| !error.kind().is_retriable())
}

/// Searches the text of the specs, which also finds the pinned hashes of earlier generations, and
/// of kinds that this build cannot run.
fn is_named(deployments: &[Deployment], hash: ComponentHash) -> bool {
    let hash = hash.to_string();
    deployments.iter().any(|one| {
        let kept = one.history.iter().map(|(_, spec)| spec);
        kept.chain([&one.spec])
            .any(|spec| spec.to_string().to_ascii_lowercase().contains(&hash))
    })
}
