//! The stored connections to S3, for `read_parquet`.

use millstream_access::Access;
use millstream_events::{Authorization, Connection};
use millstream_secret::{Environment, resolve};
use millstream_sql::{BucketConnections, BucketKeys, Error};
use millstream_task::Error as TaskError;
use serde_json::json;
use std::sync::Arc;

pub struct StoredBuckets {
    pub access: Arc<Access>,
    pub environment: Environment,
}

impl BucketConnections for StoredBuckets {
    fn urls(&self) -> Vec<(String, String)> {
        let all = self.access.documents::<Connection>().into_iter();
        all.filter_map(|document| match document.spec.authorization {
            Authorization::S3 { url, .. } => Some((document.name, url)),
            _ => None,
        })
        .collect()
    }

    fn keys(&self, name: &str) -> Result<BucketKeys, Error> {
        let stored = self.access.document::<Connection>(name)?.spec.authorization;
        let (resolved, _) =
            resolve(&json!(stored), &[], &self.environment).map_err(TaskError::from)?;
        match serde_json::from_value::<Authorization>(resolved) {
            Ok(Authorization::S3 {
                access_key_id,
                secret_access_key,
                region,
                endpoint,
                ..
            }) => Ok(BucketKeys {
                access_key_id,
                secret_access_key,
                region,
                endpoint,
            }),
            _ => Err(Error::Invalid {
                reason: format!("the connection {name:?} was replaced; run the query again"),
            }),
        }
    }
}
