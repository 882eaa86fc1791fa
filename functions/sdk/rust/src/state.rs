//! Keyed state: one value, one timer and one expiry for each key.

use crate::batch::Column;
use crate::layout::{NO_TIME, i64_at};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Maximum size of a value, which the host enforces too.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The states of a batch as the host passed them, and their changes.
pub(crate) struct States<'a> {
    pub keys: Column<'a>,
    pub values: Column<'a>,
    pub timers: &'a [u8],
    pub expiries: &'a [u8],
    pub changes: RefCell<Vec<Change>>,
    pub scratch: RefCell<Vec<u8>>,
}

/// The parts of a state that were set. Cheap to clone, for undoing a record.
#[derive(Clone, Default)]
pub(crate) struct Change {
    value: Option<Option<Rc<[u8]>>>,
    timer: Option<i64>,
    expiry: Option<i64>,
    /// Last record that has set a part.
    input: Option<u32>,
    /// Set once a record was left out.
    is_waiting: bool,
}

impl States<'_> {
    /// Returns whether the host must first apply a timer or an expiry, before a record at `time`.
    #[inline]
    pub fn must_wait(&self, index: usize, time: i64) -> bool {
        let change = &mut self.changes.borrow_mut()[index];
        let timer = change.timer.unwrap_or(i64_at(self.timers, index));
        let expiry = change.expiry.unwrap_or(i64_at(self.expiries, index));
        change.is_waiting |= (0..=time).contains(&timer) || (0..=time).contains(&expiry);
        change.is_waiting
    }

    /// Calls `visit` for each changed state: with its index and that of its last change, and with
    /// value, timer and expiry.
    pub fn for_each_changed(&self, mut visit: impl FnMut([u32; 2], Option<&[u8]>, i64, i64)) {
        for (index, change) in self.changes.borrow().iter().enumerate() {
            if let Some(input) = change.input {
                let indexes = [index as u32, input];
                let timer = change.timer.unwrap_or(i64_at(self.timers, index));
                let expiry = change.expiry.unwrap_or(i64_at(self.expiries, index));
                self.with_value(index, |value| visit(indexes, value, timer, expiry));
            }
        }
    }

    fn with_value<T>(&self, index: usize, read: impl FnOnce(Option<&[u8]>) -> T) -> T {
        match &self.changes.borrow()[index].value {
            Some(value) => read(value.as_deref()),
            None => read(self.values.get(index)),
        }
    }
}

/// State of a record's key. Changes are committed with the outputs, and undone if the record fails.
/// Times are milliseconds since the Unix epoch, and durations count from [`crate::Record::now`].
#[derive(Clone, Copy)]
pub struct State<'a> {
    pub(crate) states: &'a States<'a>,
    pub(crate) index: usize,
    pub(crate) input: u32,
    pub(crate) now: i64,
}

impl<'a> State<'a> {
    /// Returns the key: that of the record, or its field `key_by`.
    #[must_use]
    pub fn key(&self) -> &'a [u8] {
        self.states.keys.get(self.index).unwrap_or_default()
    }

    /// Returns the value, parsed as JSON.
    ///
    /// # Errors
    /// Returns an error if the value does not fit `T`, for example because older code stored it.
    pub fn get<T: DeserializeOwned>(&self) -> Result<Option<T>, String> {
        let parsed = self
            .states
            .with_value(self.index, |value| value.map(crate::from_json));
        parsed.transpose().map_err(|error| {
            let key = String::from_utf8_lossy(self.key());
            format!("the state of key {key:?} can't be read: {error}. Deploy code that reads it, or reset the function")
        })
    }

    /// Stores a value as JSON. Timer and expiry stay.
    ///
    /// # Errors
    /// Returns an error if the value has no JSON form, exceeds 1 MiB, or has a part that would
    /// come back as `None`, such as NaN or `Some(None)`.
    pub fn set<T: Serialize + ?Sized>(&self, value: &T) -> Result<(), String> {
        let mut json = self.states.scratch.borrow_mut();
        json.clear();
        serde_json::to_writer(&mut *json, value)
            .map_err(|error| format!("the state can't be written as JSON: {error}"))?;
        if json.windows(4).any(|word| word == b"null") {
            crate::storable::check(value)?;
        }
        self.set_bytes(Some(&json))
    }

    /// Returns the value as it is stored.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        self.states
            .with_value(self.index, |value| value.map(<[u8]>::to_vec))
    }

    /// Stores a value in any format, or removes it. Timer and expiry stay.
    ///
    /// # Errors
    /// Returns an error if the value exceeds 1 MiB.
    pub fn set_bytes(&self, value: Option<&[u8]>) -> Result<(), String> {
        let bytes = value.map_or(0, <[u8]>::len);
        if bytes > VALUE_BYTES_MAX {
            let key = String::from_utf8_lossy(self.key());
            return Err(format!(
                "the state of key {key:?} has {bytes} bytes; the limit is {VALUE_BYTES_MAX}. Store less, or spread it over more keys"
            ));
        }
        self.change().value = Some(value.map(Rc::from));
        Ok(())
    }

    /// Deletes value, timer and expiry.
    pub fn delete(&self) {
        let mut change = self.change();
        change.value = Some(None);
        change.timer = Some(NO_TIME);
        change.expiry = Some(NO_TIME);
    }

    /// Returns the time at which the timer is due.
    #[must_use]
    pub fn timer(&self) -> Option<i64> {
        let time = self.states.changes.borrow()[self.index]
            .timer
            .unwrap_or(i64_at(self.states.timers, self.index));
        (time >= 0).then_some(time)
    }

    /// Replaces the timer. When it is due, the host calls [`crate::Transform::timer`].
    pub fn set_timer(&self, time: i64) {
        self.change().timer = Some(time.max(0));
    }

    /// Replaces the timer by one that is due after `delay`.
    pub fn set_timer_in(&self, delay: Duration) {
        self.set_timer(self.after(delay));
    }

    /// Cancels the timer.
    pub fn clear_timer(&self) {
        self.change().timer = Some(NO_TIME);
    }

    /// Lets the host delete the state at this time.
    pub fn expire_at(&self, time: i64) {
        self.change().expiry = Some(time.max(0));
    }

    /// Lets the host delete the state after `delay`.
    pub fn expire_in(&self, delay: Duration) {
        self.expire_at(self.after(delay));
    }

    fn after(&self, delay: Duration) -> i64 {
        self.now
            .saturating_add(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX))
    }

    fn change(&self) -> std::cell::RefMut<'a, Change> {
        std::cell::RefMut::map(self.states.changes.borrow_mut(), |changes| {
            changes[self.index].input = Some(self.input);
            &mut changes[self.index]
        })
    }
}
