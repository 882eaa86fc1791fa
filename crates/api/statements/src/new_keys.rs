//! The check that a statement adds no key twice, and none that its table has. `COMMIT` then finds the
//! keys that other writers have added since the statement began.

use crate::Statements;
use crate::queries::Destination;
use crate::transaction::Change;
use arrow::array::AsArray;
use arrow::compute::cast;
use arrow::datatypes::DataType;
use futures::TryStreamExt;
use millstream_access::Caller;
use millstream_record::KeySet;
use millstream_runtime::Claimant;
use millstream_sql::{Access, Error, FoundKey, Request, Right, SqlState, SystemTable, quoted};
use serde_json::{Map, Value};
use std::sync::Arc;

/// Number of keys after which a lookup in the index starts.
const LOOKUP_KEYS: usize = 1_024;
/// A lookup of one key takes about as long as the scan of this many records.
const RECORDS_PER_LOOKUP: usize = 8;

/// The keys of a statement that the committed rows of its table must not have.
struct NewKeys<'a> {
    change: &'a Change,
    /// Set at the position of each key whose row the transaction has deleted.
    is_free: Vec<bool>,
}

/// Lets a writer read one table, whose rows the check does not show.
struct KeyAccess {
    caller: Arc<dyn Access>,
    table: String,
}

impl Statements {
    /// Checks the rows of `change` against the `earlier` changes of its transaction, and against the
    /// table. The statement itself has deleted the rows of `freed`.
    pub(crate) async fn check_new_keys(
        &self,
        caller: &Caller,
        change: &Change,
        earlier: &[Arc<Change>],
        freed: &KeySet,
    ) -> Result<(), Error> {
        let Change {
            target, records, ..
        } = change;
        let table = &target.topic.name;
        let keys = &records.keys;
        if let Some(position) = keys.repeated() {
            let key = records.key_at(position).await?;
            return Err(duplicate(table, &key, "occurs twice in the statement"));
        }
        let mut is_free = vec![false; keys.len()];
        for (position, _) in keys.common(freed) {
            is_free[position] = true;
        }
        for other in earlier.iter().rev() {
            if other.target.topic.id != target.topic.id {
                continue;
            }
            for (position, theirs) in keys.common(&other.records.keys) {
                if keys.is_row(position) && !is_free[position] && other.records.keys.is_row(theirs)
                {
                    let key = records.key_at(position).await?;
                    return Err(duplicate(table, &key, "already exists"));
                }
                is_free[position] = true;
            }
        }
        let offsets = target.offsets.iter().map(|one| one.end.0 - one.start.0);
        let offsets = usize::try_from(offsets.sum::<i64>()).unwrap_or(usize::MAX);
        if offsets == 0 || !is_free.contains(&false) {
            return Ok(());
        }
        let new = NewKeys { change, is_free };
        let mut found = FoundKey::Unknown;
        if keys.len() <= LOOKUP_KEYS.max(offsets / RECORDS_PER_LOOKUP) {
            found = self.look_up(&new).await?;
        }
        if matches!(found, FoundKey::Unknown) {
            found = Box::pin(self.scan(caller, &new)).await?;
        }
        match found {
            FoundKey::Row(key) => Err(duplicate(table, &key, "already exists")),
            FoundKey::Missing | FoundKey::Unknown => Ok(()),
        }
    }

    async fn look_up(&self, new: &NewKeys<'_>) -> Result<FoundKey, Error> {
        let table = &new.change.target.topic.name;
        let batches = Vec::from_iter(new.change.records.batches.values().flatten());
        let mut keys = Vec::new();
        for (index, batch) in batches.iter().enumerate() {
            let records = batch.load().await?;
            let wanted = records.keys.iter().flatten().filter(|key| new.has(key));
            keys.extend(wanted.map(<[u8]>::to_vec));
            let is_last = index + 1 == batches.len();
            if keys.len() >= LOOKUP_KEYS || (is_last && !keys.is_empty()) {
                let found = self.engine.find_key(table, std::mem::take(&mut keys));
                match Box::pin(found).await? {
                    FoundKey::Missing => {}
                    found => return Ok(found),
                }
            }
        }
        Ok(FoundKey::Missing)
    }

    async fn scan(&self, caller: &Caller, new: &NewKeys<'_>) -> Result<FoundKey, Error> {
        let table = new.change.target.topic.name.clone();
        let request = Request::new(format!("SELECT _key FROM {}", quoted(&table)));
        let mut client = self.client(caller.clone());
        let caller = client.session.access.clone();
        client.session.access = Arc::new(KeyAccess { caller, table });
        let rows = self.rows(&client, &request, &request.sql, Destination::Topic);
        let mut batches = rows.await?.batches;
        while let Some(batch) = batches.try_next().await? {
            let keys = cast(batch.column(0), &DataType::Utf8).map_err(|error| Error::Internal {
                reason: error.to_string(),
            })?;
            let mut keys = keys.as_string::<i32>().iter().flatten();
            if let Some(key) = keys.find(|key| new.has(key.as_bytes())) {
                return Ok(FoundKey::Row(key.into()));
            }
        }
        Ok(FoundKey::Missing)
    }
}

impl NewKeys<'_> {
    fn has(&self, key: &[u8]) -> bool {
        let keys = &self.change.records.keys;
        let position = keys.position(key);
        position.is_some_and(|position| keys.is_row(position) && !self.is_free[position])
    }
}

impl Access for KeyAccess {
    fn may(&self, right: Right, topic: &str) -> bool {
        topic == self.table || self.caller.may(right, topic)
    }

    fn require(&self, right: Right, topic: &str) -> Result<(), Error> {
        if topic == self.table {
            return self.caller.require(Right::Write, topic);
        }
        self.caller.require(right, topic)
    }

    fn claimant(&self) -> Option<Claimant> {
        self.caller.claimant()
    }

    fn visible(&self, table: SystemTable, row: Map<String, Value>) -> Option<Map<String, Value>> {
        self.caller.visible(table, row)
    }
}

/// Tools match the first words, which are PostgreSQL's.
fn duplicate(table: &str, key: &[u8], problem: &str) -> Error {
    let key = String::from_utf8_lossy(key);
    let name = table.rsplit('.').next().unwrap_or(table);
    SqlState::UniqueViolation.error(format!(
        "duplicate key value violates unique constraint \"{name}_pkey\": the key {key:.1000} of {table:?} {problem}, so no row was written; INSERT ... ON CONFLICT skips or updates such rows"
    ))
}
