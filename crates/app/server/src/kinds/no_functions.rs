//! The port to functions in a build without them.

use async_trait::async_trait;
use millstream_operations::Components;
use millstream_runtime::Runtime;
use millstream_task::{
    DeploymentStore, Error, FunctionReference, FunctionRunner, FunctionUse, Host, OpenFunction,
};
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Takes the place of `NodeFunctions`, and refuses every function.
pub struct NoFunctions;

impl NoFunctions {
    pub fn runner(&self, _: &dyn DeploymentStore) -> Arc<dyn FunctionRunner> {
        Arc::new(Self)
    }

    pub fn register(self, _: &Runtime, _: &Host) -> Option<Arc<dyn Components>> {
        None
    }
}

#[async_trait]
impl FunctionRunner for NoFunctions {
    fn component(&self, name: &str) -> Result<String, Error> {
        Err(missing(name))
    }

    async fn open(
        &self,
        function: &FunctionReference,
        _: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        Err(missing(&function.name))
    }
}

fn missing(name: &str) -> Error {
    let message = format!(
        "function {name:?} can't run, because this node was built without the feature `functions`; use a complete build"
    );
    Error::new(ErrorKind::NotFound, message)
}
