//! The operations of `topic` and `group`, over a node's HTTP API or Kafka's protocol. Both use the
//! API's JSON.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::LocalBoxStream;
use millstream_command::Error;
use millstream_command::http::{self, rows, segment};
use millstream_kafka_client::{Client, Log};
use millstream_operations::{Consume, Records};
use millstream_runtime::Runtime;
use millstream_schema::{Registered, SchemaLookup};
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Once};

pub enum Backend {
    Node(http::Client),
    Kafka(Client),
}

/// Appends records to one topic.
pub enum Appender<'a> {
    Node {
        client: &'a http::Client,
        path: String,
    },
    Kafka {
        topic: String,
        log: Arc<Log>,
        records: Records,
    },
}

impl Backend {
    /// Returns the client of the node, for a `command` that Kafka's protocol does not serve.
    pub fn node(&self, command: &str) -> Result<&http::Client, Error> {
        match self {
            Self::Node(client) => Ok(client),
            Self::Kafka(_) => Err(Error::Usage(format!(
                "{command} needs the HTTP API of a node: name it with --http instead of --brokers"
            ))),
        }
    }

    pub async fn topics(&self) -> Result<Vec<Value>, Error> {
        match self {
            Self::Node(client) => client.get("/v1/topics").await.map(rows),
            Self::Kafka(client) => Ok(client.topics().await?),
        }
    }

    pub async fn topic(&self, name: &str) -> Result<Value, Error> {
        match self {
            Self::Node(client) => client.get(&topic_path(name)).await,
            Self::Kafka(client) => Ok(client.topic(name).await?),
        }
    }

    pub async fn create_topic(&self, topic: &Value) -> Result<Value, Error> {
        match self {
            Self::Node(client) => client.call(Method::POST, "/v1/topics", topic).await,
            Self::Kafka(client) => Ok(client.create_topic(&convert_via_json(topic)?).await?),
        }
    }

    pub async fn alter_topic(&self, name: &str, change: &Value) -> Result<Value, Error> {
        match self {
            Self::Node(client) => client.call(Method::PATCH, &topic_path(name), change).await,
            Self::Kafka(client) => Ok(client.alter_topic(name, &convert_via_json(change)?).await?),
        }
    }

    pub async fn delete_topic(&self, name: &str, force: bool) -> Result<(), Error> {
        match self {
            _ if force => {
                let path = format!("{}?force=true", topic_path(name));
                self.node("delete --force")?.delete(&path).await.map(drop)
            }
            Self::Node(client) => client.delete(&topic_path(name)).await.map(drop),
            Self::Kafka(client) => Ok(client.delete_topic(name).await?),
        }
    }

    pub async fn groups(&self) -> Result<Vec<Value>, Error> {
        match self {
            Self::Node(client) => client.get("/v1/groups").await.map(rows),
            Self::Kafka(client) => Ok(client.groups().await?),
        }
    }

    pub async fn group(&self, name: &str) -> Result<Value, Error> {
        match self {
            Self::Node(client) => client.get(&group_path(name)).await,
            Self::Kafka(client) => Ok(client.group(name).await?),
        }
    }

    pub async fn reset_group(&self, name: &str, reset: &Value) -> Result<Value, Error> {
        match self {
            Self::Node(client) => {
                client
                    .call(Method::POST, &(group_path(name) + "/reset"), reset)
                    .await
            }
            Self::Kafka(client) => Ok(client.reset_group(name, &convert_via_json(reset)?).await?),
        }
    }

    pub async fn delete_group(&self, name: &str) -> Result<(), Error> {
        match self {
            Self::Node(client) => client.delete(&group_path(name)).await.map(drop),
            Self::Kafka(client) => Ok(client.delete_group(name).await?),
        }
    }

