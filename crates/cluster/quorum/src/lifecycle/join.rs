//! Joining: a new node contacts its cluster to get a node id.

use crate::rpc::forward::{Forwarded, Reply};
use crate::rpc::wire;
use crate::{Error, Peers};
use millstream_metadata::{Answer, Command, Error as Refusal, Join, Joined};
use millstream_peer::{Api, Error as CallError};
use millstream_runtime::Clock;
use std::time::Duration;

/// Maximum duration of one request to join.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after all addresses were tried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval of the log lines about the nodes that a joining node waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Time for the controller to fence the previous node at this address, which may have lost its disk
/// a moment ago.
const FENCING_WAIT: Duration = Duration::from_secs(30);

/// Asks a running cluster for a node id. Tries the addresses of its members in turn until one
/// answers, and logs which members it is waiting for. The same request always gets the same id, so
/// it can be repeated after a crash.
///
/// Returns `None` if this node has to form the cluster: it has the first address, and all others,
/// if any, have answered that they belong to no cluster either. All nodes can thus be started with
/// the same address list.
///
/// # Errors
/// [`Error::NotJoined`] if all other nodes refuse the connection, for example because of a wrong
/// token, or if several addresses all belong to this node; [`Error::Refused`] if the controller refuses the
/// request.
pub async fn join(
    clock: &dyn Clock,
    peers: &dyn Peers,
    addresses: &[String],
    request: Join,
) -> Result<Option<Joined>, Error> {
    let forwarded = Forwarded {
        request: request.into_request(),
        relayed: false,
        member: None,
    };
    let body = wire::to_json(&forwarded).map_err(|error| Error::NotJoined {
        reason: error.to_string(),
    })?;
    let mut reported = None;
    let mut address_in_use_since = None;
    loop {
        let mut waits_for = Vec::new();
        let mut is_first = false;
        let mut joining = 0;
        let mut refusals = Vec::new();
        for address in addresses {
            let reason = match peers
                .call(address, Api::Forward, body.clone(), TIMEOUT)
                .await
            {
                Ok(answer) => match wire::from_json(&answer) {
                    Ok(Reply::Decided {
                        answer: Answer::Join(joined),
                        ..
                    }) => return Ok(Some(joined)),
                    Ok(Reply::Refused(refused @ Refusal::AddressInUse { broker, .. })) => {
                        let now = clock.elapsed();
                        if now - *address_in_use_since.get_or_insert(now) >= FENCING_WAIT {
                            return Err(refused.into());
                        }
                        format!(
                            "it has not fenced node {broker} yet, which had the address of this node"
                        )
                    }
                    Ok(Reply::Refused(refused)) => return Err(refused.into()),
                    Ok(Reply::Full(reason)) => reason,
                    Ok(_) => "it knows no controller; a majority of the cluster's voters must run"
                        .to_owned(),
                    Err(reason) => return Err(Error::NotJoined { reason }),
                },
                Err(error @ CallError::Refused { .. }) => {
                    refusals.push(error.to_string());
                    error.to_string()
                }
                Err(CallError::Itself { .. }) => {
                    is_first |= addresses.first() == Some(address);
                    continue;
                }
                Err(CallError::Joining { .. }) => {
                    joining += 1;
                    "it has not joined a cluster yet".to_owned()
                }
                Err(error) => error.to_string(),
            };
            waits_for.push(format!("{address} ({reason})"));
        }
        if is_first && addresses.len() == 1 {
            return Ok(None);
        }
        check_can_wait(addresses, waits_for.len(), refusals)?;
        if is_first && joining == waits_for.len() {
            return Ok(None);
        }
        report_waiting(&waits_for, clock.elapsed(), &mut reported);
        clock.sleep(RETRY_DELAY).await;
    }
}

/// Logs the awaited nodes, at most once per [`REPORT_INTERVAL`].
fn report_waiting(nodes: &[String], now: Duration, reported: &mut Option<Duration>) {
    if reported.is_none_or(|reported| now - reported >= REPORT_INTERVAL) {
        tracing::info!(
            nodes = nodes.join(", "),
            "waiting for a node of the cluster to join"
        );
        *reported = Some(now);
    }
}

/// Fails if every other node has refused the connection, or if there is none. `others` is the
/// number of other nodes.
fn check_can_wait(addresses: &[String], others: usize, refusals: Vec<String>) -> Result<(), Error> {
    if refusals.len() < others {
        return Ok(());
    }
    let only_itself = || {
        format!(
            "{} all lead to this node itself; name each node once",
            addresses.join(", ")
        )
    };
    Err(Error::NotJoined {
        reason: refusals.into_iter().next().unwrap_or_else(only_itself),
    })
}
