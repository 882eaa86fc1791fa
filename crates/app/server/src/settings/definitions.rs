//! Definitions of the options that Kafka does not have, and of those Kafka options that configure a
//! node.

use millstream_types::ConfigType::{Boolean, Int, List, Long, String as Text};
use millstream_types::{BROKER_CONFIGS, ConfigDef, LISTENER_PREFIX, TLS_CONFIGS, TOPIC_CONFIGS};

/// Options of a node except [`TLS_CONFIGS`], sorted by name.
const NODE_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(
        "advertised.listeners",
        List,
        "",
        "Addresses that the node advertises to clients: NAME://HOST:PORT, separated by commas. Listeners without an entry advertise their own address, or the machine's host name or primary address if they listen on all addresses.",
    )
    .unset_by_default(),
    ConfigDef::new(
        "allow.unauthenticated.remote",
        Boolean,
        "false",
        "Allows listeners without authentication to accept connections from other machines.",
    ),
    ConfigDef::new(
        "auto.leader.rebalance.enable",
        Boolean,
        "true",
        "Spreads the leaders of each topic evenly over the nodes, and moves them back after a restart. Set it on all nodes.",
    ),
    ConfigDef::new(
        "broker.rack",
        Text,
        "",
        "Rack of this node, for replica placement and for fetching from the closest replica.",
    )
    .unset_by_default(),
    ConfigDef::new(
        "broker.session.timeout.ms",
        Int,
        "2000",
        "Milliseconds without a heartbeat after which the controller fences a node and moves its partitions. A higher value tolerates longer pauses and delays the failover from a lost machine; an ended process is noticed earlier. Set it on all nodes.",
    )
    .min(1000),
    ConfigDef::new(
        "cluster.advertised.listener",
        Text,
        "",
        "HOST:PORT at which the other nodes reach cluster.listener. Defaults to its address, or to this machine's name if it listens on all addresses.",
    ),
    ConfigDef::new(
        "cluster.join",
        List,
        "",
        "HOST:PORT of the cluster.listener of a member, or of several, separated by commas. A node without data joins their cluster at its first start. Later starts do not need it. If all nodes start empty with the same list, the first one in it forms the cluster, also if it is the only one.",
    ),
    ConfigDef::new(
        "cluster.join.token",
        Text,
        "",
        "Token for joining a cluster, as printed by `millstream cluster join-token`. Needed on other machines, and to join a node with users. Prefer the variable MILLSTREAM_CLUSTER_JOIN_TOKEN. Never logged.",
    )
    .secret(),
    ConfigDef::new(
        "cluster.listener",
        Text,
        "127.0.0.1:9093",
        "HOST:PORT for the other nodes of the cluster. Beyond localhost the nodes use TLS and the cluster's own credentials, and a node without data and without cluster.join waits for `millstream cluster init`. If the default port is in use, the node chooses a free one.",
    ),
    ConfigDef::new(
        "connections.max.reauth.ms",
        Long,
        "0",
        "Clients must log in again on the same connection after this many milliseconds, otherwise the connection is closed. 0 disables it.",
    )
    .min(0),
    ConfigDef::new("data.dir", Text, "./millstream-data", "Data folder of the node. It holds the metadata and, unless log.dirs names more folders, all partitions."),
    ConfigDef::new("function.component.bytes", Long, "67108864", "Maximum size of a Wasm component in bytes.")
        .min(1),
    ConfigDef::new(
        "http.hosts",
        List,
        "",
        "Further host names under which clients reach the HTTP listener, as in node.example.com. Requests for other names than these, localhost, the machine's own, those in advertised.listeners and IP addresses are refused: a web page could have sent them.",
    ),
    ConfigDef::new(
        "http.listener",
        Text,
        "127.0.0.1:9080",
        "HOST:PORT of the HTTP listener: console, API, schema registry, metrics and health. Beyond localhost it uses TLS if ssl.keystore.location is set. Options with the prefix `listener.name.http.ssl.` apply to it alone, also on localhost.",
    ),
    ConfigDef::new(
        "lake.delete.delay.ms",
        Long,
        "604800000",
        "Time in milliseconds for which the Iceberg table of a deleted topic stays, so that `millstream tier restore` can bring it back. The lowest value of all nodes counts.",
    )
    .min(0),
    ConfigDef::new(
        "listener.security.protocol.map",
        Text,
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "Security protocol of each listener: NAME:PROTOCOL, separated by commas. Options that start with `sasl.` or `ssl.`, connections.max.reauth.ms, max.connections and max.connection.creation.rate can be set for one listener with the prefix `listener.name.NAME.` (its name in lower case).",
    ),
    ConfigDef::new(
        "listeners",
        List,
        "PLAINTEXT://127.0.0.1:9092",
        "Listeners for Kafka's protocol: NAME://HOST:PORT, separated by commas.",
    ),
    ConfigDef::new("node.id", Int, "1", "Id of this node in its cluster.").min(0),
    ConfigDef::new("node.memory.bytes", Long, "0", "Memory in bytes of the node and its worker processes together. Queries, views, streams, functions and caches share what the log leaves, and other limits follow it. With a higher value, more deployments and queries fit. 0 is the limit of the container, or else 75 % of the machine. The smallest supported size is 512 MiB.").min(0),
    ConfigDef::new(
        "sasl.enabled.mechanisms",
        List,
        "SCRAM-SHA-256,SCRAM-SHA-512",
        "SASL mechanisms that clients can use: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER. PLAIN and OAUTHBEARER send a secret to the node, so use them only over TLS.",
    )
    .one_of(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]),
    ConfigDef::new(
        "sasl.users",
        Text,
        "",
        "Initial users: NAME:PASSWORD, separated by commas. Prefer the variable MILLSTREAM_SASL_USERS. They can log in with PLAIN and SCRAM until credentials are stored for them (`kafka-configs --entity-type users`). Never logged.",
    )
    .secret(),
    ConfigDef::new(
        "sasl.users.file",
        Text,
        "",
        "File with initial users, one NAME:PASSWORD per line. Only the node should be able to read it. A changed file applies without a restart.",
    ),
    ConfigDef::new("sql.concurrency", Int, "8", "Maximum number of concurrent queries. A further query waits for its turn, or replaces one whose client has stopped reading.").min(1),
    ConfigDef::new("sql.distributed.min.records", Long, "9223372036854775807", "A query that scans at least this many records runs on all nodes of a cluster. The default keeps every query on one node, because a distributed query costs about twice the CPU time.").min(1),
    ConfigDef::new(
        "sql.memory.bytes",
        Long,
        "1073741824",
        "Maximum memory of one query in bytes; its worker process may allocate 1.5 times as much plus 128 MiB. With a higher value, fewer joins, sorts and groups need the disk. Below 8 GiB of node.memory.bytes, the default is an eighth of that, and at least 64 MiB.",
    )
    .min(1_048_576),
    ConfigDef::new("sql.spill.bytes", Long, "10737418240", "Maximum disk space of one query in bytes. A query that is too large for sql.memory.bytes runs again with temporary files in the data folder. With 0 it fails instead.").min(0),
    ConfigDef::new("sql.time.ms", Long, "300000", "Queries are cancelled after this many milliseconds. A stream or materialized view gets as much CPU time for each batch.").min(1),
    ConfigDef::new(
        "ssl.client.auth",
        Text,
        "none",
        "Client certificates on TLS listeners: none, requested or required. The certificate's subject becomes the user name.",
    )
    .one_of(&["none", "requested", "required"]),
    ConfigDef::new(
        "ssl.reload.interval.ms",
        Long,
        "10000",
        "Interval in milliseconds at which ssl.keystore.location, ssl.truststore.location and sasl.users.file are checked for changes.",
    )
    .min(10),
    ConfigDef::new(
        "task.commit.interval.ms",
        Long,
        "100",
        "Interval in milliseconds at which functions, streams, connectors and rules commit their outputs and progress. A source with 8 KiB to 1 MiB of new records commits after a third of it. A higher value costs less, delays exactly-once outputs and repeats more work after a crash.",
    )
    .min(1),
    ConfigDef::new(
        "task.dead.letters.bytes",
        Long,
        "268435456",
        "Size in bytes at which a dead-letter topic with retention.ms=-1 stops the deployments that write to it, until its dead letters are sent again or deleted. A higher value lets them go on for longer and needs more disk.",
    )
    .min(1),
    ConfigDef::new("tier.backup.enable", Boolean, "false", "Starts a backup of the whole cluster in tier.url, for `millstream tier restore`. The cluster keeps that decision, also without the option, until `millstream tier backup --end`."),
    ConfigDef::new(
        "tier.backup.interval.ms",
        Long,
        "300000",
        "Interval in milliseconds of the backup's checkpoints. A longer one needs fewer requests, and a restore loses more.",
    )
    .min(100),
    ConfigDef::new(
        "tier.cache.bytes",
        Long,
        "1073741824",
        "Maximum local disk space in bytes for cached files of Iceberg tables.",
    )
    .min(0),
    ConfigDef::new(
        "tier.interval.ms",
        Long,
        "5000",
        "Interval in milliseconds at which closed segments are copied to the object store and expired local copies are deleted.",
    )
    .min(10),
    ConfigDef::new("tier.store.access.key.id", Text, "", "Access key id for the object store. Empty uses AWS_ACCESS_KEY_ID, a web identity, the AWS profile, or the role of the container or instance, in this order.")
        .secret(),
    ConfigDef::new("tier.store.allow.http", Boolean, "false", "Allows unencrypted connections to the object store. AWS_ALLOW_HTTP=true allows them too."),
    ConfigDef::new(
        "tier.store.endpoint",
        Text,
        "",
        "URL of an S3-compatible object store, for example http://127.0.0.1:9000. Empty uses AWS_ENDPOINT_URL, or Amazon S3.",
    ),
    ConfigDef::new("tier.store.options", Text, "", "Further options of the library object_store as NAME=VALUE, separated by commas: encryption and address style of S3, and the credentials of Google Cloud Storage and Azure. Never logged.")
        .secret(),
    ConfigDef::new("tier.store.region", Text, "", "Region of the object store. Empty uses AWS_REGION, the region of the AWS profile, or us-east-1."),
    ConfigDef::new(
        "tier.store.secret.access.key",
        Text,
        "",
        "Secret access key for the object store. Empty uses the secret of the access key id that is in effect. Never logged.",
    )
    .secret(),
    ConfigDef::new(
        "tier.url",
        Text,
        "",
        "Destination of cold segments: a folder, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Empty uses the folder `cold` in the data folder.",
    ),
];

