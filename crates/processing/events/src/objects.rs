//! The kinds of objects around events.

use crate::{
    AlertSpec, Buses, Connection, Destination, RuleSpec, SYSTEM_BUS, ScheduleSpec, Target, Webhook,
};
use millstream_task::object::{About, Footprint, ObjectId, ObjectKind, Repeats};
use millstream_task::{DeploymentKind, DeploymentStatus};
use millstream_types::TimestampMs;
use millstream_types::internal_topics::{
    RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC, SOURCE_POSITIONS_TOPIC,
};
use schemars::schema_for;
use serde::Deserialize;
use serde_json::{Value, json};

pub struct BusObjects;

impl ObjectKind for BusObjects {
    fn about(&self) -> About {
        About::of_settings("bus", "", "buses")
    }

    fn footprint(&self, name: &str, _: &Value) -> Footprint {
        Footprint {
            owned: vec![Buses::topic(name)],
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
    fn about(&self) -> About {
        About {
            internal_topics: &[RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC],
            ..About::of_tasks(DeploymentKind::Rule, "rules", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        let Ok(rule) = RuleSpec::deserialize(spec) else {
            return Footprint::unknown(name);
        };
        let mut footprint = Footprint::named(name);
        let starts = "--from earliest routes all events again, and --from latest only new ones";
        footprint.unstated_start = rule.from.is_none().then_some(starts);
        footprint.inputs.push(rule.input.topic());
        let sends = rule
            .all_targets()
            .iter()
            .any(|one| one.receivers().into_iter().any(|it| it.topic().is_none()));
        footprint.behavior.is_pure = !sends;
        footprint.behavior.reads_stored = spec["from"] != "latest";
        footprint.behavior.sends_stored = sends && spec["from"] == "earliest";
        footprint.repeats = Repeats::Pass.unless_processed(spec);
        let short = rule.target.iter().map(|_| "/target".to_owned());
        let pointers = short.chain((0..rule.targets.len()).map(|at| format!("/targets/{at}")));
        for (target, pointer) in rule.all_targets().iter().zip(pointers) {
            for receiver in target.receivers() {
                // Only requests resolve references to secrets.
                match receiver.topic() {
                    Some(topic) => footprint.outputs.push(topic),
                    None => footprint.add_references(spec, &pointer),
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
    fn stored_time(&self, status: &DeploymentStatus) -> Option<TimestampMs> {
        let seconds = status.tasks.first()?.position.as_ref()?["last"].as_i64()?;
        Some(TimestampMs(seconds.saturating_mul(1_000)))
    }

    fn about(&self) -> About {
        About {
            internal_topics: &[SOURCE_POSITIONS_TOPIC],
            ..About::of_tasks(DeploymentKind::Schedule, "schedules", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        of_sender(name, spec)
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(ScheduleSpec).to_value())
    }
}

pub struct AlertObjects;

impl ObjectKind for AlertObjects {
    fn about(&self) -> About {
        About {
            internal_topics: &[SOURCE_POSITIONS_TOPIC],
            ..About::of_tasks(DeploymentKind::Alert, "alerts", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        let mut footprint = Footprint {
            outputs: vec![Buses::topic(spec["bus"].as_str().unwrap_or(SYSTEM_BUS))],
            uses: Vec::from_iter(
                spec["destination"]
                    .as_str()
                    .map(|name| ObjectId::new("destination", name)),
            ),
            query: spec["sql"].as_str().map(str::to_owned),
            ..Footprint::named(name)
        };
        for pointer in ["/to", "/heartbeat"] {
            if spec.pointer(pointer).is_some_and(|url| !url.is_null()) {
                footprint.addresses.push(pointer.to_owned());
                footprint.add_references(spec, pointer);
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
    fn about(&self) -> About {
        About::of_settings("webhook", "document:webhook", "webhooks")
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        let mut footprint = of_sender(name, spec);
        footprint.add_references(spec, "");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(Webhook).to_value())
    }
}

pub struct ConnectionObjects;

impl ObjectKind for ConnectionObjects {
    fn about(&self) -> About {
        About {
            is_referenced: true,
            ..About::of_settings("connection", "document:connection", "connections")
        }
    }

    fn footprint(&self, name: &str, _: &Value) -> Footprint {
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
    fn about(&self) -> About {
        About {
            is_referenced: true,
            ..About::of_settings("destination", "document:destination", "destinations")
        }
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        let mut footprint = Footprint::named(name);
        footprint.addresses.push("/url".to_owned());
        footprint.add_references(spec, "");
        footprint.add_connection(spec["connection"].as_str(), "/connection");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        Some(schema_for!(Destination).to_value())
    }
}

/// Returns the footprint of a spec that sends events to the bus in its field `bus`.
fn of_sender(name: &str, spec: &Value) -> Footprint {
    let Some(bus) = spec["bus"].as_str() else {
        return Footprint::unknown(name);
    };
    Footprint {
        outputs: vec![Buses::topic(bus)],
        uses: vec![ObjectId::new("bus", bus)],
        ..Footprint::named(name)
    }
}
