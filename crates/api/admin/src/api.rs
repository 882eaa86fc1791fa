//! Registration of routes together with their descriptions. One call adds both, so the OpenAPI document describes
//! exactly the routes that are served.

use crate::about::{About, Operation};
use crate::middleware::authorization::{Need, Needs};
use crate::openapi;
use crate::ports::Node;
use axum::Router;
use axum::handler::Handler;
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::{self, MethodRouter};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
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
            pub fn $name<H, T>(self, path: impl Into<String>, handler: H, about: About) -> Self
            where
                H: Handler<T, Arc<Node>>,
                T: 'static,
            {
                self.add(HttpMethod::$method, path.into(), routing::$name(handler), about)
            }
        )*
    };
}

impl Api {
    methods!(get Get, post Post, put Put, patch Patch, delete Delete);

    fn add(mut self, method: HttpMethod, path: String, route: MethodRouter<Arc<Node>>, about: About) -> Self {
        self.router = self.router.route(&path, route);
        self.operations.push(Operation { method, path, about });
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
        let of = |one: &Operation| Some((one.path.clone(), one.about.request.as_ref()?.content_type));
        self.operations.iter().filter_map(of).collect()
    }

    /// Permissions that the routes need.
    pub fn needs(&self) -> Needs {
        Needs::new(self.operations.iter().chain([&document_operation()]))
    }

    /// Builds the router and adds the route of the OpenAPI document.
    pub fn into_router(mut self) -> Router<Arc<Node>> {
        self.operations.push(document_operation());
        let document = Arc::new(openapi::document(&self.operations));
        let show = move || {
            let document = document.clone();
            async move { ([(header::CONTENT_TYPE, "application/json")], document.to_string()).into_response() }
        };
        self.router.route(DOCUMENT, routing::get(show))
    }

    /// Descriptions of the routes added so far.
    #[cfg(test)]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }
}

fn document_operation() -> Operation {
    let about = About::new("Get this document.").needs(Need::Login).shows(json!({"openapi": "3.1.0"}));
    Operation { method: HttpMethod::Get, path: DOCUMENT.to_owned(), about }
}
