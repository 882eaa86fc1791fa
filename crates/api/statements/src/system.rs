//! Tables of the schema `system`, with the same data as the HTTP API.

use crate::Ports;
use crate::functions::QuorumFunctions;
use crate::queries::Queries;
use crate::saved_views::QuorumViews;
use async_trait::async_trait;
use millstream_connect::Spec;
use millstream_events::RuleSpec;
use millstream_operations::{BrokerRow, MoveStatus, Problem};
use millstream_schema::value_subject;
use millstream_sql::system_rows::{
    ConnectorRow, FunctionRow, GroupRow, MoveRow, NodeRow, ObjectRow, ProblemRow, RuleRow,
    StreamRow, TopicRow,
};
use millstream_sql::{StreamSpec, SystemTable, SystemTables};
use millstream_task::{Counts, DeploymentKind, DeploymentSpec, DeploymentStatus, Error};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Sources of the system tables.
pub(crate) struct System {
    pub(crate) ports: Ports,
    pub(crate) views: Arc<QuorumViews>,
    pub(crate) queries: Arc<Queries>,
}

type Row = Map<String, Value>;

#[async_trait]
impl SystemTables for System {
    async fn rows(&self, table: SystemTable) -> Result<Vec<Row>, Error> {
        match table {
            SystemTable::Problems => Ok(to_rows(
                self.ports
                    .problems
                    .list()
                    .await
                    .into_iter()
                    .map(problem_row),
            )),
            SystemTable::Objects => Ok(self.objects().await),
            SystemTable::Topics => Ok(self.topics().await),
            SystemTable::Partitions => Ok(to_rows(self.ports.log_tables.partitions().await?)),
            SystemTable::Replicas => Ok(to_rows(self.ports.log_tables.replicas().await)),
            SystemTable::Moves => Ok(to_rows(
                self.ports.cluster.moves().await.into_iter().map(move_row),
            )),
            SystemTable::Nodes => Ok(self
                .ports
                .cluster
                .brokers()
                .into_iter()
                .map(node_row)
                .collect()),
            SystemTable::Segments => Ok(to_rows(self.ports.log_tables.segments().await?)),
            SystemTable::Groups => self.groups().await,
            SystemTable::Functions => Ok(self.deployments(DeploymentKind::Function).await),
            SystemTable::Connectors => Ok(self.deployments(DeploymentKind::Connector).await),
            SystemTable::Streams => Ok(self.deployments(DeploymentKind::Stream).await),
            SystemTable::MaterializedViews => {
                let host = &self.ports.host;
                let row = |status: DeploymentStatus| {
                    crate::materialized_views::system_row(&host.deployment(&status.key)?, status)
                };
                Ok(to_rows(
                    host.counted_status().await.into_iter().filter_map(row),
                ))
            }
            SystemTable::Views => Ok(to_rows(self.views.rows())),
            SystemTable::SqlFunctions => {
                Ok(to_rows(QuorumFunctions(self.ports.quorum.clone()).rows()))
            }
            SystemTable::Queries => Ok(self.queries.cluster_rows().await),
            SystemTable::Rules => Ok(self.deployments(DeploymentKind::Rule).await),
        }
    }
}

impl System {
    async fn objects(&self) -> Vec<Row> {
        let measured = self.ports.problems.health().await;
        let graph = self.ports.objects.graph();
        to_rows(graph.objects().map(|one| {
            let footprint = &one.footprint;
            let health = measured.get(&one.id).cloned().unwrap_or_default();
            let problems = health.problems.iter().map(|problem| problem.kind.as_str());
            ObjectRow {
                kind: one.id.kind.to_owned(),
                name: one.id.name.clone(),
                author: one.author.as_ref().map(|author| author.user.clone()),
                project: graph.project_of(&one.id).map(str::to_owned),
                state: health.state,
                backlog: health.backlog,
                oldest_seconds: health.oldest_seconds,
                problems: problems.map(str::to_owned).collect(),
                inputs: footprint.inputs.clone(),
                outputs: footprint.all_outputs(),
                dead_letters: footprint.dead_letters.clone(),
                uses: footprint.uses.iter().map(ToString::to_string).collect(),
            }
        }))
    }

