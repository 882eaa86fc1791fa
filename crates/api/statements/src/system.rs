//! Tables of the schema `system`, with the same data as the HTTP API.

use crate::adapters::cluster::QuorumCluster;
use crate::adapters::groups::CoordinatorGroups;
use crate::adapters::schemas::QuorumSchemas;
use crate::adapters::topics::LogTopics;
use crate::kinds::sql::queries::Queries;
use crate::kinds::sql::saved_views::QuorumViews;
use crate::kinds::sql::segments;
use crate::kinds::tier::Cold;
use async_trait::async_trait;
use millstream_connect::ConnectorTypes;
use millstream_operations::{BrokerRow, Cluster, Groups};
use millstream_schema::{SchemaLookup, value_subject};
use millstream_sql::system_rows::{
    ConnectorRow, FunctionRow, GroupRow, NodeRow, PartitionRow, ReplicaRow, RuleRow, SegmentRow, StreamRow, TopicRow,
};
use millstream_sql::{SystemTable, SystemTables};
use millstream_task::{Counts, DeploymentKind, DeploymentStatus, Error, Host};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Sources of the system tables.
pub struct System {
    pub cluster: Arc<QuorumCluster>,
    pub groups: Arc<CoordinatorGroups>,
    /// Source of the deployments.
    pub host: Host,
    /// Source of the local segments.
    pub log: LogTopics,
    /// Source of the remote segments.
    pub cold: Cold,
    pub connectors: Arc<ConnectorTypes>,
    pub queries: Arc<Queries>,
}

type Row = Map<String, Value>;

#[async_trait]
impl SystemTables for System {
    async fn rows(&self, table: SystemTable) -> Result<Vec<Row>, Error> {
        match table {
            SystemTable::Topics => Ok(self.topics()),
            SystemTable::Partitions => self.partitions().await,
            SystemTable::Replicas => Ok(self.replicas()),
            SystemTable::Nodes => Ok(self.cluster.brokers().into_iter().map(node_row).collect()),
            SystemTable::Segments => self.segments().await,
            SystemTable::Groups => self.groups().await,
            SystemTable::Functions => Ok(self.deployments(DeploymentKind::Function)),
            SystemTable::Connectors => Ok(self.deployments(DeploymentKind::Connector)),
            SystemTable::Streams => Ok(self.deployments(DeploymentKind::Stream)),
            SystemTable::MaterializedViews => {
                let row = |one| super::materialized_views::system_row(&self.host, &one).map(Row::from);
                Ok(self.host.deployments().into_iter().filter_map(row).collect())
            }
            SystemTable::Views => Ok(QuorumViews(self.log.quorum.clone()).rows().map(Row::from).collect()),
            SystemTable::Queries => Ok(self.queries.rows().into_iter().map(Row::from).collect()),
            SystemTable::Rules => Ok(self.deployments(DeploymentKind::Rule)),
        }
    }
}

impl System {
    fn topics(&self) -> Vec<Row> {
        let schemas = QuorumSchemas(self.log.quorum.clone());
        let image = self.log.quorum.image();
        let one = |topic: millstream_operations::TopicRow| {
            let configs = image.topic_named(&topic.name).map(|known| json!(known.overrides).to_string());
            Row::from(TopicRow {
                name: topic.name.clone(),
                id: topic.id,
                partitions: topic.partitions,
                internal: topic.internal,
                schema_id: schemas.latest(&value_subject(&topic.name)).map(|schema| schema.id),
                records: topic.records,
                bytes: topic.bytes,
                configs,
            })
        };
        self.cluster.topics().into_iter().map(one).collect()
    }