/// All options of a node that are not broker options.
pub fn node_definitions() -> impl Iterator<Item = &'static ConfigDef> {
    NODE_CONFIGS
        .iter()
        .chain(TLS_CONFIGS)
        .chain(super::access::ACCESS_CONFIGS)
        .chain(super::http::CONFIGS)
        .chain(super::postgres::CONFIGS)
        .chain(super::live::CONFIGS)
}

/// All options of a node, sorted by name: its own, the broker's, and the defaults of topic options
/// under their broker names (`log.retention.ms`).
#[must_use]
pub fn all_definitions() -> Vec<(&'static str, &'static ConfigDef)> {
    let mut all: Vec<(&str, &ConfigDef)> = node_definitions()
        .chain(BROKER_CONFIGS)
        .map(|def| (def.name, def))
        .chain(topic_defaults())
        .collect();
    all.sort_by_key(|(name, _)| *name);
    all.dedup_by_key(|(name, _)| *name);
    all
}

/// Options that can be set for a single listener.
const PER_LISTENER_OPTIONS: [&str; 9] = [
    "connections.max.reauth.ms",
    "max.connection.creation.rate",
    "max.connections",
    "sasl.enabled.mechanisms",
    "ssl.client.auth",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.truststore.location",
    "ssl.truststore.type",
];

