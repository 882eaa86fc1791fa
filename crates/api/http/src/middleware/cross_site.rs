//! Rejects cross-site requests from browsers. A node without users trusts every browser on its
//! machine, and browsers add cookies and client certificates to requests of any page.
//!
//! A web page may send GET and POST requests to any server without a preflight (a "simple" request
//! of the Fetch standard), although it cannot read the response. For any other method, header or
//! content type the browser first sends OPTIONS, which no route allows. Three checks are therefore
//! enough: the `Host` header ([`Hosts`]), the `Origin` and `Sec-Fetch-Site` headers that browsers
//! add, and the content type, which must be one that a simple request cannot have.

use crate::api::MediaTypes;
use crate::hosts::{Hosts, host_of};
use crate::ports::Node;
use crate::response::error_response;
use crate::sqs::refuse_xml_protocol;
use axum::body::HttpBody;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, Method, Uri, header};
use axum::middleware::Next;
use axum::response::Response;
use millstream_task::Error;
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Content types that a simple request can have.
const SIMPLE_CONTENT_TYPES: [&str; 3] = [
    "text/plain",
    "application/x-www-form-urlencoded",
    "multipart/form-data",
];
/// Header of CloudEvents in binary mode, whose content type is that of the event's data. A simple
/// request cannot have it.
const CLOUD_EVENT_HEADER: &str = "ce-specversion";

/// Rejects the request if a page of another site may have sent it.
pub async fn refuse_cross_site(
    State((node, types)): State<(Arc<Node>, Arc<MediaTypes>)>,
    request: Request,
    next: Next,
) -> Response {
    let has_body = request.body().size_hint().exact() != Some(0);
    let origin = RequestOrigin {
        method: request.method(),
        uri: request.uri(),
        headers: request.headers(),
        has_body,
    };
    let expected = || {
        let route = request.extensions().get::<MatchedPath>()?;
        types.get(route.as_str()).copied()
    };
    match origin.check(&node.hosts, expected) {
        Ok(()) => next.run(request).await,
        Err(error) => refuse_xml_protocol(request.headers())
            .unwrap_or_else(|| error_response(request.uri().path(), error)),
    }
}

/// Parts of a request that reveal its origin.
struct RequestOrigin<'a> {
    method: &'a Method,
    uri: &'a Uri,
    headers: &'a HeaderMap,
    has_body: bool,
}

impl<'a> RequestOrigin<'a> {
    /// Rejects requests that a page of another site could have sent. `expected` is the content type
    /// that the route documents.
    fn check(
        &self,
        hosts: &Hosts,
        expected: impl FnOnce() -> Option<&'static str>,
    ) -> Result<(), Error> {
        self.check_host(hosts)?;
        self.check_origin(hosts)?;
        if matches!(*self.method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return Ok(());
        }
        self.check_content_type(expected)
    }

