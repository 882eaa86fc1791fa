//! Runs the balancer while this node is the controller.

use crate::Settings;
use millstream_metadata::balancer::{Goal, Schedule, start_moves};
use millstream_metadata::{Image, removal};
use millstream_quorum::{BalancerState, Error as QuorumError};
use millstream_router::Router;
use millstream_runtime::Deadline;
use std::time::Duration;

/// Pause before each round.
const INTERVAL: Duration = Duration::from_millis(250);

/// Starts the task that plans and starts moves of replicas.
pub fn start_balancing(router: &Router, settings: &Settings) {
    let goal = if settings.cluster.balances_leaders {
        Goal::Leaders
    } else {
        Goal::Replicas
    };
    router
        .runtime
        .tasks
        .spawn_until_stopped("balancer", run(router.clone(), goal));
}

async fn run(router: Router, goal: Goal) {
    let quorum = &router.quorum;
    let mut images = quorum.watch();
    let mut changes = quorum.changes();
    let mut schedule = Schedule::default();
    // A single node needs no timer.
    while images
        .wait_for(|image| image.has_several_brokers())
        .await
        .is_ok()
    {
        router.runtime.clock.sleep(INTERVAL).await;
        let mut next_round = None;
        if quorum.controller() != Some(quorum.node_id()) || !quorum.reaches_majority() {
            schedule = Schedule::default();
        } else if let Err(error) = round(&router, &mut schedule, goal).await {
            tracing::debug!(%error, "the balancer's decision was not made; it plans again");
            next_round = Some(Duration::ZERO);
        } else {
            next_round = schedule.next_round(&quorum.image());
        }
        if !quorum.image().has_several_brokers() {
            schedule = Schedule::default();
        }
        quorum.set_balancer_state(BalancerState {
            activity: schedule.activity().to_owned(),
            lost_nodes: schedule.lost_nodes(&quorum.image()),
        });
        let deadline = next_round.map_or(Deadline::NONE, Deadline::at_elapsed);
        changes.wait(deadline).await;
    }
}

async fn round(router: &Router, schedule: &mut Schedule, goal: Goal) -> Result<(), QuorumError> {
    let quorum = &router.quorum;
    let clock = &router.runtime.clock;
    let image = quorum.image();
    if let Some(request) = schedule.observe(&image, clock.elapsed(), goal) {
        let reports = router.disk_reports().await;
        let plan = async move { request.compute(&image, &reports) };
        match router.runtime.compute.run(plan).await {
            Ok(plan) => schedule.accept(plan, clock.elapsed()),
            Err(error) => tracing::warn!(%error, "the balancer could not compute a plan"),
        }
    }
    let moves = schedule.next_moves(&quorum.image());
    if !moves.is_empty() {
        quorum
            .decide(|image| Ok(start_moves(image, &moves)))
            .await?;
        tracing::info!(partitions = moves.len(), "the balancer has started moves");
    }
    let state = quorum.state();
    let finish = |image: &Image| removal::finish(image, &state.voters);
    if !state.is_changing && !finish(&quorum.image()).records.is_empty() {
        quorum.decide(|image| Ok(finish(image))).await?;
    }
    Ok(())
}
