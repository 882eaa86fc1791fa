//! The scalar functions of a session. Each statement copies its session, and DataFusion would copy
//! hundreds of names with it. So the session has them in an extension, which all copies share.

use datafusion::common::{Result, plan_datafusion_err};
use datafusion::execution::{FunctionRegistry, SessionState, TaskContext};
use datafusion::logical_expr::ScalarUDF;
use std::collections::HashMap;
use std::sync::Arc;

/// Functions by their names and aliases.
#[derive(Default)]
pub struct ScalarFunctions(pub HashMap<String, Arc<ScalarUDF>>);

impl ScalarFunctions {
    /// Returns the functions of a session from [`crate::build_session`].
    #[must_use]
    pub fn of(state: &SessionState) -> Arc<Self> {
        state.config().get_extension().unwrap_or_default()
    }

    /// Returns a function.
    ///
    /// # Errors
    /// No function has this name.
    pub fn get(&self, name: &str) -> Result<Arc<ScalarUDF>> {
        let function = self.0.get(name).cloned();
        function.ok_or_else(|| plan_datafusion_err!("the session has no function {name}"))
    }

    /// Replaces `SessionState::task_ctx`, whose context would lack these functions.
    #[must_use]
    pub fn task_context(state: &SessionState) -> Arc<TaskContext> {
        Arc::new(TaskContext::new(
            None,
            state.session_id().to_owned(),
            state.config().clone(),
            Self::of(state).0.clone(),
            HashMap::new(),
            state.aggregate_functions().clone(),
            state.window_functions().clone(),
            state.runtime_env().clone(),
        ))
    }

    /// Moves the registered functions of a session into its extension.
    pub(crate) fn share(state: &mut SessionState) -> Result<()> {
        let all = state.scalar_functions().clone();
        for name in all.keys() {
            state.deregister_udf(name)?;
        }
        state.config_mut().set_extension(Arc::new(Self(all)));
        Ok(())
    }
}
