//! State that the tasks of one connector share, such as a connection pool.

use parking_lot::Mutex;
use std::any::Any;
use std::sync::Arc;

/// Holds one value for the tasks of a connector. The value is dropped when all of them have
/// stopped, so a restart or a change of the settings begins with a new one.
#[derive(Clone, Default)]
pub struct SharedState(Arc<Mutex<Option<Arc<dyn Any + Send + Sync>>>>);

impl SharedState {
    /// Returns the value, which the first task creates.
    pub fn get_or_init<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut held = self.0.lock();
        if let Some(value) = held.clone().and_then(|value| value.downcast().ok()) {
            return value;
        }
        let value = Arc::new(create());
        *held = Some(value.clone());
        value
    }
}
