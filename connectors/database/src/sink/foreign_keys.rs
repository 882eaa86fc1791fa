//! The foreign keys of a target that waiting does not satisfy: cycles, and chains of cascades.

use super::{ForeignKey, Session, Table};
use millstream_connect::{Finding, OperatorError};
use millstream_types::ErrorKind;

/// Returns the risks of a table's foreign keys.
pub(super) async fn findings<S: Session>(
    session: &mut S,
    table: &Table,
) -> Result<Vec<Finding>, OperatorError> {
    let name = &table.name;
    let mut findings = Vec::from_iter(chain(session, table).await?.map(Finding::warning));
    for key in &table.foreign_keys {
        if is_in_cycle(session, key).await? {
            let message = format!(
                "the foreign key {} of table {name} is part of a cycle. A row that refers to a later row then goes to the error policy",
                key.name
            );
            let sql = format!(
                "ALTER TABLE {} DROP CONSTRAINT {};",
                name.quoted::<S>(),
                S::quote(&key.name)
            );
            findings.push(Finding::warning(message).with_sql(sql));
        }
    }
    Ok(findings)
}

/// Returns whether the reason of a refusal names a foreign key of the table that is in a cycle.
pub(super) async fn names_cycle<S: Session>(
    session: &mut S,
    table: &Table,
    reason: &str,
) -> Result<bool, OperatorError> {
    for key in &table.foreign_keys {
        if reason.contains(&S::quote(&key.name)) && is_in_cycle(session, key).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses deletes in a table with a chain of cascades.
pub(super) async fn refuse_chains<S: Session>(
    session: &mut S,
    table: &Table,
) -> Result<(), OperatorError> {
    let chain = chain(session, table).await?;
    chain.map_or(Ok(()), |message| {
        Err(OperatorError::new(ErrorKind::Invalid, message))
    })
}

/// Describes a cascade that goes on through a second table. A child that has moved to another
/// parent comes back with its own record, but its children have none.
async fn chain<S: Session>(
    session: &mut S,
    table: &Table,
) -> Result<Option<String>, OperatorError> {
    for cascade in table.cascades.iter().filter(|cascade| cascade.deletes) {
        let child = session.describe(&cascade.child).await?;
        if let Some(next) = child.as_ref().and_then(|child| child.cascades.first()) {
            return Ok(Some(format!(
                "a delete in table {} cascades through {} into {}. Topics are written independently, so that could change rows that the source has kept, and the sink stops at a delete: give the foreign key of {} ON DELETE NO ACTION, or drop it",
                table.name, cascade.child, next.child, cascade.child
            )));
        }
    }
    Ok(None)
}

async fn is_in_cycle<S: Session>(session: &mut S, key: &ForeignKey) -> Result<bool, OperatorError> {
    let mut ancestors = vec![key.parent.clone()];
    let mut visited = 0;
    while let Some(name) = ancestors.get(visited) {
        let table = session.describe(name).await?;
        visited += 1;
        for other in table.into_iter().flat_map(|table| table.foreign_keys) {
            if other == *key {
                return Ok(true);
            }
            if !ancestors.contains(&other.parent) {
                ancestors.push(other.parent);
            }
        }
    }
    Ok(false)
}
