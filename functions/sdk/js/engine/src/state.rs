//! The script's `record.state`. After its task, only the key can be read.

use crate::json::{self, Source, Target};
use crate::output::timestamp;
use crate::quickjs::{Arguments, Error, Native, NativeClass, Result, Value};
use crate::record::text;
use crate::task::Task;
use millstream::State;
use std::rc::Rc;

thread_local! {
    static CLASS: NativeClass<Task> = NativeClass::new("state", METHODS);
}

const METHODS: &[(&str, Native)] = &[
    ("get key", |call| text(task(call)?.record().state()?.key())),
    ("get timer", |call| {
        with(call, |state| state.timer().map(|time| time as f64))
    }),
    ("get", get),
    ("set", set),
    ("delete", |call| {
        with(at_most(call, 0)?, |state| state.delete())
    }),
    ("setTimer", |call| set_timer(call, timestamp(&call[0])?)),
    ("setTimerIn", |call| set_timer(call, after(call)?)),
    ("clearTimer", |call| with(call, |state| state.clear_timer())),
    ("expireAt", |call| expire(call, timestamp(&call[0])?)),
    ("expireIn", |call| expire(call, after(call)?)),
    ("toJSON", |_| Err(Error::Type(NO_JSON.into()))),
];
const NO_JSON: &str = "a state has no JSON form: use state.get()";

pub fn object(task: &Rc<Task>) -> Result<Value> {
    task.record().state()?;
    Ok(CLASS.with(|class| class.wrap(task)))
}

fn task(call: &Arguments) -> Result<Rc<Task>> {
    CLASS.with(|class| class.content(call.this))
}

/// Refuses further arguments. `state.set("count", 1)` would store the name and lose the number.
fn at_most<'a>(call: &'a Arguments, count: usize) -> Result<&'a Arguments<'a>> {
    const SURPLUS: &str = "a state is one value without a name; write state.get() ?? fallback, state.set({ name: value }) or state.delete()";
    if call[count].is_undefined() {
        Ok(call)
    } else {
        Err(Error::Type(SURPLUS.into()))
    }
}

fn open(task: &Task) -> Result<State<'_>> {
    task.check_open("this state")?;
    Ok(task.record().state()?)
}

fn with<T: Into<Value>>(call: &Arguments, method: impl FnOnce(State) -> T) -> Result<Value> {
    Ok(method(open(&*task(call)?)?).into())
}

fn get(call: &Arguments) -> Result<Value> {
    let task = task(at_most(call, 0)?)?;
    match open(&task)?.bytes() {
        Some(text) => json::read(
            &text,
            Source::State,
            "the state",
            &mut task.digits.borrow_mut(),
        ),
        None => Ok(Value::UNDEFINED),
    }
}

fn set(call: &Arguments) -> Result<Value> {
    let task = task(at_most(call, 1)?)?;
    let text = json::write(&call[0], Target::State, &task.digits)?;
    open(&task)?.set_bytes(text.as_deref())?;
    Ok(Value::UNDEFINED)
}

fn set_timer(call: &Arguments, time: i64) -> Result<Value> {
    with(call, |state| state.set_timer(time))
}

fn expire(call: &Arguments, time: i64) -> Result<Value> {
    with(call, |state| state.expire_at(time))
}

/// Returns the time after the milliseconds in the first argument.
fn after(call: &Arguments) -> Result<i64> {
    let time = task(call)?.record().now() as f64 + call[0].to_number()?.ceil();
    timestamp(&time.into())
}
