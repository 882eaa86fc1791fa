//! Requests to the controller as data, so that every node can forward them to the node that
//! decides.
//!
//! [`commands!`] is the table of all decisions. Requests and answers travel only between nodes and
//! are never stored.

use crate::{
    Decision, Error, Image, access, balancer, brokers, bucket, client_metrics, configs,
    deployments, isr, join, leaders, links, partitions, producer_ids, quotas, reassignment,
    removal, restore, schemas, scram, topics,
};
use millstream_types::{Beginning, BrokerEpoch, ClusterId, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// A request to the controller with its own type of answer.
pub trait Command: Clone + Send + Sync + 'static {
    type Answer: Send + 'static;

    /// Makes the decision on the current image.
    ///
    /// # Errors
    /// The request is refused.
    fn decide(&self, image: &Image) -> Result<Decision<Self::Answer>, Error>;

    /// Converts the command for forwarding.
    fn into_request(self) -> Request;

    /// Unpacks the answer to the forwarded command. Returns `None` if it answers another command.
    fn from_answer(answer: Answer) -> Option<Self::Answer>;
}

/// Defines [`Request`] and [`Answer`] and implements [`Command`]. Each line has the name, the type
/// of the command, the type of its answer and the decision.
macro_rules! commands {
    ($($name:ident: $command:ty => $answer:ty = $decide:expr;)+) => {
        /// Any command, as forwarded to the controller.
        #[derive(Clone, Serialize, Deserialize)]
        pub enum Request {
            $($name($command),)+
        }

        /// Answer to a [`Request`].
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub enum Answer {
            $($name($answer),)+
        }

        impl Request {
            /// Makes the decision on the current image.
            ///
            /// # Errors
            /// The request is refused.
            pub fn decide(&self, image: &Image) -> Result<Decision<Answer>, Error> {
                match self {
                    $(Self::$name(command) => Ok(command.decide(image)?.map(Answer::$name)),)+
                }
            }

            /// Name of the command for logs and metrics.
            #[must_use]
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)+
                }
            }
        }

        $(impl Command for $command {
            type Answer = $answer;

            fn decide(&self, image: &Image) -> Result<Decision<$answer>, Error> {
                let decide: fn(&Image, &Self) -> Result<Decision<$answer>, Error> = $decide;
                let decision = decide(image, self)?;
                bucket::check_not_waiting(image, &decision.records)?;
                Ok(decision)
            }

            fn into_request(self) -> Request {
                Request::$name(self)
            }

            fn from_answer(answer: Answer) -> Option<$answer> {
                match answer {
                    Answer::$name(answer) => Some(answer),
                    _ => None,
                }
            }
        })+
    };
}

