//! Answers the typed calls of other nodes.

use crate::{Api, Call, Service, envelope};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;

type Answering = BoxFuture<'static, Result<Bytes, String>>;
type Handler = Box<dyn Fn(Bytes) -> Answering + Send + Sync>;

/// The calls that this node answers. Each part of the node adds its own when it is ready.
#[derive(Default)]
pub struct Handlers(RwLock<HashMap<Api, Handler>>);

impl Handlers {
    /// Runs the calls of type `C` on `service` from now on.
    pub fn add<C: Call>(&self, service: &Arc<C::Service>) {
        let service = service.clone();
        let handler = move |body| run::<C>(service.clone(), body);
        self.insert(C::API, Box::new(handler));
    }

    /// Answers a call. It fails without running if it is malformed or has no handler yet. The error
    /// of a call that has run is inside its answer.
    pub fn answer(&self, api: Api, body: Bytes) -> Answering {
        match self.0.read().get(&api) {
            Some(handler) => handler(body),
            None => Box::pin(async { Err("the node is still starting".to_owned()) }),
        }
    }

    fn insert(&self, api: Api, handler: Handler) {
        let former = self.0.write().insert(api, handler);
        debug_assert!(former.is_none(), "two handlers answer {api:?}");
    }
}

fn run<C: Call>(service: Arc<C::Service>, body: Bytes) -> Answering {
    Box::pin(async move {
        let ((applied, mut call), batches) = envelope::decode::<(u64, C)>(body)?;
        call.set_batches(batches);
        service.prepare(applied).await;
        let mut outcome = call.run(&service).await;
        let batches = outcome.as_mut().ok().and_then(C::answer_batches);
        let batches = batches.map(std::mem::take).unwrap_or_default();
        envelope::encode(&outcome, &batches)
    })
}
