//! The queue of `setTimeout` and `setInterval`. As in Node.js, a timeout holds its task until it has
//! run or is cleared. One without a task runs in the *background*, with any later record.

use crate::quickjs::{Owner, Result, Value};
use crate::task::{Hold, Task};
use crate::wasi;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

thread_local! {
    static PENDING: RefCell<BTreeMap<u64, Timeout>> = const { RefCell::new(BTreeMap::new()) };
    static LAST_ID: Cell<u64> = const { Cell::new(0) };
    static IS_IN_BACKGROUND: Cell<bool> = const { Cell::new(false) };
}

struct Timeout {
    callback: Value,
    due: Duration,
    interval: Option<Duration>,
    hold: Option<Hold>,
    creator: Option<Owner>,
}

/// Adds a timeout and returns its id.
pub fn set(callback: Value, delay: Duration, repeats: bool) -> u64 {
    let timeout = Timeout {
        callback,
        due: wasi::now() + delay,
        interval: repeats.then_some(delay),
        hold: Task::running()
            .filter(|_| !IS_IN_BACKGROUND.get())
            .map(Hold::new),
        creator: Task::running().map(|task| task.id),
    };
    let id = LAST_ID.get() + 1;
    LAST_ID.set(id);
    PENDING.with_borrow_mut(|pending| pending.insert(id, timeout));
    id
}

pub fn clear(id: u64) {
    PENDING.with_borrow_mut(|pending| pending.remove(&id));
}

/// Moves a timeout to the background.
pub fn unref(id: u64) {
    PENDING.with_borrow_mut(|pending| pending.get_mut(&id)?.hold.take());
}

/// Clears the timeouts that hold a task.
pub fn clear_all(task: &Rc<Task>) {
    let is_other = |hold: &Hold| !Rc::ptr_eq(hold.task(), task);
    PENDING.with_borrow_mut(|pending| {
        pending.retain(|_, timeout| timeout.hold.as_ref().is_none_or(is_other))
    });
}

pub fn any_holds() -> bool {
    PENDING.with_borrow(|pending| pending.values().any(|timeout| timeout.hold.is_some()))
}

pub fn until_next() -> Duration {
    let next = PENDING.with_borrow(|pending| pending.values().map(|timeout| timeout.due).min());
    next.map_or(Duration::MAX, |due| due.saturating_sub(wasi::now()))
}

/// Returns the time of the next timeout that a task has set.
pub fn next_of(task: &Task) -> Option<Duration> {
    PENDING.with_borrow(|pending| {
        let own = pending
            .values()
            .filter(|timeout| timeout.creator == Some(task.id));
        own.map(|timeout| timeout.due).min()
    })
}

/// Returns the ids of the timeouts that are due, the earliest first.
pub fn due() -> Vec<u64> {
    PENDING.with_borrow(|pending| {
        let now = std::cell::LazyCell::new(wasi::now);
        let mut ids = Vec::from_iter(pending.keys().copied().filter(|id| pending[id].due <= *now));
        ids.sort_by_key(|id| pending[id].due);
        ids
    })
}

pub fn owner(id: u64) -> Option<Rc<Task>> {
    PENDING.with_borrow(|pending| Some(pending.get(&id)?.hold.as_ref()?.task().clone()))
}

/// Runs a timeout, unless it was cleared.
pub fn run(id: u64) -> Result<()> {
    let Some(callback) = PENDING.with_borrow(|pending| Some(pending.get(&id)?.callback.clone()))
    else {
        return Ok(());
    };
    IS_IN_BACKGROUND.set(owner(id).is_none());
    let result = callback.call(&[]);
    IS_IN_BACKGROUND.set(false);
    PENDING.with_borrow_mut(|pending| match pending.get_mut(&id) {
        Some(Timeout {
            due,
            interval: Some(interval),
            ..
        }) => *due = wasi::now() + *interval,
        _ => drop(pending.remove(&id)),
    });
    result.map(drop)
}
