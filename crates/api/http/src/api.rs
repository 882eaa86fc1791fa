//! Registration of routes together with their descriptions. One call adds both, so the OpenAPI
//! document describes exactly the routes that are served.

use crate::middleware::authorization::{Permission, Policies};
use crate::openapi;
use crate::ports::Node;
use crate::route_doc::{Operation, RouteDoc};
use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::{self, MethodRouter};
use futures::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use utoipa::openapi::HttpMethod;

/// Path of the OpenAPI document.
const DOCUMENT: &str = "/openapi.json";

/// Content types of the request bodies by path.
pub type MediaTypes = BTreeMap<String, &'static str>;

/// Routes with their descriptions.
#[derive(Default)]
pub struct Api {
    router: Router<Arc<Node>>,
    operations: Vec<Operation>,
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {
        $(
            /// Adds a route for this method.
            pub fn $name<H, T>(self, path: impl Into<String>, handler: H, doc: RouteDoc) -> Self
            where
                H: Handler<T, Arc<Node>>,
                T: 'static,
            {
                let handler = BoxedHandler::new(handler);
                self.add(HttpMethod::$method, path.into(), routing::$name(handler), doc)
            }
        )*
    };
}

impl Api {
    methods!(get Get, post Post, put Put, patch Patch, delete Delete);

    fn add(
        mut self,
        method: HttpMethod,
        path: String,
        route: MethodRouter<Arc<Node>>,
        doc: RouteDoc,
    ) -> Self {
        self.router = self.router.route(&path, route);
        self.operations.push(Operation { method, path, doc });
        self
    }

    /// Adds the routes of `other`.
    pub fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.operations.extend(other.operations);
        self
    }

    /// Content types of the request bodies, for the paths that take one.
    pub fn media_types(&self) -> MediaTypes {
        let of = |one: &Operation| Some((one.path.clone(), one.doc.request.as_ref()?.content_type));
        self.operations.iter().filter_map(of).collect()
    }

    /// Permissions that the routes need.
    pub fn policies(&self) -> Policies {
        Policies::new(self.operations.iter().chain([&document_operation()]))
    }

    /// Builds the router and adds the route of the OpenAPI document.
    pub fn into_router(mut self) -> Router<Arc<Node>> {
        self.operations.push(document_operation());
        // Rendering it at once would slow each start of a node.
        let render =
            move || axum::body::Bytes::from(openapi::document(&self.operations).to_string());
        let document = Arc::new(LazyLock::new(render));
        let serve_document = move || {
            let document = LazyLock::force(&document).clone();
            async move { ([(header::CONTENT_TYPE, "application/json")], document).into_response() }
        };
        self.router.route(DOCUMENT, routing::get(serve_document))
    }

    /// Descriptions of the routes added so far.
    #[cfg(test)]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }
}

/// Gives all handlers one type, so that axum's services are compiled once and not for each route.
#[derive(Clone)]
struct BoxedHandler(Arc<HandlerFn>);

type HandlerFn = dyn Fn(Request, Arc<Node>) -> BoxFuture<'static, Response> + Send + Sync;

impl BoxedHandler {
    fn new<T>(handler: impl Handler<T, Arc<Node>>) -> Self {
        Self(Arc::new(move |request, node| {
            Box::pin(handler.clone().call(request, node))
        }))
    }
}

impl Handler<(), Arc<Node>> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, node: Arc<Node>) -> Self::Future {
        self.0(request, node)
    }
}

fn document_operation() -> Operation {
    let doc = RouteDoc::new("Get this document.")
        .needs(Permission::Login)
        .response_like(json!({"openapi": "3.1.0"}));
    Operation {
        method: HttpMethod::Get,
        path: DOCUMENT.to_owned(),
        doc,
    }
}
