//! Errors of tables.

use arrow::error::ArrowError;
use millstream_runtime::Runtime;
use millstream_types::ErrorKind;
use parquet::errors::ParquetError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] millstream_store::Error),
    /// An object of a table is missing, or differs from what was written.
    #[error(
        "table {table}: {object} {problem}; restore it from a copy of the bucket, or run `millstream lake rebuild {table}`"
    )]
    Damaged {
        table: String,
        object: String,
        problem: String,
    },
    #[error("table {table}: another writer has committed first; this one reads the table again")]
    Conflict { table: String },
    #[error(
        "table {table} was not rebuilt, because that would delete {loss}; to give them up, run `millstream lake rebuild {table} --accept-loss`"
    )]
    Loss { table: String, loss: String },
    /// Iceberg's metadata has absolute URLs, so a copy of a table still refers to the original.
    #[error(
        "table {table} was written at {from}, but is now at {to}; give all nodes the former tier.url, or run `millstream lake rebuild {table}`"
    )]
    Moved {
        table: String,
        from: String,
        to: String,
    },
    #[error("table {table}: {problem}")]
    Unsupported { table: String, problem: String },
    /// An outside catalog or its store has failed.
    #[error("{message}")]
    Catalog { kind: ErrorKind, message: String },
    /// The node is stopping, or a computation has panicked.
    #[error("{0}")]
    Compute(String),
    #[error("Iceberg metadata: {0}")]
    Iceberg(String),
    #[error("conversion of a table's rows: {0}")]
    Arrow(#[from] ArrowError),
    #[error("file of a table: {0}")]
    Parquet(#[from] ParquetError),
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Store(error) => error.kind(),
            Self::Damaged { .. } => ErrorKind::Corrupt,
            Self::Conflict { .. } => ErrorKind::Conflict,
            Self::Loss { .. } | Self::Moved { .. } | Self::Unsupported { .. } => ErrorKind::Invalid,
            Self::Catalog { kind, .. } => *kind,
            Self::Compute(_) => ErrorKind::Unavailable,
            Self::Iceberg(_) | Self::Arrow(_) | Self::Parquet(_) => ErrorKind::Internal,
        }
    }

    pub(crate) fn iceberg(error: impl ToString) -> Self {
        Self::Iceberg(error.to_string())
    }
}

impl From<iceberg::Error> for Error {
    fn from(error: iceberg::Error) -> Self {
        Self::iceberg(error)
    }
}

/// Runs `work` on a compute thread.
pub(crate) async fn compute<T: Send + 'static>(
    runtime: &Runtime,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let outcome = runtime.compute.run(work).await;
    outcome.map_err(|error| Error::Compute(error.to_string()))?
}
