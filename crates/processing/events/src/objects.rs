//! The kinds of objects around events.

use crate::{
    AlertSpec, Buses, Connection, DelaySpec, Destination, RuleSpec, ScheduleSpec, Target, Webhook,
};
use millstream_task::object::{About, Footprint, ObjectId, ObjectKind, Repeats, TopicNeed};
use millstream_task::{DeploymentKind, DeploymentSpec, DeploymentStatus, StartAt};
use millstream_types::TimestampMs;
use millstream_types::internal_topics::{
    RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC, SOURCE_POSITIONS_TOPIC,
};
use schemars::schema_for;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

impl DeploymentSpec for RuleSpec {
    const KIND: DeploymentKind = DeploymentKind::Rule;
}

impl DeploymentSpec for ScheduleSpec {
    const KIND: DeploymentKind = DeploymentKind::Schedule;
}

impl DeploymentSpec for AlertSpec {
    const KIND: DeploymentKind = DeploymentKind::Alert;
}

impl DeploymentSpec for DelaySpec {
    const KIND: DeploymentKind = DeploymentKind::Delay;
}

/// Settings of a bus.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BusSpec {
    /// Number of partitions. It can only grow.
    pub partitions: Option<i32>,
}

pub struct BusObjects;

impl ObjectKind for BusObjects {
    type Spec = BusSpec;

    fn about(&self) -> About {
        About::of_settings("bus", "", "buses")
    }

    fn acl_name(&self, name: &str) -> String {
        Buses::topic(name)
    }

    fn footprint(&self, name: &str, _: &BusSpec) -> Footprint {
        const NEEDS: &[TopicNeed] = &[TopicNeed::NotCompacted];
        Footprint {
            owned: vec![Buses::topic(name)],
            needs: vec![(Buses::topic(name), NEEDS)],
            ..Footprint::named(&Buses::topic(name))
        }
    }

    fn schema(&self) -> Option<Value> {
        let count = json!({"description": "Number of partitions. It can only grow.", "type": "integer", "minimum": 1});
        Some(
            json!({"type": "object", "properties": {"partitions": count}, "additionalProperties": false}),
        )
    }
}

pub struct RuleObjects;

impl ObjectKind for RuleObjects {
    type Spec = RuleSpec;

    fn about(&self) -> About {
        About {
            internal_topics: &[RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC],
            ..About::of_tasks(RuleSpec::KIND, "rules", &[])
        }
    }

    fn footprint(&self, name: &str, rule: &RuleSpec) -> Footprint {
        let mut footprint = Footprint::named(name);
        let starts = "--from earliest routes all events again, and --from latest only new ones; a project has the field `from`";
        footprint.unstated_start = rule.from.is_none().then_some(starts);
        footprint.inputs.push(rule.input.topic());
        footprint.origin_inputs.push(rule.input.topic());
        let sends = rule
            .all_targets()
            .iter()
            .any(|one| one.receivers().into_iter().any(|it| it.topic().is_none()));
        footprint.behavior.is_pure = !sends;
        footprint.behavior.reads_stored = rule.from != Some(StartAt::Latest);
        footprint.behavior.sends_stored = sends && rule.from == Some(StartAt::Earliest);
        footprint.repeats = Repeats::Pass.unless_processed(rule.repeats);
        let short = rule.target.iter().map(|_| "/target".to_owned());
        let pointers = short.chain((0..rule.targets.len()).map(|at| format!("/targets/{at}")));
        for (target, pointer) in rule.all_targets().iter().zip(pointers) {
            for receiver in target.receivers() {
                // Only requests resolve references to secrets.
                match receiver.topic() {
                    Some(topic) => footprint.outputs.push(topic),
                    None if pointer == "/target" => footprint.add_references(&receiver, &pointer),
                    None => footprint.add_references(target, &pointer),
                }
                let used = match &receiver {
                    Target::Topic(topic) => Buses::bus_of(topic).map(|bus| ("bus", bus)),
                    Target::Bus(bus) => Some(("bus", bus.as_str())),
                    Target::Queue(queue) => Some(("queue", queue.as_str())),
                    Target::Destination(call) => {
                        // A shared proxy would pass the credentials on to that host.
                        if call
                            .headers
                            .keys()
                            .any(|name| name.eq_ignore_ascii_case("host"))
                        {
                            footprint.addresses.push(pointer.clone());
                        }
                        Some(("destination", call.name.as_str()))
                    }
                    Target::Http(http) => {
                        footprint.addresses.push(format!("{pointer}/http"));
                        footprint.add_connection(http.connection.as_deref(), &pointer);
                        None
                    }
                };
                (footprint.uses).extend(used.map(|(kind, name)| ObjectId::new(kind, name)));
            }
            if let Some(function) = &target.function {
                footprint.add_function(function, None);
            }
            let dead_letters = rule.dead_letter_topic(target).to_owned();
            if !footprint.dead_letters.contains(&dead_letters) {
                footprint.dead_letters.push(dead_letters);
            }
        }
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(RuleSpec).to_value())
    }
}

