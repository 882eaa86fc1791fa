//! Aggregates and window functions in a layout.

use super::rows::{Rows, flags, types};
use crate::operator::accumulator::{Accumulator, Function};
use crate::operator::batch_aggregate::BatchAggregate;
use crate::operator::window_function::{Fold, Ranking, WindowFunction};

pub(super) fn accumulator(accumulator: &Accumulator, rows: &Rows) -> String {
    let arguments = rows.project(&accumulator.arguments);
    let plain = rows.all(&accumulator.arguments);
    let call = match &accumulator.function {
        Function::Count => format!("count({plain})"),
        Function::ExactSum => format!("exact sum({plain})"),
        Function::FloatSum { is_average: false } => format!("float sum({plain})"),
        Function::FloatSum { is_average: true } => format!("float avg({plain})"),
        Function::First(codec) => format!("first({})", arguments.stored(codec)),
        Function::Resumed(function) => format!("resumed {}({plain})", batch(function)),
        Function::Recomputed(function) => {
            let stored = arguments.stored(&function.codec);
            let all = rows.all(&function.aggregate.function.expressions());
            format!(
                "recomputed {}({all}) of {stored}",
                batch(&function.aggregate)
            )
        }
    };
    let distinct = accumulator.distinct.as_ref().map(types);
    flags([
        (&call, true),
        ("distinct", distinct.is_some()),
        (distinct.as_deref().unwrap_or_default(), distinct.is_some()),
        ("with nulls", !accumulator.skips_nulls),
        ("append-only", accumulator.is_append_only),
        ("where", accumulator.filter.is_some()),
        (&rows.all(&accumulator.filter), accumulator.filter.is_some()),
    ])
}

pub(super) fn window(function: &WindowFunction, rows: &Rows) -> String {
    let running = match function {
        WindowFunction::Ranking(it) => return ranking(*it).to_owned(),
        WindowFunction::Framed(_, codec, call) => {
            let arguments = rows.all(&call.arguments);
            return flags([
                (
                    &format!("{}[{}]({arguments})", call.name, types(codec)),
                    true,
                ),
                ("distinct", call.is_distinct),
                ("without nulls", call.ignores_nulls),
                ("where", call.filter.is_some()),
                (&rows.all(&call.filter), call.filter.is_some()),
            ]);
        }
        WindowFunction::Running(running) => running,
    };
    let name = match &running.fold {
        Fold::Aggregate(function) => batch(function),
        Fold::First(codec) => format!("first[{}]", types(codec)),
        Fold::Last(codec) => format!("last[{}]", types(codec)),
    };
    flags([
        (
            &format!("running {name}({})", rows.all(&running.arguments)),
            true,
        ),
        ("with peers", running.includes_peers),
        ("where", running.filter.is_some()),
        (&rows.all(&running.filter), running.filter.is_some()),
    ])
}

pub(super) const fn ranking(ranking: Ranking) -> &'static str {
    match ranking {
        Ranking::RowNumber => "row_number",
        Ranking::Rank => "rank",
        Ranking::DenseRank => "dense_rank",
    }
}

/// Returns the name of a function of the batch engine, with the types of its cell.
fn batch(aggregate: &BatchAggregate) -> String {
    let function = &aggregate.function;
    let name = [
        ("distinct", function.is_distinct()),
        (function.fun().name(), true),
    ];
    format!("{}[{}]", flags(name), types(&aggregate.cells))
}