    /// Returns the selected records as JSON lines. A piece can end within a line.
    pub async fn read(
        &self,
        name: &str,
        query: &Consume,
    ) -> Result<LocalBoxStream<'static, Result<Bytes, Error>>, Error> {
        match self {
            Self::Node(client) => {
                let request = client.request(Method::GET, &(topic_path(name) + "/records")).query(query);
                let advice = if query.follow { "" } else { "; run the command again, with --since or --from to skip printed records" };
                let cut_off = move |error: reqwest::Error| Error::Unavailable(format!("the records were cut off ({error}), because a node has stopped or the connection was lost{advice}"));
                Ok(client.send_retriable(request).await?.bytes_stream().map(move |piece| piece.map_err(cut_off)).boxed_local())
            }
            Self::Kafka(_) if query.function.is_some() => Err(Error::Usage(
                "--function runs on a Millstream node: name one with --http".to_owned(),
            )),
            Self::Kafka(_) if query.condition.is_some() => Err(Error::Usage(
                "--where needs the SQL engine of a Millstream node: name one with --http, or select with --key, --since and --until, or pipe `-o json --decode` to jq".to_owned(),
            )),
            Self::Kafka(client) => {
                let failed = |error: millstream_kafka_client::Error| Error::of_kind(error.kind, error.message);
                let log = open(client, name).await.map_err(failed)?;
                let reader = records(log).read(name, query, None, None).await.map_err(failed)?;
                let pieces = futures::stream::try_unfold(reader, move |mut reader| async move {
                    let lines = reader.next().await.map_err(failed)?;
                    Ok::<_, Error>(lines.map(|lines| (lines, reader)))
                });
                Ok(pieces.boxed_local())
            }
        }
    }

    /// See [`http::Client::warn_if_unresponsive`]. Requests to brokers have timeouts instead.
    pub async fn warn_if_unresponsive(&self) -> Infallible {
        match self {
            Self::Node(client) => client.warn_if_unresponsive().await,
            Self::Kafka(_) => std::future::pending().await,
        }
    }

    /// Fails if the topic does not exist, so that the user learns it before typing the first line.
    pub async fn appender(&self, name: &str) -> Result<Appender<'_>, Error> {
        match self {
            Self::Node(client) => {
                self.topic(name).await?;
                Ok(Appender::Node {
                    client,
                    path: topic_path(name) + "/records",
                })
            }
            Self::Kafka(client) => {
                let log = open(client, name).await?;
                log.check_producer(name).await?;
                Ok(Appender::Kafka {
                    topic: name.to_owned(),
                    records: records(log.clone()),
                    log,
                })
            }
        }
    }
}

impl Appender<'_> {
    /// Appends the records of a request. `Error::Node` refuses only this request; other errors end
    /// the command.
    pub async fn append<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T, Error> {
        match self {
            Self::Node { client, path } => {
                let response = client
                    .send(client.request(Method::POST, path).json(request))
                    .await?;
                response
                    .json()
                    .await
                    .map_err(|error| Error::Local(error.to_string()))
            }
            Self::Kafka {
                topic,
                log,
                records,
            } => {
                log.check_producer(topic)
                    .await
                    .map_err(|error| Error::Local(error.message))?;
                convert_via_json(&records.append(topic, &convert_via_json(request)?).await?)
            }
        }
    }
}

fn topic_path(name: &str) -> String {
    format!("/v1/topics/{}", segment(name))
}

fn group_path(name: &str) -> String {
    format!("/v1/groups/{}", segment(name))
}

/// Converts a body to the type that its receiver would parse. It goes through text, which keeps raw
/// JSON unchanged.
fn convert_via_json<T: DeserializeOwned>(body: &impl Serialize) -> Result<T, Error> {
    let converted = serde_json::to_vec(body).and_then(|text| serde_json::from_slice(&text));
    converted.map_err(|error| Error::Local(error.to_string()))
}

async fn open(client: &Client, name: &str) -> Result<Arc<Log>, millstream_kafka_client::Error> {
    Log::open(client, BTreeSet::from([name.to_owned()]))
        .await
        .map(Arc::new)
}

fn records(log: Arc<Log>) -> Records {
    Records {
        runtime: Runtime::real(),
        topics: log,
        lookup: Arc::new(NoRegistry(Once::new())),
    }
}

/// A registry without schemas. It tells the user once when a record refers to one.
struct NoRegistry(Once);

impl SchemaLookup for NoRegistry {
    fn latest(&self, _: &str) -> Option<Registered> {
        None
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        if id > 0 {
            self.0.call_once(|| {
                eprintln!(
                    "note: a record seems to use schema {id}, but --brokers has no schema registry, so it is printed as stored; --raw hides this note"
                );
            });
        }
        None
    }

    fn version_ids(&self, _: &str) -> Vec<(i32, i32)> {
        Vec::new()
    }

    fn by_version(&self, _: &str, _: i32) -> Option<Registered> {
        None
    }
}