pub struct ScheduleObjects;

impl ObjectKind for ScheduleObjects {
    type Spec = ScheduleSpec;

    fn stored_time(&self, status: &DeploymentStatus) -> Option<TimestampMs> {
        let seconds = status.tasks.first()?.position.as_ref()?["last"].as_i64()?;
        Some(TimestampMs(seconds.saturating_mul(1_000)))
    }

    fn about(&self) -> About {
        About {
            internal_topics: &[SOURCE_POSITIONS_TOPIC],
            ..About::of_tasks(ScheduleSpec::KIND, "schedules", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &ScheduleSpec) -> Footprint {
        of_sender(name, &spec.bus)
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(ScheduleSpec).to_value())
    }
}

pub struct AlertObjects;

impl ObjectKind for AlertObjects {
    type Spec = AlertSpec;

    fn about(&self) -> About {
        About {
            internal_topics: &[SOURCE_POSITIONS_TOPIC],
            ..About::of_tasks(AlertSpec::KIND, "alerts", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &AlertSpec) -> Footprint {
        let destination = spec.destination.as_deref();
        let mut footprint = Footprint {
            outputs: vec![Buses::topic(spec.bus())],
            uses: Vec::from_iter(destination.map(|name| ObjectId::new("destination", name))),
            query: spec.sql.clone(),
            ..Footprint::named(name)
        };
        // The events on a shared bus have rows of any table, and only a worker may parse the query.
        let bus = spec.bus();
        if bus.rsplit('.').next() == Some(crate::SYSTEM_BUS) && bus != AlertSpec::own_bus(name) {
            footprint.copies.push((Buses::topic(bus), "*".to_owned()));
        }
        for (pointer, url) in [("/to", &spec.to), ("/heartbeat", &spec.heartbeat)] {
            if let Some(url) = url {
                footprint.addresses.push(pointer.to_owned());
                footprint.add_references(url, pointer);
            }
        }
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(AlertSpec).to_value())
    }
}

pub struct WebhookObjects;

impl ObjectKind for WebhookObjects {
    type Spec = Webhook;

    fn about(&self) -> About {
        About::of_settings("webhook", "document:webhook", "webhooks")
    }

    fn footprint(&self, name: &str, spec: &Webhook) -> Footprint {
        let mut footprint = of_sender(name, &spec.bus);
        footprint.add_references(spec, "");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(Webhook).to_value())
    }
}

pub struct ConnectionObjects;

impl ObjectKind for ConnectionObjects {
    type Spec = Connection;

    fn about(&self) -> About {
        About {
            is_referenced: true,
            ..About::of_settings("connection", "document:connection", "connections")
        }
    }

    fn footprint(&self, name: &str, _: &Connection) -> Footprint {
        Footprint {
            addresses: vec!["/authorization".to_owned()],
            secrets: vec!["/authorization".to_owned(), "/parameters".to_owned()],
            ..Footprint::named(name)
        }
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(Connection).to_value())
    }
}

pub struct DestinationObjects;

impl ObjectKind for DestinationObjects {
    type Spec = Destination;

    fn about(&self) -> About {
        About {
            is_referenced: true,
            ..About::of_settings("destination", "document:destination", "destinations")
        }
    }

    fn footprint(&self, name: &str, spec: &Destination) -> Footprint {
        let mut footprint = Footprint::named(name);
        footprint.addresses.push("/url".to_owned());
        footprint.add_references(spec, "");
        footprint.add_connection(spec.connection.as_deref(), "/connection");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(Destination).to_value())
    }
}

/// Returns the footprint of an object that sends events to a bus.
fn of_sender(name: &str, bus: &str) -> Footprint {
    Footprint {
        outputs: vec![Buses::topic(bus)],
        uses: vec![ObjectId::new("bus", bus)],
        ..Footprint::named(name)
    }
}
