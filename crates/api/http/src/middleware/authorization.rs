//! Enforces the permission that each route declares, and writes changes to the audit log. A route
//! without a declaration needs an administrator.

use crate::console;
use crate::middleware::authentication::challenge;
use crate::response::error_response;
use crate::route_doc::Operation;
use axum::Extension;
use axum::extract::{FromRequestParts, MatchedPath, RawPathParams, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use millstream_access::{Caller, Right, Transfer};
use millstream_task::Error;
use millstream_types::ErrorKind;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::openapi::HttpMethod;

/// Permission that a route needs.
#[derive(Clone, Copy)]
pub enum Permission {
    /// The route is public.
    Public,
    /// Every user may call the route. The handler checks, filters and performs with its [`Caller`].
    Login,
    /// A right that does not depend on the request.
    Right(Right<'static>),
    /// A right on the resource that the first path parameter names.
    OnResource(fn(&str) -> Right<'_>),
}

/// Authorization of a route.
#[derive(Clone, Copy)]
pub struct Policy {
    pub permission: Permission,
    /// Set if successful requests, except GET and HEAD, are written to the audit log.
    pub is_audited: bool,
    /// Set if the request or the response has records, which count against a byte quota.
    pub transfer: Option<Transfer>,
}

impl Policy {
    pub const ADMIN: Self = Self::of(Permission::Right(Right::Admin));

    pub const fn of(permission: Permission) -> Self {
        Self {
            permission,
            is_audited: matches!(permission, Permission::Right(_) | Permission::OnResource(_)),
            transfer: None,
        }
    }
}

/// Policies of all routes by path.
pub struct Policies(BTreeMap<String, Vec<(HttpMethod, Policy)>>);

impl Policies {
    pub fn new<'a>(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let mut paths: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for Operation { method, path, doc } in operations {
            paths
                .entry(path.clone())
                .or_default()
                .push((method.clone(), doc.policy));
        }
        Self(paths)
    }

    pub fn of(&self, request: &Parts) -> Policy {
        let Some(route) = request.extensions.get::<MatchedPath>() else {
            return Policy::of(if console::has_file(request.uri.path()) {
                Permission::Public
            } else {
                Permission::Login
            });
        };
        let method = match request.method {
            Method::GET | Method::HEAD => HttpMethod::Get,
            Method::POST => HttpMethod::Post,
            Method::PUT => HttpMethod::Put,
            Method::PATCH => HttpMethod::Patch,
            Method::DELETE => HttpMethod::Delete,
            _ => return Policy::ADMIN,
        };
        let mut methods = self.0.get(route.as_str()).into_iter().flatten();
        methods
            .find(|(known, _)| *known == method)
            .map_or(Policy::ADMIN, |(_, policy)| *policy)
    }
}

/// Runs the request if the caller has the permission of its route.
pub async fn enforce(
    State(policies): State<Arc<Policies>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let Policy {
        permission,
        is_audited,
        ..
    } = policies.of(&parts);
    match check(&caller, permission, &mut parts).await {
        Ok(()) => {}
        Err(error) if caller.lacks_login() => return challenge(parts.uri.path(), error),
        Err(error) => return error_response(parts.uri.path(), error),
    }
    let request = Request::from_parts(parts, body);
    if !is_audited || request.method().is_safe() {
        return next.run(request).await;
    }
    let uri = request.uri().clone();
    let performed = caller.perform_steps(|steps| async move {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let response = next.run(request).await;
        if response.status().is_success() {
            steps.done(method.as_str(), &path);
        }
        Ok(response)
    });
    performed
        .await
        .unwrap_or_else(|error| error_response(uri.path(), error))
}

async fn check(caller: &Caller, permission: Permission, request: &mut Parts) -> Result<(), Error> {
    match permission {
        Permission::Public => Ok(()),
        Permission::Login => caller.require_login(),
        Permission::Right(right) => caller.require(right),
        Permission::OnResource(right) => {
            let parameters = RawPathParams::from_request_parts(request, &()).await;
            let parameters =
                parameters.map_err(|error| Error::new(ErrorKind::Invalid, error.body_text()))?;
            caller.require(
                parameters
                    .iter()
                    .next()
                    .map_or(Right::Admin, |(_, name)| right(name)),
            )
        }
    }
}
