//! The connector's replication slot and publication, and its position in the WAL.

use super::catalog::Relation;
use super::sql::{Sql, get};
use super::wire::Wire;
use crate::connection::{CONNECT_LIMIT, Server};
use millstream_connect::{OperatorError, SourceHandle, SourceProgress};
use millstream_connector_database::source::Status;
use millstream_types::{ClusterId, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Maximum length of a name in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;
/// Length of the result of [`suffix`].
const SUFFIX_BYTES: usize = 9;
/// Time that the process of a slot gets to end, in milliseconds.
const TERMINATE_MS: i64 = 5000;
/// Interval at which the status names the transactions that a new slot waits for.
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

/// A position in the WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Lsn(pub u64);

impl Lsn {
    pub fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        Some(Self(half(high)? << 32 | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

impl From<Lsn> for String {
    fn from(lsn: Lsn) -> Self {
        lsn.to_string()
    }
}

impl TryFrom<String> for Lsn {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("expected an LSN such as 0/16B3748")
    }
}

/// A position with the WAL that it belongs to. The field names are stored: never rename.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub lsn: Lsn,
    /// The cluster's system identifier. It is stored like an LSN, because JavaScript rounds 64 bits.
    system: Lsn,
    timeline: u32,
    /// OID of the publication. The WAL from before its creation cannot be decoded.
    publication: u32,
}

/// The slot and the publication of a connector.
pub(super) struct Slot {
    pub server: Server,
    pub name: String,
    pub publication: String,
    connector: String,
}

/// Returns the name of a connector's slot. It has the cluster in it, so that no other cluster drops
/// or advances the slot.
pub(super) fn name(connector: &str, cluster: ClusterId) -> String {
    publication_name(connector) + &suffix(&cluster.to_string())
}

/// Returns the name of a connector's publication, which needs no quotes. An administrator can know
/// it without the cluster.
pub(super) fn publication_name(connector: &str) -> String {
    let is_legal = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '_');
    let exact = format!("millstream_{connector}");
    if exact.len() <= NAME_BYTES_MAX - SUFFIX_BYTES && exact.chars().all(is_legal) {
        return exact;
    }
    let similar = exact
        .to_ascii_lowercase()
        .replace(|letter| !is_legal(letter), "_");
    let hash = suffix(connector);
    format!("{similar:.*}{hash}", NAME_BYTES_MAX - 2 * SUFFIX_BYTES)
}

fn suffix(text: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    let digits = hash.as_ref()[..4].iter().map(|byte| format!("{byte:02x}"));
    format!("_{}", String::from_iter(digits))
}

/// Returns the statement that creates a publication for tables, each as [`Relation::source`].
pub(super) fn create_publication(name: &str, tables: &[String], version: u32) -> String {
    let tables = match tables {
        [] => String::new(),
        tables => format!(" FOR TABLE {}", tables.join(", ")),
    };
    let generated = match version {
        ..180_000 => "",
        _ => ", publish_generated_columns = stored",
    };
    format!(
        "CREATE PUBLICATION {name}{tables} WITH (publish_via_partition_root = true{generated});"
    )
}

impl Slot {
    pub fn new(server: &Server, connector: &str, cluster: ClusterId) -> Self {
        Self {
            server: server.clone(),
            name: name(connector, cluster),
            publication: publication_name(connector),
            connector: connector.to_owned(),
        }
    }

    /// Returns the slot of another cluster's connector that uses the same publication.
    pub async fn rival(&self, sql: &Sql) -> Result<Option<String>, OperatorError> {
        const RIVALS: &str = "
            SELECT slot_name::text FROM pg_replication_slots
            WHERE slot_name::text ~ ('^' || $2::text || '_[0-9a-f]{8}$') AND slot_name <> $1::text
                AND database = current_database()";
        let rows = sql
            .query(
                "list the replication slots",
                RIVALS,
                &[&self.name, &self.publication],
            )
            .await?;
        rows.first().map(|row| get(row, 0)).transpose()
    }

    /// Creates the publication if it is missing, and then a new slot. Returns the slot's position.
    pub async fn create(
        &self,
        sql: &Sql,
        wire: &mut Wire,
        handle: &SourceHandle,
    ) -> Result<Position, OperatorError> {
        if self.publication(sql).await?.is_none() {
            let action = format!("create publication {}", self.publication);
            let create = create_publication(&self.publication, &[], sql.connection.version);
            sql.execute(&action, &create).await?;
        }
        // A slot without a position is from before a reset, or from a start without a commit.
        self.drop_slot(sql).await?;
        self.create_slot(sql, wire, handle).await?;
        let lsn = self.confirmed(sql).await?;
        let publication = self.publication(sql).await?.unwrap_or_default();
        Ok(Position {
            lsn,
            publication,
            ..self.identify(wire).await?
        })
    }

    /// Checks that the slot still continues at a position; the server would skip a gap in silence.
    /// Returns the position on the server's timeline.
    pub async fn resume(
        &self,
        sql: &Sql,
        wire: &mut Wire,
        stored: Position,
    ) -> Result<Position, OperatorError> {
        let end = self.identify(wire).await?;
        let lsn = stored.lsn;
        if end.system != stored.system {
            return Err(self.gap(&format!(
                "the server has the system identifier {}, but the connector has read from {}; if `url` is wrong, correct it",
                end.system.0, stored.system.0
            )));
        }
        if lsn > self.end_of_timeline(wire, end, stored.timeline).await? {
            return Err(self.gap(&format!(
                "the server's WAL does not reach the connector's position {lsn}, as after a restore or a failover that lost transactions"
            )));
        }
        self.rename_earlier(sql, stored).await?;
        let confirmed = self.confirmed(sql).await?;
        if confirmed > lsn {
            return Err(self.gap(&format!(
                "replication slot {} is at {confirmed}, ahead of the connector's position {lsn}, so the cluster was restored from a backup, or something else has read or recreated the slot",
                self.name
            )));
        }
        self.check_publication(sql, stored).await?;
        Ok(Position {
            timeline: end.timeline,
            ..stored
        })
    }

    /// Fails if the publication of a position is gone.
    pub async fn check_publication(
        &self,
        sql: &Sql,
        position: Position,
    ) -> Result<(), OperatorError> {
        if self.publication(sql).await? == Some(position.publication) {
            return Ok(());
        }
        Err(self.gap(&format!("publication {} was dropped", self.publication)))
    }

    /// Returns the size of the WAL that the slot retains, and warns if that is too much.
    pub async fn status(&self, sql: &Sql) -> Result<Status, OperatorError> {
        const STATUS: &str = "
            SELECT (pg_current_wal_lsn() - restart_lsn)::int8, wal_status,
                to_jsonb(s) ->> 'invalidation_reason'
            FROM (SELECT) one LEFT JOIN pg_replication_slots s ON slot_name = $1::text";
        let name = &self.name;
        let row = sql
            .row("read the replication slot", STATUS, &[name])
            .await?;
        let retained_bytes = get::<Option<i64>>(&row, 0)?.map(|bytes| bytes.max(0).unsigned_abs());
        let risk = match get(&row, 1)? {
            Some("lost") => {
                return Ok(Status {
                    warnings: vec![self.lost(get(&row, 2)?).message],
                    ..Status::default()
                });
            }
            Some("extended") => Some(
                "more than max_wal_size; the database's disk fills up unless the connector catches up, or the oldest open transaction ends",
            ),
            Some("unreserved") => Some(
                "more than max_slot_wal_keep_size; raise that limit now, or the slot is lost at the next checkpoint",
            ),
            _ => None,
        };
        let mebibytes = retained_bytes.unwrap_or_default() >> 20;
        let warning =
            |risk| format!("replication slot {name} retains {mebibytes} MiB of WAL, {risk}");
        Ok(Status {
            retained_bytes,
            retains_too_much: risk.is_some(),
            warnings: Vec::from_iter(risk.map(warning)),
        })
    }

    /// Adds a table to the publication (`ADD`) or removes it (`DROP`). This does not block writes.
    pub async fn alter(
        &self,
        sql: &Sql,
        verb: &str,
        table: &Relation,
    ) -> Result<(), OperatorError> {
        let statement = format!(
            "ALTER PUBLICATION {} {verb} TABLE {}",
            self.publication,
            table.source()
        );
        sql.execute(&format!("run {statement}"), &statement).await
    }

    /// Removes all other tables from the publication, as far as the user may. A column list or a
    /// row filter stays, because the table would come back without it.
    pub async fn keep_only(&self, sql: &Sql, selected: &[Relation]) -> Result<(), OperatorError> {
        const OTHERS: &str = "
            SELECT prrelid::regclass::text FROM pg_publication_rel r
            JOIN pg_publication p ON p.oid = prpubid JOIN pg_class c ON c.oid = prrelid
            WHERE pubname = $1::text AND prrelid <> ALL ($2)
                AND pg_has_role(pubowner, 'USAGE') AND pg_has_role(relowner, 'USAGE')
                AND coalesce(to_jsonb(r) ->> 'prattrs', to_jsonb(r) ->> 'prqual') IS NULL";
        let oids: Vec<u32> = selected.iter().map(|relation| relation.oid).collect();
        for row in sql
            .query("read the publication", OTHERS, &[&self.publication, &oids])
            .await?
        {
            let table: &str = get(&row, 0)?;
            let statement = format!(
                "ALTER PUBLICATION {} DROP TABLE ONLY {table}",
                self.publication
            );
            sql.execute(&format!("run {statement}"), &statement).await?;
        }
        Ok(())
    }

    /// Drops the slot, and the publication unless another user has provided it, or another cluster
    /// reads it.
    pub async fn remove(&self, sql: &Sql) -> Result<(), OperatorError> {
        const TERMINATE: &str = "
            SELECT pg_terminate_backend(active_pid, $2) FROM pg_replication_slots
            WHERE slot_name = $1::text AND database = current_database()";
        const OWN: &str = "SELECT FROM pg_publication WHERE pubname = $1::text AND pg_has_role(pubowner, 'USAGE')";
        let name = &self.publication;
        let action = format!("drop publication {name} and its replication slot");
        sql.query(&action, TERMINATE, &[&self.name, &TERMINATE_MS])
            .await?;
        self.drop_slot(sql).await?;
        let is_own = !sql.query(&action, OWN, &[name]).await?.is_empty();
        if is_own && self.rival(sql).await?.is_none() {
            sql.execute(&action, &format!("DROP PUBLICATION {name}"))
                .await?;
        }
        Ok(())
    }

    /// Creates the slot without a time limit, because the server waits for several rounds of open
    /// transactions, and each new try would start with the first.
    async fn create_slot(
        &self,
        sql: &Sql,
        wire: &mut Wire,
        handle: &SourceHandle,
    ) -> Result<(), OperatorError> {
        let name = &self.name;
        let action = format!("create replication slot {name}");
        // The server then stops waiting when the connector stops. Not every platform has this check.
        let check = "SET client_connection_check_interval = '1s'";
        drop(sql.execute(&action, check).await);
        let failover = match sql.connection.version {
            ..170_000 => "",
            _ => ", failover => true",
        };
        let create = format!(
            "SET LOCAL lock_timeout = 0; SET LOCAL statement_timeout = 0; SELECT pg_create_logical_replication_slot('{name}', 'pgoutput'{failover})"
        );
        let blockers = format!(
            "SELECT 'process ' || unnest(pg_blocking_pids(active_pid)) FROM pg_replication_slots WHERE slot_name = '{name}'"
        );
        let mut created = std::pin::pin!(sql.connection.batch_execute(&create));
        loop {
            tokio::select! {
                biased;
                result = &mut created => {
                    handle.report(SourceProgress::default());
                    return result.map_err(|error| self.server.error(&action, &error));
                }
                () = self.server.runtime.clock.sleep(WAIT_INTERVAL) => {}
            }
            let warning = |process: String| {
                format!(
                    "the new replication slot {name} waits for the open transaction of {process}, and then for later ones; see pg_stat_activity and pg_prepared_xacts"
                )
            };
            let processes = self.command(wire, &blockers).await?;
            handle.report(SourceProgress {
                warnings: processes.into_iter().map(warning).collect(),
                ..SourceProgress::default()
            });
        }
    }

    /// Before 0.1.0, a slot had the name of its publication. One statement copies and drops it, so
    /// that a kill of the node leaves no slot that retains WAL for ever.
    async fn rename_earlier(&self, sql: &Sql, stored: Position) -> Result<(), OperatorError> {
        const RENAME: &str = "
            SELECT pg_copy_logical_replication_slot(slot_name, $1::text::name)::text,
                pg_drop_replication_slot(slot_name)::text
            FROM pg_replication_slots
            WHERE slot_name = $2::text AND database = current_database() AND NOT active
                AND confirmed_flush_lsn <= $3::text::pg_lsn
                AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1::text)";
        let Self {
            name, publication, ..
        } = self;
        let action = format!("rename replication slot {publication} to {name}");
        let lsn = stored.lsn.to_string();
        sql.query(&action, RENAME, &[name, publication, &lsn])
            .await
            .map(drop)
    }

    async fn drop_slot(&self, sql: &Sql) -> Result<(), OperatorError> {
        const DROP: &str = "
            SELECT pg_drop_replication_slot(slot_name)::text FROM pg_replication_slots
            WHERE slot_name = $1::text AND database = current_database()";
        let action = format!("drop replication slot {}", self.name);
        sql.query(&action, DROP, &[&self.name]).await.map(drop)
    }

    async fn publication(&self, sql: &Sql) -> Result<Option<u32>, OperatorError> {
        const OID: &str = "SELECT oid FROM pg_publication WHERE pubname = $1::text";
        let rows = sql
            .query("read the publication", OID, &[&self.publication])
            .await?;
        rows.first().map(|row| get(row, 0)).transpose()
    }

    /// Returns the position before which the slot sends nothing.
    async fn confirmed(&self, sql: &Sql) -> Result<Lsn, OperatorError> {
        const SLOT: &str = "
            SELECT confirmed_flush_lsn::text, wal_status, to_jsonb(s) ->> 'invalidation_reason'
            FROM pg_replication_slots s WHERE slot_name = $1::text AND database = current_database()";
        let name = &self.name;
        let rows = sql
            .query("read the replication slot", SLOT, &[name])
            .await?;
        let Some(row) = rows.first() else {
            return Err(self.gap(&format!("replication slot {name} no longer exists")));
        };
        let lsn = get::<Option<&str>>(row, 0)?.and_then(Lsn::parse);
        let is_lost = get::<Option<&str>>(row, 1)? == Some("lost");
        let reason = get(row, 2)?;
        lsn.filter(|_| !is_lost).ok_or_else(|| self.lost(reason))
    }

    /// Explains the `invalidation_reason` of a lost slot, which PostgreSQL has from version 17.
    fn lost(&self, reason: Option<&str>) -> OperatorError {
        let cause = match reason {
            None | Some("wal_removed") => {
                "the server has removed WAL that it needs (see max_slot_wal_keep_size)".to_owned()
            }
            Some("idle_timeout") => {
                "nothing has read it for longer than idle_replication_slot_timeout".to_owned()
            }
            Some(other) => format!("the server has invalidated it for the reason {other}"),
        };
        let name = &self.name;
        self.gap(&format!("replication slot {name} is lost, because {cause}"))
    }

    /// Returns the end of the server's WAL, without a publication.
    async fn identify(&self, wire: &mut Wire) -> Result<Position, OperatorError> {
        let values = self.command(wire, "IDENTIFY_SYSTEM").await?;
        let parse = || {
            Some(Position {
                system: Lsn(values.first()?.parse().ok()?),
                timeline: values.get(1)?.parse().ok()?,
                lsn: Lsn::parse(values.get(2)?)?,
                publication: 0,
            })
        };
        let reason = || format!("unexpected answer {values:?}");
        parse().ok_or_else(|| {
            self.server
                .failure(ErrorKind::Corrupt, "identify the server", &reason())
        })
    }

    /// Returns the position up to which the server's WAL is that of a timeline.
    async fn end_of_timeline(
        &self,
        wire: &mut Wire,
        end: Position,
        timeline: u32,
    ) -> Result<Lsn, OperatorError> {
        if timeline >= end.timeline {
            return Ok(if timeline == end.timeline {
                end.lsn
            } else {
                Lsn(0)
            });
        }
        let values = self
            .command(wire, &format!("TIMELINE_HISTORY {}", end.timeline))
            .await?;
        let start = format!("{timeline}\t");
        let mut lines = values.iter().flat_map(|history| history.lines());
        let switch =
            lines.find_map(|line| Lsn::parse(line.strip_prefix(&start)?.split('\t').next()?));
        Ok(switch.unwrap_or_default())
    }

    async fn command(&self, wire: &mut Wire, command: &str) -> Result<Vec<String>, OperatorError> {
        let action = format!("run {command}");
        let values = self
            .server
            .limited(CONNECT_LIMIT, &action, wire.query(command))
            .await?;
        values.map_err(|failure| failure.explain(&self.server, &action))
    }

    fn gap(&self, reason: &str) -> OperatorError {
        let reason = format!(
            "{reason}. Changes may be missing: `millstream connector reset {} --to earliest` copies all tables again and removes the keys that are gone",
            self.connector
        );
        self.server.failure(ErrorKind::Invalid, "continue", &reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_connectors_have_different_slots() {
        let long = "x".repeat(80);
        let names = ["a_b", "a-b", "A_b", &long, &long[1..]].map(|one| name(one, ClusterId::ZERO));
        assert!(names[0].starts_with("millstream_a_b_"));
        assert!(names.iter().all(|name| name.len() <= NAME_BYTES_MAX));
        assert_eq!(std::collections::BTreeSet::from(names).len(), 5);
    }
}