/// Finds the definition of an option. An option of a single listener has the definition of the
/// general one.
pub(super) fn definition(
    all: &[(&str, &'static ConfigDef)],
    name: &str,
) -> Option<&'static ConfigDef> {
    let per_listener = || {
        let (_, option) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
        PER_LISTENER_OPTIONS.contains(&option).then_some(option)
    };
    let name = per_listener().unwrap_or(name);
    all.iter()
        .find(|(known, _)| *known == name)
        .map(|(_, def)| *def)
}

/// Broker options that only set defaults of topic options.
pub fn topic_defaults() -> impl Iterator<Item = (&'static str, &'static ConfigDef)> {
    TOPIC_CONFIGS
        .iter()
        .filter_map(|def| Some((def.synonym?, def)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_passes_its_own_check() {
        for (name, def) in all_definitions() {
            assert!(def.normalize(def.default).is_ok(), "{name}");
        }
    }

    #[test]
    fn no_option_is_defined_twice() {
        let mut names: Vec<&str> = node_definitions()
            .chain(BROKER_CONFIGS)
            .map(|def| def.name)
            .collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] < pair[1]), "{names:?}");
        let all: Vec<&str> = all_definitions()
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert!(
            all.contains(&"log.retention.ms") && all.contains(&"message.max.bytes"),
            "{all:?}"
        );
    }
}
