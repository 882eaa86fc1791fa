//! Refusals of a page's request. Anyone can read their messages, so only those about the request
//! itself name a view.

use axum::http::StatusCode;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("this needs a valid token in the header \"Authorization: Bearer TOKEN\", but {reason}")]
    NoToken { reason: String },
    #[error(
        "no view of this name has the option live, or the token lacks the claim that the option names: a text, a number, or a list of up to 100"
    )]
    NotServed,
    #[error("this listener serves only GET /v1/shape; the node's API is at http.listener")]
    NoRoute,
    #[error(
        "the rows have more than {limit} bytes; ask for fewer with where or columns, or give the view a key that narrows them"
    )]
    TooLarge { limit: usize },
    #[error("the node has reached its limit of {what}; try again")]
    Busy { what: &'static str },
    /// The cause can name topics and quote records, so it is only logged.
    #[error(
        "the view can't be read at the moment; try again, and see the node's log for the cause"
    )]
    Unavailable { cause: String },
}

impl Error {
    pub(crate) fn unavailable(cause: impl ToString) -> Self {
        let cause = cause.to_string();
        Self::Unavailable { cause }
    }

    /// Clients retry after 429 and 503, and end their stream after the others.
    pub(crate) const fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) | Self::TooLarge { .. } => StatusCode::BAD_REQUEST,
            Self::NoToken { .. } => StatusCode::UNAUTHORIZED,
            Self::NotServed | Self::NoRoute => StatusCode::NOT_FOUND,
            Self::Busy { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl From<millstream_sql::Error> for Error {
    fn from(error: millstream_sql::Error) -> Self {
        Self::unavailable(error)
    }
}

impl From<millstream_task::Error> for Error {
    fn from(error: millstream_task::Error) -> Self {
        Self::unavailable(error)
    }
}
