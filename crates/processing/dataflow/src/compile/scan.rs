//! Compiles table scans, and collects the sources of a program.

use super::{Compiled, Compiler, Properties, USE_A_QUERY};
use crate::Source;
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::late_versions::VersionUse;
use crate::operator::Operator;
use crate::operator::latest::Latest;
use crate::operator::scan::Scan;
use datafusion::common::Result;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::TableScan;
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{Layout, Part, Rows};
use millstream_sql_dialect::SharedRows;
use std::any::Any;
use std::sync::Arc;

/// Returns the table behind one of DataFusion's table providers, or `None` if it is no topic.
pub type FindTable = fn(&dyn Any) -> Option<Table>;

/// A topic as a query reads it.
pub struct Table {
    pub topic: String,
    pub layout: Arc<Layout>,
    /// Set if only the newest record of each key counts.
    pub is_latest: bool,
    pub identity: KeyIdentity,
    /// Names of the key columns of a view whose rows can change.
    pub view_key: Option<Vec<String>>,
    /// Names of the primary key of a source's table or of `CREATE TABLE`, which its writers can break.
    pub declared_key: Vec<String>,
}

impl Compiler<'_> {
    pub(super) fn scan(&mut self, scan: &TableScan) -> Result<Compiled> {
        let provider = source_as_provider(&scan.source).ok();
        let kind = provider.as_deref().map(|table| table as &dyn Any);
        if kind.is_some_and(<dyn Any>::is::<CteWorkTable>) {
            return Err(self.refuse("WITH RECURSIVE", USE_A_QUERY));
        }
        if kind.is_some_and(<dyn Any>::is::<SharedRows>) {
            return Err(self.refuse(
                "this correlated subquery over a limit, a window function or an aggregate of floats",
                "make its outer query a materialized view of its own",
            ));
        }
        let table = kind.and_then(self.find_table);
        let Some(table) = table.filter(|table| table.layout.rows == Rows::Valid) else {
            return Err(self.refuse(
                &format!("reading {}", scan.table_name),
                "read topics, latest(topic) or other views",
            ));
        };
        let is_latest = table.is_latest;
        let source = self.source(&table);
        let layout = &table.layout;
        let schema = scan.projected_schema.as_arrow();
        let columns = schema
            .fields()
            .iter()
            .map(|field| layout.schema.index_of(field.name()));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let mut latest = None;
        if let Some(index) = layout
            .parts
            .iter()
            .position(|part| is_latest && *part == Part::Key)
        {
            let key = layout.schema.field(index);
            let keys = Codec::new([key.data_type().clone()])?;
            let rows = Codec::of(schema)?;
            latest = Some(Latest {
                table: self.new_table(),
                key_column: key.name().clone(),
                identity: table.identity,
                keys,
                rows,
                expiry: Expiry::default(),
            });
            self.sources[source].projection.push(index);
        }
        self.sources[source].projection.extend(&columns);
        let of_view = table.view_key.and_then(|names| positions(&names, scan));
        let mut keys: Vec<Vec<usize>> = of_view
            .or_else(|| unique_key(layout, &columns, is_latest))
            .into_iter()
            .collect();
        if self.trusts_table_keys && is_latest && !table.declared_key.is_empty() {
            keys.extend(positions(&table.declared_key, scan));
        }
        let grows_with_records = !is_latest;
        let properties = Properties {
            is_append_only: grows_with_records,
            grows_with_records,
            reads_records: grows_with_records,
            mixes_records: false,
            keys,
            times: self.input_times(source, &scan.projected_schema)?,
        };
        Ok((Operator::Scan(Scan { source, latest }), properties))
    }

    fn source(&mut self, table: &Table) -> usize {
        let is_latest = table.is_latest;
        let topic = table.topic.clone();
        let layout = table.layout.clone();
        let is_same = |source: &Source| {
            source.topic == topic
                && source.is_latest == is_latest
                && source.layout.schema == layout.schema
        };
        self.sources.iter().position(is_same).unwrap_or_else(|| {
            self.sources.push(Source {
                topic,
                layout,
                projection: Vec::new(),
                is_latest,
                follows_writer: false,
                event_time: None,
                deadline: Expiry::default(),
                versions: VersionUse::default(),
            });
            self.sources.len() - 1
        })
    }
}

/// Returns the positions of some columns, if the scan reads them all.
fn positions(names: &[String], scan: &TableScan) -> Option<Vec<usize>> {
    let position = |name: &String| scan.projected_schema.as_arrow().index_of(name).ok();
    names.iter().map(position).collect()
}

/// Returns the positions in `columns` that identify a row, if the scan reads them.
fn unique_key(layout: &Layout, columns: &[usize], is_latest: bool) -> Option<Vec<usize>> {
    let parts: &[Part] = if is_latest {
        &[Part::Key]
    } else {
        &[Part::Partition, Part::Offset]
    };
    parts
        .iter()
        .map(|part| {
            columns
                .iter()
                .position(|column| layout.parts[*column] == *part)
        })
        .collect()
}
