//! State that the tasks of one connector share, such as a connection pool.

use parking_lot::Mutex;
use std::any::Any;
use std::sync::Arc;

/// Holds one value of each type for the tasks of a connector. The values are dropped when all
/// tasks have stopped, so a restart or a change of the settings begins with new ones.
#[derive(Clone, Default)]
pub struct SharedState(Arc<Mutex<Vec<Arc<dyn Any + Send + Sync>>>>);

impl SharedState {
    /// Returns the value, which the first task creates.
    pub fn get_or_init<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut held = self.0.lock();
        if let Some(value) = held.iter().find_map(|value| value.clone().downcast().ok()) {
            return value;
        }
        let value = Arc::new(create());
        held.push(value.clone());
        value
    }
}