    fn header(&self, name: impl header::AsHeaderName) -> Option<&'a str> {
        self.headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    }

    fn check_host(&self, hosts: &Hosts) -> Result<(), Error> {
        let uri_host = self.uri.authority().map(axum::http::uri::Authority::as_str);
        let header_hosts = self
            .headers
            .get_all(header::HOST)
            .iter()
            .map(|value| value.to_str().unwrap_or_default());
        let Some(unknown) = uri_host
            .into_iter()
            .chain(header_hosts)
            .map(host_of)
            .find(|host| !hosts.allows(host))
        else {
            return Ok(());
        };
        let message = format!(
            "{unknown:?} is not a name of this node: use localhost or its IP address, or add the name to the node's option http.hosts"
        );
        Err(Error::new(ErrorKind::Unauthorized, message))
    }

    fn check_origin(&self, hosts: &Hosts) -> Result<(), Error> {
        let refused = |page: &str| {
            let message = format!(
                "web pages of {page} have no access to this node: send the request from a program, or let the page read a view with the option live through the node's live.listener. A proxy in front of the console needs its name in http.hosts"
            );
            Err(Error::new(ErrorKind::Unauthorized, message))
        };
        if let Some(origin) = self.header(header::ORIGIN) {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            let own = self
                .header(header::HOST)
                .or_else(|| self.uri.authority().map(axum::http::uri::Authority::as_str));
            let is_own = authority.is_some_and(|authority| {
                own.is_some_and(|own| own.eq_ignore_ascii_case(authority))
                    || hosts.is_listed(host_of(authority))
            });
            return if is_own {
                Ok(())
            } else {
                refused(&format!("another origin ({origin:?})"))
            };
        }
        let is_foreign = matches!(
            self.header("sec-fetch-site"),
            Some("cross-site" | "same-site")
        );
        // A followed link shows the response to the user, and the linking page cannot read it.
        let is_link =
            *self.method == Method::GET && self.header("sec-fetch-mode") == Some("navigate");
        if is_foreign && !is_link {
            refused("another site")
        } else {
            Ok(())
        }
    }

    fn check_content_type(
        &self,
        expected: impl FnOnce() -> Option<&'static str>,
    ) -> Result<(), Error> {
        if self.headers.contains_key(CLOUD_EVENT_HEADER) {
            return Ok(());
        }
        let given = self
            .header(header::CONTENT_TYPE)
            .map(|value| value.split(';').next().unwrap_or_default().trim());
        let is_simple = match given {
            Some(given) => {
                given.is_empty()
                    || SIMPLE_CONTENT_TYPES
                        .iter()
                        .any(|simple| simple.eq_ignore_ascii_case(given))
            }
            None => self.has_body,
        };
        if !is_simple {
            return Ok(());
        }
        let expected = expected().unwrap_or("application/json");
        let given = given.map_or_else(
            || "a body without a content type".to_owned(),
            |given| format!("the content type {given:?}, which any web page could send"),
        );
        let message = format!(
            "{} {} does not take {given}: set content-type: {expected}",
            self.method,
            self.uri.path()
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderName, HeaderValue};

    /// Checks a request given as words: `METHOD`, `body` if it has one, and `name: value` for
    /// headers.
    fn check_request(words: &[&str]) -> Result<(), String> {
        let method: Method = words[0].parse().unwrap();
        let mut headers =
            HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("localhost:9080"))]);
        for (name, value) in words.iter().filter_map(|word| word.split_once(": ")) {
            headers.insert(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        let uri = "/v1/rules/large/reset".parse().unwrap();
        let origin = RequestOrigin {
            method: &method,
            uri: &uri,
            headers: &headers,
            has_body: words.contains(&"body"),
        };
        let hosts = Hosts::new(["proxy.corp.example".to_owned()], false);
        origin
            .check(&hosts, || Some("application/json"))
            .map_err(|error| error.message)
    }

    #[test]
    fn non_browser_clients_are_allowed() {
        for words in [
            &["GET"][..],
            &["GET", "host: 127.0.0.1:9080"],
            &["GET", "host: proxy.corp.example"],
            &["POST"],
            &["DELETE"],
            &["POST", "body", "content-type: application/json"],
            &[
                "POST",
                "body",
                "content-type: application/json; charset=utf-8",
            ],
            &[
                "POST",
                "body",
                "content-type: application/vnd.schemaregistry.v1+json",
            ],
            &[
                "POST",
                "body",
                "content-type: application/cloudevents-batch+json",
            ],
            &[
                "POST",
                "body",
                "content-type: text/plain",
                "ce-specversion: 1.0",
            ],
            &["PUT", "body", "content-type: application/wasm"],
        ] {
            assert_eq!(check_request(words), Ok(()), "{words:?}");
        }
    }

    #[test]
    fn own_and_listed_origins_are_allowed() {
        for words in [
            &[
                "POST",
                "origin: http://localhost:9080",
                "sec-fetch-site: same-origin",
            ][..],
            &[
                "POST",
                "origin: https://proxy.corp.example",
                "host: 127.0.0.1:9080",
            ],
            &[
                "GET",
                "sec-fetch-site: cross-site",
                "sec-fetch-mode: navigate",
            ],
            &["GET", "sec-fetch-site: none", "sec-fetch-mode: navigate"],
        ] {
            assert_eq!(check_request(words), Ok(()), "{words:?}");
        }
    }

    #[test]
    fn a_page_of_another_site_is_refused() {
        for (words, expected) in [
            (
                &["POST", "body", "content-type: text/plain"][..],
                "does not take the content type \"text/plain\"",
            ),
            (
                &["POST", "body", "content-type: Text/Plain ;application/json"],
                "set content-type: application/json",
            ),
            (
                &["POST", "content-type: application/x-www-form-urlencoded"],
                "set content-type",
            ),
            (
                &[
                    "POST",
                    "body",
                    "content-type: multipart/form-data; boundary=x",
                ],
                "set content-type",
            ),
            (&["POST", "body"], "a body without a content type"),
            (
                &[
                    "POST",
                    "body",
                    "content-type: application/json",
                    "origin: http://evil.example",
                ],
                "http://evil.example",
            ),
            (&["POST", "origin: null"], "\"null\""),
            (
                &["POST", "origin: http://localhost:3000"],
                "http://localhost:3000",
            ),
            (
                &["DELETE", "origin: http://localhost.evil.example:9080"],
                "evil",
            ),
            (&["OPTIONS", "origin: http://evil.example"], "evil"),
            (
                &[
                    "POST",
                    "sec-fetch-site: cross-site",
                    "sec-fetch-mode: navigate",
                ],
                "another site",
            ),
            (
                &[
                    "GET",
                    "sec-fetch-site: same-site",
                    "sec-fetch-mode: no-cors",
                ],
                "another site",
            ),
            (
                &["GET", "host: evil.example:9080"],
                "\"evil.example\" is not a name of this node",
            ),
            (
                &["POST", "host: evil.example", "origin: http://evil.example"],
                "http.hosts",
            ),
        ] {
            let error = check_request(words).unwrap_err();
            assert!(error.contains(expected), "{words:?}: {error}");
        }
    }
}
