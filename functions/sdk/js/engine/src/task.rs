//! A *task* is the run of one record, from the call of `process` until its promise has settled and
//! nothing *holds* it: no request and no timeout. The script's `record`, `out` and state all refer
//! to their task, so they can never reach another record.

use crate::json::Digits;
use crate::output::Rows;
use crate::quickjs::{self, Error, Owner, Result};
use crate::units::message_of;
use millstream::{Batch, Record, Undo};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

self_cell::self_cell! {
    /// A copy of a batch, which lives as long as the script keeps one of its records.
    pub struct OwnedBatch {
        owner: Vec<u8>,
        #[covariant]
        dependent: Batch,
    }
}

/// The input and the results of one call.
pub struct Shared {
    pub batch: OwnedBatch,
    pub rows: RefCell<Rows>,
}

thread_local! {
    static RUNNING: RefCell<Option<Rc<Task>>> = const { RefCell::new(None) };
    static WAITING: RefCell<BTreeMap<Owner, Weak<Task>>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_ID: Cell<u32> = const { Cell::new(1) };
    /// The emptied lists of the last task, for the next one.
    static SPARE_DIGITS: RefCell<Digits> = RefCell::default();
}

pub struct Task {
    pub shared: Rc<Shared>,
    pub index: usize,
    pub digits: RefCell<Digits>,
    pub id: Owner,
    holds: Cell<usize>,
    failure: OnceCell<String>,
    /// `None` once the task is complete.
    undo: RefCell<Option<Undo>>,
}

impl Task {
    /// Returns `None` if the host must first apply a timer or an expiry of the record's key.
    pub fn begin(shared: &Rc<Shared>, index: usize) -> Option<Rc<Self>> {
        let undo = shared.batch.borrow_dependent().record(index).begin()?;
        Some(Rc::new(Self {
            shared: shared.clone(),
            index,
            digits: SPARE_DIGITS.take().into(),
            id: Owner(NEXT_ID.replace(NEXT_ID.get().wrapping_add(1))),
            holds: Cell::new(0),
            failure: OnceCell::new(),
            undo: Some(undo).into(),
        }))
    }

    /// Returns the task that owns new requests and timeouts. There is none while the script starts.
    pub fn running() -> Option<Rc<Self>> {
        RUNNING.with_borrow(Clone::clone)
    }

    /// Runs code and then all jobs. A job's requests, timeouts, numbers and errors belong to the
    /// task that has registered it, or to this one if that is complete.
    pub fn resume<T>(self: &Rc<Self>, code: impl FnOnce() -> Result<T>) -> Option<T> {
        let find = |id| {
            let owner = WAITING.with_borrow(|waiting| waiting.get(&id)?.upgrade());
            owner.unwrap_or_else(|| self.clone())
        };
        let result = self.run(code);
        while let Some(id) = quickjs::next_job() {
            find(id).run(quickjs::run_job);
        }
        for (id, error) in quickjs::take_unhandled() {
            find(id).throw(error);
        }
        result
    }

    /// Lets the task's jobs find it while other tasks run.
    pub fn suspend(self: &Rc<Self>) {
        WAITING.with_borrow_mut(|waiting| waiting.insert(self.id, Rc::downgrade(self)));
    }

    /// Lets `use_digits` see the numbers of the running task.
    pub fn with_digits<T>(use_digits: impl FnOnce(&RefCell<Digits>) -> T) -> T {
        match Self::running() {
            Some(task) => use_digits(&task.digits),
            None => use_digits(&RefCell::default()),
        }
    }

    pub fn record(&self) -> Record<'_> {
        self.shared.batch.borrow_dependent().record(self.index)
    }

    pub fn is_held(&self) -> bool {
        self.holds.get() > 0
    }

    pub fn has_callbacks(&self) -> bool {
        quickjs::has_callbacks(self.id)
    }

    pub fn is_complete(&self) -> bool {
        self.undo.borrow().is_none()
    }

    /// Refuses the use of an object, which `subject` names, after its record.
    pub fn check_open(&self, subject: &str) -> Result<()> {
        if self.is_complete() {
            let offset = self.record().offset();
            return Err(format!("{subject} belongs to a record that is complete (offset {offset}); use that of the current record, and await what uses it").into());
        }
        Ok(())
    }

    /// Fails the record. The first message counts.
    pub fn fail(&self, message: String) {
        self.failure.get_or_init(|| message);
    }

    pub fn complete(&self) {
        WAITING.with_borrow_mut(|waiting| waiting.remove(&self.id));
        self.digits.borrow_mut().clear();
        SPARE_DIGITS.with(|spare| spare.swap(&self.digits));
        if let (Some(undo), Some(message)) = (self.undo.take(), self.failure.get()) {
            self.record().undo(undo);
            self.shared.rows.borrow_mut().fail(self.index, message);
        }
    }

    fn run<T>(self: &Rc<Self>, code: impl FnOnce() -> Result<T>) -> Option<T> {
        quickjs::set_owner(self.id);
        RUNNING.set(Some(self.clone()));
        let result = code();
        RUNNING.set(None);
        result.map_err(|error| self.throw(error)).ok()
    }

    fn throw(&self, error: Error) {
        if self.failure.get().is_none() {
            self.fail(message_of(error));
        }
    }
}

/// Keeps a task open until it is dropped.
pub struct Hold(Rc<Task>);

impl Hold {
    pub fn new(task: Rc<Task>) -> Self {
        task.holds.update(|holds| holds + 1);
        Self(task)
    }

    pub fn task(&self) -> &Rc<Task> {
        &self.0
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.holds.update(|holds| holds - 1);
    }
}
