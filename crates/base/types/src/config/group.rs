//! Options of a single group under Kafka's names. Options that are not set use the broker's value.

use super::ConfigDef;
use super::definition::ConfigType::{Boolean, Int, String as Text};

/// Group options, sorted by name. The broker option that provides the default is the synonym.
pub const GROUP_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new("consumer.assignment.interval.ms", Int, "0", "Minimum time in milliseconds between two assignments of the group. A higher value makes one assignment for many members that join together, but each member waits longer for its partitions.").min(0).synonym("group.consumer.assignment.interval.ms"),
    ConfigDef::new("consumer.heartbeat.interval.ms", Int, "5000", "Heartbeat interval in milliseconds for members of the consumer protocol. A lower value detects changes sooner and costs more requests.").min(1).synonym("group.consumer.heartbeat.interval.ms"),
    ConfigDef::new("consumer.session.timeout.ms", Int, "45000", "A member of the consumer protocol that sends no heartbeat for this many milliseconds is removed. A lower value removes dead members sooner, but also slow ones.").min(1).synonym("group.consumer.session.timeout.ms"),
    ConfigDef::new("errors.deadletterqueue.copy.record.enable", Boolean, "false", "Copies key, value and headers of a failed record to the topic in errors.deadletterqueue.topic.name. Without it, the dead letter only names the record's topic, partition and offset (KIP-1191)."),
    ConfigDef::new("errors.deadletterqueue.topic.name", Text, "", "Dead-letter topic for records that members rejected or that reached the delivery count limit (KIP-1191). If it is empty, share.dead.letters.enable applies."),
    ConfigDef::new("share.assignment.interval.ms", Int, "0", "Minimum time in milliseconds between two assignments of the group. A higher value makes one assignment for many members that join together, but each member waits longer for its partitions.").min(0).synonym("group.share.assignment.interval.ms"),
    ConfigDef::new("share.auto.offset.reset", Text, "latest", "Start position in partitions that the share group has not read yet: latest, earliest, or a time before now as an ISO 8601 duration, such as by_duration:PT1H."),
    ConfigDef::new("share.dead.letters.enable", Boolean, "true", "Copies the records that the group gives up to `dlq.TOPIC.share-groups`, unless it names a dead-letter topic. With false they are lost, as in Kafka.").synonym("group.share.dead.letters.enable"),
    ConfigDef::new("share.delivery.count.limit", Int, "5", "Number of times the group receives a record before the record is archived. A higher value retries longer.").min(2).synonym("group.share.delivery.count.limit"),
    ConfigDef::new("share.heartbeat.interval.ms", Int, "5000", "Heartbeat interval in milliseconds for members of a share group. A lower value detects changes sooner and costs more requests.").min(1).synonym("group.share.heartbeat.interval.ms"),
    ConfigDef::new("share.isolation.level", Text, "read_uncommitted", "Isolation level of a share group: read_committed skips records of open and aborted transactions, read_uncommitted delivers them.").one_of(&["read_committed", "read_uncommitted"]),
    ConfigDef::new("share.partition.max.record.locks", Int, "2000", "Maximum number of records per partition that the group can have in flight. A higher value keeps more members busy and needs more memory.").min(100).synonym("group.share.partition.max.record.locks"),
    ConfigDef::new("share.record.lock.duration.ms", Int, "30000", "Time in milliseconds that a member holds a record exclusively. With a lower value, other members receive the records of a dead member sooner.").min(1_000).synonym("group.share.record.lock.duration.ms"),
    ConfigDef::new("share.renew.acknowledge.enable", Boolean, "true", "Allows members of a share group to renew their record locks."),
    ConfigDef::new("share.retry.backoff.max.ms", Int, "600000", "Longest wait in milliseconds that the doubling of share.retry.backoff.ms reaches.").min(0),
    ConfigDef::new("share.retry.backoff.ms", Int, "1000", "Wait in milliseconds before a record is delivered again after a release or an expired lock. It doubles with each delivery. Above 0, share.partition.max.record.locks counts only unfinished records, so one of them does not stop its partition.").min(0).synonym("group.share.retry.backoff.ms"),
    ConfigDef::new("share.session.timeout.ms", Int, "45000", "A member of a share group that sends no heartbeat for this many milliseconds is removed. A lower value removes dead members sooner, but also slow ones.").min(1).synonym("group.share.session.timeout.ms"),
];
