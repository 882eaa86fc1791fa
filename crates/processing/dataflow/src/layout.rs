//! The *layout* of a program: a text with all that its stored entries depend on.
//!
//! Each state table has a line with its operator and the version of that operator's entries, followed
//! by its keys and values. Operators without state have no lines: their expressions and conditions
//! appear where a table stores their rows. So a subquery or another name of a column changes nothing.
//!
//! `s0.x` is a column of source 0, and `t5.1` the second output of the operator with table 5.
//!
//! The text is stored. A change of it, or of the bytes that an operator stores, needs a step in
//! `millstream_upgrade::state`.

mod functions;
mod rows;

use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::operator::join::{Join, Unpaired};
use crate::operator::memoized::Memoized;
use crate::operator::over::{Over, Reach};
use crate::operator::session::Session;
use crate::operator::temporal::Temporal;
use crate::operator::top_n::TopN;
use crate::operator::{Grouping, Operator};
use crate::program::Node;
use crate::{Emit, Key, Program};
use millstream_sql_dialect::windows::Edge;
use rows::{Rows, flags, list, type_name, types};

/// The description of a program's state.
pub struct Layout {
    pub text: String,
    /// The number, inputs and columns of every operator, under which its failed rows are stored.
    pub nodes: String,
}

#[derive(Default)]
struct Writer {
    text: String,
}

impl Program {
    #[must_use]
    pub fn layout(&self) -> Layout {
        let mut writer = Writer::default();
        writer.sources(self);
        let mut outputs: Vec<Rows> = Vec::new();
        let mut nodes = String::new();
        for node in &self.nodes {
            let inputs = Vec::from_iter(node.inputs.iter().map(|at| &outputs[*at]));
            let rows = writer.node(node, &inputs);
            nodes += &format!(
                "{:?} {} {}\n",
                node.inputs,
                rows.from(),
                list(&rows.columns)
            );
            outputs.push(rows);
        }
        let key = match &self.key {
            Key::Columns(columns) => format!("key {columns:?}"),
            Key::Append => "appended".to_owned(),
            Key::Row => "counted".to_owned(),
        };
        let columns = self.schema.fields().iter();
        let columns = list(columns.map(|field| type_name(field.data_type())));
        Layout {
            text: format!("{}result: {key}; {columns}\n", writer.text),
            nodes,
        }
    }
}

impl Writer {
    fn sources(&mut self, program: &Program) {
        let options = &program.options;
        self.text += match options.emit {
            Emit::Changes => "emit changes\n",
            Emit::Final => "emit final\n",
            Emit::Stream => "emit stream\n",
        };
        // A stream goes on with another lateness.
        self.item("closes", flags([("yes", options.lateness_ms.is_some())]));
        self.item("retention", list(options.retention_ms));
        for (index, source) in program.sources.iter().enumerate() {
            self.text += &format!("source {index}: {}\n", source.topic);
            let times = options.input_times.get(&source.topic);
            let followed = times.filter(|_| source.follows_writer).into_iter();
            self.item("follows", list(followed.flat_map(|times| times.keys())));
            let fields = source.projection.iter();
            let rows = Rows::of_source(index, fields.map(|at| source.layout.schema.field(*at)));
            self.item("time", rows.all(&source.event_time));
        }
    }

    /// Describes the tables of a node, and returns its output.
    fn node(&mut self, node: &Node, inputs: &[&Rows]) -> Rows {
        let table = match &node.operator {
            Operator::Scan(scan) => {
                let fields = node.schema.fields().iter().map(AsRef::as_ref);
                let rows = Rows::of_source(scan.source, fields);
                let Some(latest) = &scan.latest else {
                    return rows;
                };
                self.table(latest.table, "latest v1", &rows);
                self.item("key", types(&latest.keys));
                self.expiring(&rows, &latest.rows, &latest.expiry);
                latest.table
            }
            Operator::Values(constants, table) => {
                self.text += &format!("table {table}: values v1\n");
                self.item("emits", rows::constants(constants));
                *table
            }
            Operator::Union => return Rows::union(inputs),
            Operator::Filter(condition) => return inputs[0].filter(condition),
            Operator::Project(expressions) => return inputs[0].project(expressions),
            Operator::Unnest(unnest) => return inputs[0].unnest(unnest),
            Operator::Join(join) => self.join(join, inputs),
            Operator::Over(over) => self.over(over, inputs[0]),
            Operator::Temporal(temporal) => self.temporal(temporal, inputs[0]),
            Operator::Aggregate(aggregate) => {
                self.table(aggregate.table, "aggregate v1", inputs[0]);
                self.grouping(&aggregate.grouping, inputs[0]);
                for one in &aggregate.accumulators {
                    let name = format!("cell with table {}", one.table);
                    self.item(&name, functions::accumulator(one, inputs[0]));
                }
                aggregate.table
            }
            Operator::TopN(top) => self.top(top, inputs[0]),
            Operator::Session(session) => self.session(session, inputs[0]),
            Operator::Memoized(memoized) => self.memoized(memoized, inputs[0]),
            Operator::Hold(hold) => {
                self.table(hold.table, "hold v1", inputs[0]);
                self.expiring(inputs[0], &hold.codec, &hold.expiry);
                hold.table
            }
            Operator::Retention(retention) => {
                self.table(retention.table, "retention v1", inputs[0]);
                self.expiring(inputs[0], &retention.codec, &retention.expiry);
                retention.table
            }
            Operator::Unique(unique) => {
                self.table(unique.table, "unique v1", inputs[0]);
                self.item("key", inputs[0].pick(&unique.columns).stored(&unique.codec));
                unique.table
            }
        };
        Rows::of_table(table, node.schema.fields().len())
    }

