//! Log levels of this broker as a config resource: IncrementalAlterConfigs and DescribeConfigs of
//! type 8.

use crate::codes::Failure;
use crate::service::Broker;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use millstream_metadata::configs::{Alter, Operation};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_telemetry::{Error, loggers};

/// Kafka's number for the source "dynamic broker logger config".
const SOURCE: i8 = 6;

impl Broker {
    /// Sets the levels of this broker's loggers, all or none.
    pub(crate) fn alter_loggers(changes: Vec<Alter>, validate_only: bool) -> Result<(), Failure> {
        let mut levels = Vec::with_capacity(changes.len());
        for Alter {
            name: logger,
            operation,
        } in changes
        {
            let level = match operation {
                Operation::Delete => None,
                Operation::Set(level) => Some(level),
                Operation::Append(_) | Operation::Subtract(_) => {
                    let message =
                        format!("the level of {logger:?} is not a list: set it or delete it");
                    return Err(Failure::new(ResponseError::InvalidRequest, message));
                }
            };
            loggers::check(&logger, level.as_deref()).map_err(failure)?;
            levels.push((logger, level));
        }
        if validate_only {
            return Ok(());
        }
        loggers::set(&levels).map_err(failure)
    }

    /// Returns the current levels.
    pub(crate) fn loggers(
        &self,
        name: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
        self.check_is_this_broker(name)?;
        let entries = loggers::levels().into_iter().map(|(logger, level)| {
            DescribeConfigsResourceResult::default()
                .with_name(StrBytes::from_string(logger))
                .with_value(Some(StrBytes::from_static_str(level)))
                .with_config_source(SOURCE)
                .with_documentation(Some(StrBytes::default()))
        });
        Ok(entries.collect())
    }
}

fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::RootLevel => ResponseError::InvalidRequest,
        Error::UnknownLogger { .. } | Error::UnknownLevel { .. } | Error::Filter { .. } => {
            ResponseError::InvalidConfig
        }
        Error::NotInitialized | Error::AlreadyInitialized => ResponseError::UnknownServerError,
    };
    Failure::new(code, error.to_string())
}