commands! {
    FormCluster: brokers::FormCluster => ClusterId = |image, it| brokers::form_cluster(image, it.cluster_id);
    Join: join::Join => join::Joined = join::join;
    Register: brokers::Register => BrokerEpoch = brokers::register;
    Heartbeat: brokers::Heartbeat => bool = |image, it| brokers::heartbeat(image, *it);
    Fence: brokers::Fence => () = |image, it| brokers::fence(image, it.broker, it.epoch);
    Drain: brokers::Drain => () = brokers::drain;
    Unregister: brokers::Unregister => () = |image, it| brokers::unregister(image, it.broker);
    CreateTopic: topics::Create => topics::Created = topics::create;
    EnsureTopic: topics::Ensure => topics::Created = |image, it| topics::ensure(image, &it.0);
    RenewTopic: topics::Renew => topics::Created = |image, it| topics::ensure(&image.without_file_limits(), &it.0);
    EnsureTopicWithin: topics::EnsureWithin => topics::Created = topics::ensure_within;
    ChangeBucket: bucket::Change => () = bucket::change;
    BeginRestore: restore::Begin => () = restore::begin;
    FinishRestore: restore::Finish => () = restore::finish;
    DeleteTopic: topics::Delete => topics::Deleted = |image, it| {
        Ok(topics::delete(image, &it.topic)?.map(|topic| topics::Deleted { id: topic.id, name: topic.name.to_string() }))
    };
    CreatePartitions: partitions::Grow => i32 = |image, it| match links::refusal(topics::find(image, &it.topic)?) {
        Some(reason) => Err(Error::Linked { reason }),
        None => partitions::create_partitions(image, it),
    };
    SetBeginnings: crate::beginnings::SetBeginnings => Vec<(TopicId, Beginning)> = crate::beginnings::set;
    FollowTopic: links::Follow => TopicId = links::follow;
    PromoteTopics: links::Promote => Vec<Vec<Offset>> = links::promote;
    AlterIsr: isr::AlterIsr => Vec<(TopicPartition, Result<(), isr::IsrRefused>)> = isr::alter_isr;
    ReportLogs: crate::ReportLogs => bool = crate::log_reports::report_logs;
    ReportOffline: crate::ReportOffline => () = crate::offline_replicas::report_offline;
    RemoveNode: removal::RemoveNode => () = removal::remove;
    Reassign: reassignment::Reassign => Vec<Result<(), Error>> = |image, it| Ok(reassignment::reassign(image, it));
    SetReplicas: reassignment::SetReplicas => () = reassignment::set_replicas;
    MoveLeaders: balancer::MoveLeaders => () = |image, it| Ok(balancer::move_leaders(image, it));
    ElectLeader: leaders::Elect => () = |image, it| leaders::elect(image, *it);
    AlterConfigs: configs::IncrementalAlter => () = |image, it| {
        configs::incremental_alter(image, &it.resource, &it.changes, it.validate_only)
    };
    ReplaceConfigs: configs::Replace => () = |image, it| {
        configs::replace(image, &it.resource, &it.options, it.validate_only)
    };
    AlterSubscription: client_metrics::AlterSubscription => () = |image, it| {
        client_metrics::alter(image, &it.name, &it.changes, it.validate_only)
    };
    AlterQuotas: quotas::AlterQuotas => () = |image, it| {
        quotas::alter(image, &it.parts, &it.changes, it.validate_only)
    };
    AlterCredentials: scram::AlterCredentials => Vec<scram::Outcome> = |image, it| {
        scram::alter(image, &it.deletions, &it.upsertions)
    };
    CreateAcls: access::CreateAcls => Vec<Result<(), Error>> = access::commands::create_acls;
    DeleteAcls: access::DeleteAcls => Vec<Vec<access::Acl>> = access::commands::delete_acls;
    SetRole: access::SetRole => () = access::commands::set_role;
    SetInitialUsers: access::SetInitialUsers => () = access::commands::set_initial_users;
    CreateToken: access::CreateToken => () = access::commands::create_token;
    DeleteToken: access::DeleteToken => bool = |image, it| Ok(access::commands::delete_token(image, it));
    DeleteUser: access::DeleteUser => bool = |image, it| Ok(access::commands::delete_user(image, it));
    AllocateProducerIds: producer_ids::AllocateBlock => Range<i64> = |image, it| {
        producer_ids::allocate_block(image, it.broker, it.epoch)
    };
    PutDeployment: deployments::Put => () = |image, it| deployments::put(image, it.0.clone());
    ReleaseDeployment: crate::owners::Release => () = |image, it| Ok(crate::owners::release(image, it));
    SetShards: crate::owners::shards::SetShards => bool = |image, it| Ok(crate::owners::shards::set(image, it));
    DeleteDeployment: deployments::Delete => () = |image, it| deployments::delete(image, &it.kind, &it.name);
    Batch: crate::Batch => bool = crate::batch::decide;
    RegisterSchema: schemas::Register => schemas::Registered = schemas::register;
    ImportSchema: schemas::Import => schemas::Registered = schemas::import;
    SetSchemaMode: schemas::SetMode => () = schemas::set_mode;
    DeleteSchemaVersion: schemas::DeleteVersion => i32 = |image, it| {
        schemas::delete_version(image, &it.subject, it.version, it.permanent)
    };
    DeleteSubject: schemas::DeleteSubject => Vec<i32> = |image, it| {
        schemas::delete_subject(image, &it.subject, it.permanent)
    };
    SetCompatibility: schemas::SetCompatibility => () = |image, it| {
        schemas::set_compatibility(image, it.subject.as_deref(), &it.level)
    };
    DeleteCompatibility: schemas::DeleteCompatibility => Option<String> = |image, it| {
        schemas::delete_compatibility(image, it.subject.as_deref())
    };
}

/// Shows only the name, because some commands contain secrets.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Request").field(&self.name()).finish()
    }
}
