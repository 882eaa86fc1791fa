//! Definitions of all metrics of a node. Broker metrics have Kafka's names in the form of its
//! Prometheus exporter.

use crate::definition::Unit::{Bytes, Count, Milliseconds, Seconds};
use crate::definition::{CounterDef, Definition, GaugeDef, HistogramDef, ValueDef};

macro_rules! catalogue {
    ($($kind:ident $id:ident = $name:literal, $unit:ident, [$($label:literal),*], $help:literal;)*) => {
        $(
            #[doc = $help]
            pub static $id: $kind = $kind::new($name, $unit, &[$($label),*], $help);
        )*

        /// All metrics except those of the process, in the order of the catalogue.
        pub static ALL: &[&Definition] = &[$($id.definition()),*];
    };
}

catalogue! {
    CounterDef MESSAGES_IN = "kafka_server_brokertopicmetrics_messagesin_total", Count, ["topic"], "Records appended by producers, without transaction markers.";
    CounterDef BYTES_IN = "kafka_server_brokertopicmetrics_bytesin_total", Bytes, ["topic"], "Bytes of record batches appended by producers.";
    CounterDef BYTES_OUT = "kafka_server_brokertopicmetrics_bytesout_total", Bytes, ["topic"], "Bytes of record batches sent to consumers.";
    CounterDef REPLICATION_BYTES_OUT = "kafka_server_brokertopicmetrics_replicationbytesout_total", Bytes, [], "Bytes of record batches sent to followers.";
    CounterDef PRODUCE_REQUESTS = "kafka_server_brokertopicmetrics_totalproducerequests_total", Count, ["topic"], "Partitions named in produce requests.";
    CounterDef FETCH_REQUESTS = "kafka_server_brokertopicmetrics_totalfetchrequests_total", Count, ["topic"], "Partitions named in fetch requests.";
    CounterDef FAILED_PRODUCE_REQUESTS = "kafka_server_brokertopicmetrics_failedproducerequests_total", Count, ["topic"], "Partitions of produce requests that were answered with an error.";
    CounterDef FAILED_FETCH_REQUESTS = "kafka_server_brokertopicmetrics_failedfetchrequests_total", Count, ["topic"], "Partitions of fetch requests that were answered with an error.";
    CounterDef INVALID_BATCHES = "kafka_server_brokertopicmetrics_invalidmessagecrcrecords_total", Count, ["topic"], "Produced batches that were refused because of a wrong CRC, length or record count.";

    CounterDef REQUESTS = "kafka_network_requestmetrics_requests_total", Count, ["request"], "Answered requests, by API.";
    HistogramDef REQUEST_TOTAL_TIME = "kafka_network_requestmetrics_totaltimems", Milliseconds, ["request"], "Time from a completely received request to its finished response, including waiting.";
    CounterDef REQUEST_BYTES = "kafka_network_requestmetrics_requestbytes_total", Bytes, ["request"], "Size of requests, by API.";
    CounterDef RESPONSE_BYTES = "kafka_network_requestmetrics_responsebytes_total", Bytes, ["request"], "Size of responses, by API.";

    CounterDef AUTHENTICATIONS = "millstream_authentications_total", Count, ["listener", "outcome"], "Successful and failed logins.";
    CounterDef THROTTLED_REQUESTS = "millstream_throttled_requests_total", Count, ["quota"], "Throttled requests, by the quota that was exceeded.";
    CounterDef QUOTA_SENSORS_REFUSED = "millstream_quota_sensors_refused_total", Count, [], "Requests that were not measured against a quota because too many clients are tracked.";

    ValueDef CLIENT_METRIC = "kafka_client_metric", Count, ["client_id", "client_instance_id", "metric"], "Metrics that clients push (KIP-714), under the clients' own names and attributes.";
    CounterDef CLIENT_METRICS_DROPPED = "millstream_client_metrics_dropped_total", Count, [], "Pushed client metrics that were dropped because the client sent too many.";

    GaugeDef CONNECTIONS = "kafka_server_socketservermetrics_connectioncount", Count, ["listener"], "Open connections.";
    CounterDef CONNECTIONS_ACCEPTED = "kafka_server_socketservermetrics_connectioncreation_total", Count, ["listener"], "Accepted connections.";
    CounterDef CONNECTIONS_CLOSED = "kafka_server_socketservermetrics_connectionclose_total", Count, ["listener", "reason"], "Closed connections, by reason.";
    CounterDef CONNECTIONS_DELAYED = "millstream_net_connections_delayed_total", Count, ["listener"], "Connections that were accepted late because a connection limit was reached.";
    CounterDef NETWORK_BUDGET_WAITS = "millstream_net_budget_waits_total", Count, ["listener"], "Large requests that waited for memory (queued.max.request.bytes) before they were read.";
    CounterDef NETWORK_REQUESTS = "kafka_server_socketservermetrics_request_total", Count, ["listener"], "Completely received request frames.";
    CounterDef NETWORK_BYTES_IN = "kafka_server_socketservermetrics_incomingbyte_total", Bytes, ["listener"], "Bytes read from sockets.";
    CounterDef NETWORK_BYTES_OUT = "kafka_server_socketservermetrics_outgoingbyte_total", Bytes, ["listener"], "Bytes written to sockets.";
    CounterDef NETWORK_FILE_BYTES = "millstream_net_file_bytes_total", Bytes, ["listener", "way"], "Bytes of log files sent, by system call: sendfile, or read if they were not in the page cache.";

    GaugeDef PARTITION_COUNT = "kafka_server_replicamanager_partitioncount", Count, [], "Partitions with a replica on this node.";
    GaugeDef LEADER_COUNT = "kafka_server_replicamanager_leadercount", Count, [], "Partitions that this node leads.";
    GaugeDef UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions", Count, [], "Partitions led by this node with fewer in-sync replicas than replicas.";
    GaugeDef UNDER_MIN_ISR = "kafka_server_replicamanager_underminisrpartitioncount", Count, [], "Partitions led by this node with fewer in-sync replicas than min.insync.replicas.";
    CounterDef ISR_SHRINKS = "kafka_server_replicamanager_isrshrinks_total", Count, [], "Times that this node, as a leader, removed a lagging follower from the in-sync replicas.";
    CounterDef ISR_EXPANDS = "kafka_server_replicamanager_isrexpands_total", Count, [], "Times that this node, as a leader, added a follower to the in-sync replicas.";
    GaugeDef REPLICA_LAG_RECORDS = "millstream_replica_lag_records", Count, ["topic", "partition", "follower"], "Records and transaction markers that a follower does not have yet, as seen by the leader.";
    GaugeDef REPLICA_LAG_BYTES = "millstream_replica_lag_bytes", Bytes, ["topic", "partition", "follower"], "Approximate size of the records that a follower does not have yet.";
    GaugeDef REPLICA_LAG_TIME = "millstream_replica_lag_ms", Milliseconds, ["topic", "partition", "follower"], "Time since a follower had all records of its leader.";
    GaugeDef OFFLINE_FOLDERS = "kafka_log_logmanager_offlinelogdirectorycount", Count, [], "Data folders that the node cannot use.";
    GaugeDef REFUSING_FOLDERS = "millstream_log_folders_refusing_writes", Count, [], "Data folders whose disk refuses writes, mostly because it is full.";
    GaugeDef MEMORY_LIMIT = "millstream_memory_limit_bytes", Bytes, [], "The option node.memory.bytes.";
    GaugeDef MEMORY_USED = "millstream_memory_used_bytes", Bytes, ["use"], "Memory by its use: queries, views (with streams), functions, caches, and base for the rest of the node's process.";
    GaugeDef MEMORY_AVAILABLE = "millstream_memory_available_bytes", Bytes, [], "Memory that queries and deployments can still get, including that of idle workers, idle instances and caches.";
    GaugeDef ROOM = "millstream_room", Count, ["objects"], "Further objects that the controller would accept: views or functions in the cluster, and replicas on this node.";
    GaugeDef FOLDER_FREE_BYTES = "millstream_log_folder_free_bytes", Bytes, ["folder"], "Free bytes on the disk of a data folder.";
    GaugeDef OFFLINE_REPLICAS = "kafka_server_replicamanager_offlinereplicacount", Count, [], "Replicas on this node that cannot be served.";

    GaugeDef LOG_SIZE = "kafka_log_log_size", Bytes, ["topic", "partition"], "Size of a partition's log on local disk.";
    GaugeDef LOG_START = "kafka_log_log_logstartoffset", Count, ["topic", "partition"], "First offset of a partition.";
    GaugeDef LOG_END = "kafka_log_log_logendoffset", Count, ["topic", "partition"], "Offset after the last record of a partition.";
    GaugeDef LOG_SEGMENTS = "kafka_log_log_numlogsegments", Count, ["topic", "partition"], "Segments of a partition on local disk.";
    HistogramDef LOG_FLUSH_TIME = "kafka_log_logflushstats_logflushrateandtimems", Milliseconds, [], "Time to sync a log to disk.";

    CounterDef LOG_SCRUBBED_BYTES = "millstream_log_scrubbed_bytes_total", Bytes, [], "Bytes of closed segments that were checked for damage.";
    GaugeDef LOG_DAMAGED_BATCHES = "millstream_log_damaged_batches", Count, [], "Damaged batches that readers or the periodic check found. They are not served from this disk.";

    CounterDef CLEANER_BYTES_READ = "millstream_log_cleaner_bytes_read_total", Bytes, [], "Size of segments before compaction.";
    CounterDef CLEANER_BYTES_WRITTEN = "millstream_log_cleaner_bytes_written_total", Bytes, [], "Size of segments after compaction.";
    CounterDef CLEANER_KEYLESS = "millstream_log_cleaner_invalid_records_total", Count, [], "Records that compaction dropped because they have no key.";
    GaugeDef CLEANER_TIME = "kafka_log_logcleaner_max_clean_time_secs", Seconds, [], "Duration of the last compaction.";
    GaugeDef CLEANER_BUFFER_PERCENT = "kafka_log_logcleaner_max_buffer_utilization_percent", Count, [], "Share of the key buffer that the last compaction used. At 100, a log needs several passes.";
    GaugeDef CLEANER_RECOPY_PERCENT = "kafka_log_logcleaner_cleaner_recopy_percent", Count, [], "Share of its input that the last compaction kept.";
    GaugeDef CLEANER_DELAY = "kafka_log_logcleaner_max_compaction_delay_secs", Seconds, [], "Longest time that a record is overdue for compaction by max.compaction.lag.ms.";
    GaugeDef CLEANER_DIRTY_PERCENT = "kafka_log_logcleanermanager_max_dirty_percent", Count, [], "Highest share of uncompacted data among compacted logs.";
    GaugeDef CLEANER_UNCLEANABLE = "kafka_log_logcleanermanager_uncleanable_partitions_count", Count, [], "Logs whose last compaction failed.";

    GaugeDef PROBLEMS = "millstream_problems", Count, ["severity", "kind", "subject"], "1 for each problem of `millstream cluster status` that this node knows. A node without a majority reports no_majority, and leaves out the counts of brokers, topics and partitions that come from its metadata.";
    GaugeDef ACTIVE_CONTROLLERS = "kafka_controller_kafkacontroller_activecontrollercount", Count, [], "1 if this node is the active controller, otherwise 0.";
    GaugeDef ACTIVE_BROKERS = "kafka_controller_kafkacontroller_activebrokercount", Count, [], "Nodes of the cluster that are not fenced.";
    GaugeDef FENCED_BROKERS = "kafka_controller_kafkacontroller_fencedbrokercount", Count, [], "Nodes of the cluster that are fenced: stopped, silent or starting.";
    GaugeDef GLOBAL_TOPICS = "kafka_controller_kafkacontroller_globaltopiccount", Count, [], "Topics in the cluster.";
    GaugeDef GLOBAL_PARTITIONS = "kafka_controller_kafkacontroller_globalpartitioncount", Count, [], "Partitions in the cluster.";
    GaugeDef OFFLINE_PARTITIONS = "kafka_controller_kafkacontroller_offlinepartitionscount", Count, [], "Partitions in the cluster without a leader.";

    GaugeDef GROUPS = "kafka_coordinator_group_groupmetadatamanager_numgroups", Count, ["state"], "Consumer groups coordinated by this node, by state.";
    CounterDef GROUP_REBALANCES = "kafka_coordinator_group_rebalances_total", Count, [], "Completed rebalances.";
    CounterDef OFFSET_COMMITS = "kafka_coordinator_group_offsetcommits_total", Count, [], "Committed offsets.";
    GaugeDef GROUP_LAG = "millstream_group_lag", Count, ["group", "topic", "partition"], "Committed records that a group has not consumed, in each partition that is assigned or has a commit.";
    GaugeDef GROUP_LAG_ESTIMATED = "millstream_group_lag_estimated", Count, ["group"], "1 while a lag of the group is an estimate, otherwise 0.";
    // These are the names of kafka_exporter, so that its dashboards work unchanged.
    GaugeDef EXPORTER_GROUP_LAG = "kafka_consumergroup_lag", Count, ["consumergroup", "topic", "partition"], "The same as millstream_group_lag.";
    GaugeDef EXPORTER_GROUP_OFFSET = "kafka_consumergroup_current_offset", Count, ["consumergroup", "topic", "partition"], "Committed offset of a group.";
    GaugeDef EXPORTER_GROUP_MEMBERS = "kafka_consumergroup_members", Count, ["consumergroup"], "Members of a group.";
    GaugeDef EXPORTER_PARTITION_END = "kafka_topic_partition_current_offset", Count, ["topic", "partition"], "High watermark of a partition.";
    GaugeDef EXPORTER_PARTITION_START = "kafka_topic_partition_oldest_offset", Count, ["topic", "partition"], "Log start offset of a partition.";
    GaugeDef EXPORTER_TOPIC_PARTITIONS = "kafka_topic_partitions", Count, ["topic"], "Partitions of a topic.";
    GaugeDef EXPORTER_BROKERS = "kafka_brokers", Count, [], "Brokers of the cluster that are alive.";

    GaugeDef SHARE_PARTITIONS = "millstream_share_partitions", Count, [], "Share partitions in memory. Unused ones are unloaded after a while.";
    GaugeDef OBJECT_BACKLOG = "millstream_object_backlog_records", Count, ["kind", "name"], "Records or messages that wait for a queue or a deployment. Only the active controller reports it, and leaves out deployments without a backlog.";
    GaugeDef OBJECT_BACKLOG_AGE = "millstream_object_backlog_age_seconds", Seconds, ["kind", "name"], "Age of the oldest record of millstream_object_backlog_records, by its timestamp; 0 without one.";
    CounterDef QUEUE_EXPIRED = "millstream_queue_expired_total", Count, ["queue"], "Messages that retention removed before a worker deleted them, counted at the next use of the queue. For unread messages it counts offsets, which can include transaction markers.";
    GaugeDef FETCH_SESSIONS = "kafka_server_fetchsessioncache_numincrementalfetchsessions", Count, [], "Cached fetch sessions.";
    CounterDef FETCH_SESSION_EVICTIONS = "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total", Count, [], "Fetch sessions evicted from a full cache.";

    GaugeDef TASKS = "millstream_tasks", Count, ["kind", "name", "state"], "Tasks of a deployment on this node, by state.";
    GaugeDef TASK_LAG = "millstream_task_lag", Count, ["kind", "name", "topic", "partition"], "Committed records that a task has not processed, or the remaining work of a source.";
    GaugeDef TASK_LAG_ESTIMATED = "millstream_task_lag_estimated", Count, ["kind", "name"], "1 while a lag of the deployment is an estimate, otherwise 0.";
    CounterDef TASK_RECORDS_IN = "millstream_task_records_in_total", Count, ["kind", "name"], "Records read by the tasks of a deployment.";
    CounterDef TASK_RECORDS_OUT = "millstream_task_records_out_total", Count, ["kind", "name"], "Records written by the tasks of a deployment.";
    CounterDef TASK_RECORDS_FAILED = "millstream_task_records_failed_total", Count, ["kind", "name", "action"], "Records that could not be processed, by the action of the error policy.";
    CounterDef TASK_RESTARTS = "millstream_task_restarts_total", Count, ["kind", "name"], "Retries of tasks after an error.";
    GaugeDef TASK_LAST_ERROR = "millstream_task_last_error_time_seconds", Seconds, ["kind", "name"], "Unix time of a deployment's last error, including failed records that were skipped.";
    HistogramDef TASK_BATCH_TIME = "millstream_task_batch_ms", Milliseconds, ["kind", "name"], "Time to process one batch.";
    GaugeDef DELAY_WAITING = "millstream_delay_waiting_records", Count, ["name"], "Records that a delay has read and holds until they are due, at its last commit.";
    GaugeDef DELAY_NEXT_DUE = "millstream_delay_next_due_time_seconds", Seconds, ["name"], "Unix time at which the next record of a delay is due. Absent while none waits.";
    GaugeDef SOURCE_BEHIND = "millstream_source_behind_ms", Milliseconds, ["name"], "Age of the last change that a database source has read, or 0 if none waits. Absent while the source does not read.";
    GaugeDef SOURCE_RETAINED = "millstream_source_retained_bytes", Bytes, ["name"], "Size of the log that the database keeps for a source, also while that is paused or has failed. Absent while the database cannot be reached, and for MySQL, which keeps nothing for a reader.";
    GaugeDef SOURCE_WARNINGS = "millstream_source_warnings", Count, ["name"], "Warnings in the status of a database source.";
    GaugeDef SOURCE_TABLES = "millstream_source_tables", Count, ["name", "phase"], "Tables of a database source, by phase: waiting, snapshot or streaming.";
    GaugeDef SOURCE_COPIED_ROWS = "millstream_source_copied_rows", Count, ["name", "table"], "Rows that the last snapshot of a table has copied.";
    GaugeDef SOURCE_ESTIMATED_ROWS = "millstream_source_estimated_rows", Count, ["name", "table"], "Rows of a table, as its database estimates them.";
    CounterDef GUEST_CPU = "millstream_guest_cpu_ms_total", Milliseconds, ["name"], "CPU time used by a function's WebAssembly code.";
    GaugeDef GUEST_MEMORY = "millstream_guest_memory_bytes", Bytes, ["name"], "Linear memory of a function's WebAssembly instances.";
    CounterDef FUNCTION_LOOKUPS = "millstream_function_lookups_total", Count, ["name", "table", "result"], "Lookups of a function in a table, by result: found or missed.";

    HistogramDef QUERY_TIME = "millstream_query_ms", Milliseconds, ["outcome"], "Duration of queries, by outcome.";
    CounterDef QUERY_ROWS = "millstream_query_rows_total", Count, [], "Rows returned by queries.";
    CounterDef QUERY_KEPT_PLANS = "millstream_query_kept_plans_total", Count, [], "Queries that a worker has answered with a kept plan, without planning.";
    CounterDef QUERY_NODE_CALLS = "millstream_query_node_calls_total", Count, [], "Calls of the workers of queries to their node, for names, offsets and records.";
    CounterDef ROWS_QUARANTINED = "millstream_rows_quarantined_total", Count, [], "Records read by queries that do not fit their schema.";

    CounterDef TIER_UPLOADED = "kafka_server_brokertopicmetrics_remotecopybytes_total", Bytes, ["topic"], "Bytes copied to the object store.";
    CounterDef TIER_FETCHED = "kafka_server_brokertopicmetrics_remotefetchbytes_total", Bytes, ["topic"], "Bytes read from the object store.";
    CounterDef TIER_UPLOAD_ERRORS = "kafka_server_brokertopicmetrics_remotecopyerrors_total", Count, ["topic"], "Failed copies to the object store. They are retried.";
    CounterDef TIER_FETCH_ERRORS = "kafka_server_brokertopicmetrics_remotefetcherrors_total", Count, ["topic"], "Failed reads from the object store.";
    CounterDef TIER_REQUESTS = "millstream_tier_requests_total", Count, ["operation"], "Requests to the object store.";
    GaugeDef TIER_LAG = "millstream_tier_lag_bytes", Bytes, ["topic"], "Size of closed segments that are not yet copied to the object store.";
    GaugeDef BACKUP_AGE = "millstream_tier_backup_age_seconds", Seconds, [], "Age of the backup: a restore would lose the changes of this time. -1 while this node knows of no backup. Only while the backup is on.";
    GaugeDef TIER_CACHE = "millstream_tier_cache_bytes", Bytes, [], "Size of the local cache for data from the object store.";

    CounterDef EVENTS_IN = "millstream_bus_events_in_total", Count, ["bus"], "Events accepted by a bus.";
    CounterDef EVENTS_DUPLICATE = "millstream_bus_events_duplicate_total", Count, ["bus"], "Events that a bus ignored because it had seen their id within the deduplication window.";

    CounterDef HTTP_REQUESTS = "millstream_http_requests_total", Count, ["route", "status"], "Answered HTTP requests.";
    HistogramDef HTTP_TIME = "millstream_http_request_ms", Milliseconds, ["route"], "Duration of HTTP requests.";
    CounterDef LIVE_REQUESTS = "millstream_live_requests_total", Count, ["status"], "Answered requests of web pages for live rows, without preflights.";
    GaugeDef LIVE_POLLS = "millstream_live_polls", Count, [], "Requests of web pages that wait for a change.";
    CounterDef LIVE_WAKEUPS = "millstream_live_wakeups_total", Count, [], "Waiting requests of web pages that a change of their rows has woken.";
    GaugeDef LIVE_MEMORY = "millstream_live_memory_bytes", Bytes, [], "Memory of live rows: recent changes, requests and unsent answers.";
    GaugeDef START_TIME = "millstream_start_time_seconds", Seconds, [], "Start time of the node in Unix seconds.";
}