    async fn partitions(&self) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for topic in self.cluster.topics() {
            let image = self.log.quorum.image();
            let Some(known) = image.topic_named(&topic.name) else { continue };
            for (detail, state) in
                self.cluster.topic(&topic.name).await?.partition_details.into_iter().zip(&known.partitions)
            {
                let partition = TopicPartition::new(known.id, PartitionIndex(detail.partition));
                let remote_bytes = self.cold.manifest(partition).map_or(0, |manifest| manifest.bytes());
                let ids =
                    |brokers: &[millstream_types::BrokerId]| brokers.iter().map(|broker| broker.0).collect::<Vec<_>>();
                rows.push(Row::from(PartitionRow {
                    topic: topic.name.clone(),
                    partition: detail.partition,
                    leader: detail.leader,
                    leader_epoch: detail.leader_epoch,
                    replicas: ids(&state.replicas),
                    isr: ids(&state.isr),
                    elr: ids(&state.elr),
                    log_start: detail.log_start,
                    high_watermark: detail.high_watermark,
                    local_bytes: detail.bytes,
                    remote_bytes,
                }));
            }
        }
        Ok(rows)
    }

    fn replicas(&self) -> Vec<Row> {
        let image = self.log.quorum.image();
        let mut rows = Vec::new();
        for topic in image.topics() {
            for (index, partition) in topic.partitions() {
                let handle = self.log.partitions.get(TopicPartition::new(topic.id, index));
                let followers = handle.map(|handle| handle.followers()).unwrap_or_default();
                rows.extend(partition.replicas.iter().map(|node| {
                    let follower = followers.iter().find(|one| one.broker == *node && one.log_end != Offset::NONE);
                    Row::from(ReplicaRow {
                        topic: topic.name.to_string(),
                        partition: index.0,
                        node: node.0,
                        is_leader: partition.leader == *node,
                        in_sync: partition.isr.contains(node),
                        alive: image.is_alive(*node),
                        lag_records: follower.map(|follower| follower.lag_records),
                        lag_bytes: follower.map(|follower| follower.lag_bytes),
                        lag_seconds: follower.and_then(|follower| follower.lag).map(|lag| lag.as_secs_f64()),
                    })
                }));
            }
        }
        rows
    }

    async fn segments(&self) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for handle in self.log.partitions.all() {
            let local = handle.log().local_segments().await;
            let local = local.map_err(|error| Error::new(error.kind(), error.to_string()))?;
            let manifest = self.cold.manifest(handle.id());
            let cold = manifest.as_ref().map_or(&[][..], |manifest| &manifest.segments);
            rows.extend(segments::merge(&local, cold).into_iter().map(|segment| {
                Row::from(SegmentRow {
                    topic: handle.topic().to_owned(),
                    partition: handle.id().partition.0,
                    base_offset: segment.base.0,
                    next_offset: segment.next.0,
                    bytes: segment.bytes,
                    state: segment.state.text().to_owned(),
                    max_timestamp: segment.max_timestamp,
                    object: segment.cold.and_then(|cold| self.cold.log_object(handle.id(), cold)),
                })
            }));
        }
        Ok(rows)
    }

    async fn groups(&self) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for group in self.groups.list().await? {
            for offset in self.groups.describe(&group.group).await?.offsets {
                rows.push(Row::from(GroupRow {
                    name: group.group.clone(),
                    state: group.state.clone(),
                    protocol: group.protocol_type.clone(),
                    members: group.members,
                    topic: offset.topic,
                    partition: offset.partition,
                    committed: offset.offset,
                    end_offset: offset.high_watermark,
                    lag: offset.lag,
                }));
            }
        }
        Ok(rows)
    }

    fn deployments(&self, kind: DeploymentKind) -> Vec<Row> {
        let statuses = self.host.status().into_iter().filter(|status| status.key.kind == kind);
        statuses.map(|status| self.deployment(status)).collect()
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row type per kind")]
    fn deployment(&self, status: DeploymentStatus) -> Row {
        let spec = self
            .host
            .deployment(&status.key)
            .map_or(Value::Null, |stored| self.host.masked_spec(stored.key.kind, &stored.spec));
        let text = |pointer| spec.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        let DeploymentStatus { generation, state, inputs, outputs, .. } = status;
        let Counts { records_in, records_out, records_failed: failures, .. } = status.counts;
        let (name, tasks, lag) = (status.key.name, status.tasks.len(), status.lag.map(|lag| lag.amount));
        let last_error = status.last_error.map(|error| error.message);
        match status.key.kind {
            DeploymentKind::Function => FunctionRow {
                name,
                generation,
                state,
                inputs,
                outputs,
                tasks,
                records_in,
                records_out,
                failures,
                lag,
                last_error,
            }
            .into(),
            DeploymentKind::Stream => {
                let sql = text("/sql");
                StreamRow {
                    name,
                    generation,
                    state,
                    sql,
                    inputs,
                    outputs,
                    records_in,
                    records_out,
                    failures,
                    lag,
                    last_error,
                }
                .into()
            }
            DeploymentKind::Connector => {
                let r#type = text("/type");
                let direction = r#type.as_ref().and_then(|name| self.connectors.direction(name));
                let direction = direction.map(|direction| direction.as_str().to_owned());
                ConnectorRow {
                    name,
                    r#type,
                    direction,
                    state,
                    tasks,
                    records_in,
                    records_out,
                    failures,
                    lag,
                    last_error,
                }
                .into()
            }
            DeploymentKind::Rule => {
                let (bus, pattern) = (text("/input/bus"), spec.get("pattern").map(Value::to_string));
                let targets = spec.get("target").map(Value::to_string).into_iter().collect();
                RuleRow { name, bus, state, pattern, targets, matched: records_out, failures, lag, last_error }.into()
            }
        }
    }
}

fn node_row(broker: BrokerRow) -> Row {
    let BrokerRow {
        node, address, home, controller, voter, fenced, partitions, replicas, out_of_sync, at_risk, ..
    } = broker;
    NodeRow { node, address, home, controller, voter, fenced, partitions, replicas, out_of_sync, at_risk }.into()
}