    async fn topics(&self) -> Vec<Row> {
        let image = self.ports.quorum.image();
        let one = |topic: millstream_operations::TopicRow| {
            let configs = image
                .topic_named(&topic.name)
                .map(|known| json!(known.overrides).to_string());
            Row::from(TopicRow {
                name: topic.name.clone(),
                id: topic.id,
                partitions: topic.partitions,
                internal: topic.internal,
                schema_id: self
                    .ports
                    .lookup
                    .latest(&value_subject(&topic.name))
                    .map(|schema| schema.id),
                records: topic.records,
                records_estimated: topic.records_estimated,
                bytes: topic.bytes,
                configs,
            })
        };
        self.ports
            .cluster
            .topics()
            .await
            .into_iter()
            .map(one)
            .collect()
    }

    async fn groups(&self) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for detail in self.ports.groups.describe_all().await? {
            let group = detail.row;
            for offset in detail.offsets {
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
                    lag_estimated: offset.lag_estimated,
                }));
            }
        }
        Ok(rows)
    }

    async fn deployments(&self, kind: DeploymentKind) -> Vec<Row> {
        let statuses = self
            .ports
            .host
            .counted_status()
            .await
            .into_iter()
            .filter(|status| status.key.kind == kind);
        statuses
            .filter_map(|status| self.deployment(status))
            .collect()
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row type per kind")]
    fn deployment(&self, status: DeploymentStatus) -> Option<Row> {
        let stored = self.ports.host.deployment(&status.key);
        let author = stored
            .as_ref()
            .and_then(|stored| Some(stored.author.as_ref()?.user.clone()));
        let DeploymentStatus {
            generation,
            state,
            inputs,
            outputs,
            lag_estimated,
            ..
        } = status;
        let Counts {
            records_in,
            records_out,
            records_failed: failures,
            ..
        } = status.counts;
        let name = status.key.name;
        let node = status.node.0;
        let tasks = status.tasks.len();
        let lag = status.lag.map(|lag| lag.amount);
        let last_error = status.last_error.map(|error| error.message);
        Some(match status.key.kind {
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
                lag_estimated,
                last_error,
                author,
                node,
            }
            .into(),
            DeploymentKind::Stream => {
                let sql = stored
                    .as_ref()
                    .and_then(StreamSpec::of)
                    .map(|spec| spec.sql);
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
                    lag_estimated,
                    last_error,
                    author,
                    node,
                }
                .into()
            }
            DeploymentKind::Connector => {
                let r#type = stored.as_ref().and_then(Spec::of).map(|spec| spec.kind);
                let direction = r#type
                    .as_ref()
                    .and_then(|name| self.ports.connector_types.direction(name));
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
                    lag_estimated,
                    last_error,
                    author,
                    node,
                }
                .into()
            }
            DeploymentKind::Rule => {
                let stored = stored?;
                let bus = RuleSpec::bus_of(&stored).map(str::to_owned);
                let pattern = RuleSpec::of(&stored).map(|rule| json!(rule.pattern).to_string());
                // The targets are shown as they were written, without defaults.
                let spec = self.ports.host.masked_spec(stored.key.kind, &stored.spec);
                let several = spec["targets"].as_array().into_iter().flatten();
                let targets = several
                    .chain(spec.get("target"))
                    .map(Value::to_string)
                    .collect();
                RuleRow {
                    name,
                    bus,
                    state,
                    pattern,
                    targets,
                    matched: records_out,
                    failures,
                    lag,
                    lag_estimated,
                    last_error,
                    author,
                    node,
                }
                .into()
            }
            _ => return None,
        })
    }
}

fn to_rows<T: Into<Row>>(rows: impl IntoIterator<Item = T>) -> Vec<Row> {
    rows.into_iter().map(Into::into).collect()
}

fn problem_row(problem: Problem) -> ProblemRow {
    ProblemRow {
        id: format!("{}: {}", problem.subject, problem.kind.as_str()),
        severity: problem.severity.as_str().to_owned(),
        kind: problem.kind.as_str().to_owned(),
        subject: problem.subject,
        message: problem.message,
        remedy: problem.remedy,
    }
}

fn node_row(broker: BrokerRow) -> Row {
    let BrokerRow {
        node,
        address,
        controller,
        voter,
        fenced,
        leaders,
        deployments,
        replicas,
        out_of_sync,
        at_risk,
        ..
    } = broker;
    NodeRow {
        node,
        address,
        controller,
        voter,
        fenced,
        leaders,
        deployments,
        replicas,
        out_of_sync,
        at_risk,
    }
    .into()
}

fn move_row(status: MoveStatus) -> MoveRow {
    MoveRow {
        topic: status.topic,
        partition: status.partition,
        adding: status.adding,
        removing: status.removing,
        manual: status.manual,
        percent: status.percent,
        bytes_left: status.bytes_left,
        seconds_left: status.seconds_left,
        state: status.state,
    }
}
