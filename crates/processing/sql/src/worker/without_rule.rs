//! Plans a query of a dev build without one optimizer rule, if it has the comment `/* without RULE */`.
//! Tests compare the answers, and a contributor can find the rule behind a wrong one.

use crate::Error;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::optimizer::Optimizer;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;

/// Removes the rule that the query names from its session.
///
/// # Errors
/// There is no such rule. The message lists our own, which is how the tests learn of a new one.
pub(crate) fn apply(state: &mut SessionState, sql: &str) -> Result<(), Error> {
    let comment = sql.split_once("/* without ");
    let Some((name, _)) = comment.and_then(|(_, rest)| rest.split_once(" */")) else {
        return Ok(());
    };
    let logical = state.optimizers().iter().map(|rule| rule.name());
    let physical = state.physical_optimizers().iter().map(|rule| rule.name());
    let mut names = Vec::from_iter(logical.chain(physical));
    if !names.contains(&name) {
        names.retain(|name| !is_of_datafusion(name));
        let reason = format!(
            "there is no optimizer rule {name:?}; name one of DataFusion, or one of ours: {}",
            names.join(", ")
        );
        return Err(Error::Invalid { reason });
    }
    let mut logical = state.optimizers().to_vec();
    logical.retain(|rule| rule.name() != name);
    let mut physical = state.physical_optimizers().to_vec();
    physical.retain(|rule| rule.name() != name);
    *state = SessionStateBuilder::new_from_existing(state.clone())
        .with_optimizer_rules(logical)
        .with_physical_optimizer_rules(physical)
        .build();
    Ok(())
}

fn is_of_datafusion(name: &str) -> bool {
    let logical = Optimizer::new().rules;
    let physical = PhysicalOptimizer::new().rules;
    logical.iter().any(|rule| rule.name() == name)
        || physical.iter().any(|rule| rule.name() == name)
}
