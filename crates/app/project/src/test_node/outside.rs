//! The outside world of a test node: answers to HTTP requests, and environment variables.

#![cfg_attr(
    not(feature = "functions"),
    allow(dead_code, reason = "only functions send requests")
)]

use bytes::Bytes;
use millstream_command::Error;
use millstream_runtime::Publish;
use millstream_server::Environment;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Value of the variables that a test does not set.
const DEFAULT_VARIABLE: &str = "test-secret";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

#[derive(Default)]
pub struct Outside(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// Answers by `METHOD URL`. A final `*` stands for any rest.
    answers: BTreeMap<String, Answer>,
    variables: BTreeMap<String, String>,
    /// The first request without an answer.
    unanswered: Option<String>,
}

impl Outside {
    pub fn add_answers(&self, answers: &BTreeMap<String, Answer>) {
        self.0
            .publish_with(|state| state.answers.extend(answers.clone()));
    }

    pub fn set_variables(&self, variables: &BTreeMap<String, String>) {
        self.0
            .publish_with(|state| state.variables.clone_from(variables));
    }

    pub(super) fn environment(self: Arc<Self>) -> Environment {
        Arc::new(move |name: &str| {
            let given = self.0.borrow().variables.get(name).cloned();
            given.or_else(|| Some(DEFAULT_VARIABLE.to_owned()))
        })
    }

    #[cfg(feature = "functions")]
    pub(super) fn answers(self: Arc<Self>) -> millstream_function::Answers {
        use millstream_function::{HttpRequest, HttpResponse};
        Arc::new(move |request: &HttpRequest| {
            match self.answer(format!("{} {}", request.method, request.url)) {
                Some(answer) => HttpResponse {
                    status: answer.status,
                    headers: answer.headers,
                    body: answer.body,
                },
                None => HttpResponse::refused("the test has no answer to this request"),
            }
        })
    }

    /// Fails if a request has got no answer.
    pub(super) fn check(&self) -> Result<(), Error> {
        match &self.0.borrow().unanswered {
            Some(request) => Err(Error::Node(format!(
                "a function has sent a request that has no answer; add one: http.{request:?} = {{ json = {{}} }}"
            ))),
            None => Ok(()),
        }
    }

    /// Returns when a request has got no answer.
    pub(super) async fn unanswered(&self) -> Error {
        let mut changes = self.0.subscribe();
        loop {
            if let Err(error) = self.check() {
                return error;
            }
            // This value is the sender, so the channel stays open.
            changes.changed().await.ok();
        }
    }

    /// Returns the answer to exactly this request, or else the one with the longest prefix.
    fn answer(&self, request: String) -> Option<Answer> {
        let rank = |pattern: &String| match pattern.strip_suffix('*') {
            _ if *pattern == request => Some(usize::MAX),
            Some(prefix) if request.starts_with(prefix) => Some(prefix.len()),
            _ => None,
        };
        let state = self.0.borrow();
        let matching = state.answers.iter();
        let best = matching
            .filter_map(|(pattern, answer)| Some((rank(pattern)?, answer)))
            .max_by_key(|(rank, _)| *rank);
        let answer = best.map(|(_, answer)| answer.clone());
        drop(state);
        if answer.is_none() {
            self.0.publish_with(|state| {
                state.unanswered.get_or_insert(request);
            });
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_answer_wins() {
        let outside = Outside::default();
        let answer = |(pattern, status): (&str, u16)| {
            let answer = Answer {
                status,
                headers: Vec::new(),
                body: Bytes::new(),
            };
            (pattern.to_owned(), answer)
        };
        let patterns = [("GET a/*", 1), ("GET a/b*", 2), ("GET a/b", 3)];
        outside.add_answers(&patterns.map(answer).into());
        for (request, status) in [("GET a/c", 1), ("GET a/bc", 2), ("GET a/b", 3)] {
            assert_eq!(outside.answer(request.to_owned()).unwrap().status, status);
        }
        assert!(outside.check().is_ok());
        assert_eq!(outside.answer("POST a/b".to_owned()), None);
        let error = outside.check().unwrap_err().to_string();
        assert!(error.contains(r#"http."POST a/b" ="#), "{error}");
    }
}