    fn top(&mut self, top: &TopN, rows: &Rows) -> usize {
        self.table(top.table, "top v1", rows);
        self.grouping(&top.grouping, rows);
        let order = rows.project(&top.order).beside(rows);
        self.item("item", order.stored(&top.codec));
        let ranking = functions::ranking(top.ranking);
        self.item("keeps", format!("{ranking} up to {}", list(top.limit)));
        let forms = [
            ("ties", top.ties.is_some()),
            ("numbered", top.is_numbered),
            ("append-only", top.is_append_only),
        ];
        self.item("form", flags(forms));
        top.table
    }

    fn session(&mut self, session: &Session, rows: &Rows) -> usize {
        self.table(session.rows, "session v1", rows);
        self.grouping(&session.grouping, rows);
        self.item("row", rows.stored(&session.codec));
        self.item("time", rows.all([&session.time]));
        self.item(
            "gap",
            format!("{} {}", session.gap, rows::unit(session.unit)),
        );
        let name = format!("timers in table {}", session.timers);
        self.item(&name, list(session.lag_ms.map(|lag| format!("{lag} ms"))));
        let edges = session.edges.iter();
        let edges = edges.map(|edge| if *edge == Edge::Start { "start" } else { "end" });
        self.item("emits", list(edges));
        session.rows
    }

    fn memoized(&mut self, memoized: &Memoized, rows: &Rows) -> usize {
        self.table(memoized.table, "memoized v1", rows);
        self.expiring(rows, &memoized.rows, &memoized.expiry);
        let calls = rows.project(&memoized.calls);
        self.item("results", calls.stored(&memoized.results));
        let columns = memoized.projection.iter().flatten();
        let column = |it: &Option<_>| it.as_ref().map_or("result".to_owned(), |it| rows.all([it]));
        self.item("emits", list(columns.map(column)));
        memoized.table
    }

    fn expiring(&mut self, rows: &Rows, codec: &Codec, expiry: &Expiry) {
        self.item("row", rows.stored(codec));
        self.item("expiry", rows.expiry(expiry));
    }

    fn join(&mut self, join: &Join, inputs: &[&Rows]) -> usize {
        for ((side, rows), name) in join.sides.iter().zip(inputs).zip(["left", "right"]) {
            self.table(side.table, &format!("{name} side of join v1"), rows);
            self.item("key", rows.project(&side.keys).stored(&join.keys));
            self.item("row", list(side.codec.iter().map(|it| rows.stored(it))));
            self.item("expiry", rows.expiry(&side.expiry));
            let unpaired = match side.unpaired {
                Unpaired::Never => "",
                Unpaired::Unmatched => "unmatched",
                Unpaired::Expired => "expired",
                Unpaired::Matched => "matched",
                Unpaired::Marked => "marked",
            };
            self.item("emits", unpaired.to_owned());
        }
        self.item("condition", inputs[0].beside(inputs[1]).all(&join.filter));
        let forms = [
            ("pairs", join.emits_pairs),
            ("nulls match", join.nulls_match),
        ];
        self.item("form", flags(forms));
        self.item("pane", format!("{} ms", join.pane_ms));
        join.sides[0].table
    }

    fn over(&mut self, over: &Over, rows: &Rows) -> usize {
        self.table(over.table, "over v1", rows);
        self.grouping(&over.grouping, rows);
        self.item("order", rows.project(&over.order).stored(&over.sort_keys));
        self.item("row", rows.stored(&over.rows));
        for (at, function) in over.functions.iter().enumerate() {
            let [from, to] = [&over.preceding[at], &over.following[at]].map(|reach| match reach {
                Reach::Rows(count) => count.to_string(),
                Reach::Peers => "peers".to_owned(),
                Reach::Distance(distance) => rows::value(distance),
                Reach::All => "all".to_owned(),
            });
            let function = functions::window(function, rows);
            self.item("cell", format!("{function} from {from} to {to}"));
        }
        if let Some(pruning) = &over.pruning {
            let name = format!("timers in table {}", pruning.timers);
            self.item(&name, rows.expiry(&pruning.expiry));
        }
        if let Some(as_of) = &over.as_of {
            self.item("summaries", format!("table {}", as_of.summaries));
        }
        over.table
    }

    fn temporal(&mut self, temporal: &Temporal, rows: &Rows) -> usize {
        self.table(temporal.table, "clock v1", rows);
        self.item("row", rows.stored(&temporal.rows));
        for index in &temporal.indexes {
            let name = format!("index in table {}", index.table);
            self.item(&name, rows.project([&index.value]).stored(&index.codec));
        }
        let thresholds = temporal.thresholds.iter().map(|it| &it.value);
        let extended = rows.beside(&Rows::of_clock().project(thresholds));
        let name = if temporal.is_filter { "keeps" } else { "emits" };
        self.item(name, extended.all(&temporal.expressions));
        let floor = temporal.floor.iter();
        let floor = floor.map(|it| format!("threshold {} after {} ms", it.threshold, it.delay_ms));
        self.item("floor", list(floor));
        temporal.table
    }

    fn grouping(&mut self, grouping: &Grouping, rows: &Rows) {
        self.item("key", rows.project(&grouping.keys).stored(&grouping.codec));
        self.item("expiry", rows.expiry(&grouping.expiry));
        self.item("final", flags([("yes", grouping.is_final)]));
    }

    fn table(&mut self, table: usize, operator: &str, input: &Rows) {
        self.text += &format!("table {table}: {operator}\n");
        self.item("from", input.from());
    }

    fn item(&mut self, name: &str, value: String) {
        if !value.is_empty() {
            self.text += &format!("  {name}: {value}\n");
        }
    }
}
