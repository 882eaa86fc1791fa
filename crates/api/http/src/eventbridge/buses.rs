//! Operations on event buses. The default bus always exists; its first use creates its topic.

use super::arn::{Arn, DEFAULT_BUS, bus_name};
use super::paging::Listing;
use super::tags::{Tag, TagChange};
use super::{Answer, AwsError, Call, Named, merged, times};
use crate::v1::buses::{BusDescription, create_bus, delete_bus, new_topic, require_bus};
use millstream_access::{Document, Right, Target};
use millstream_events::{Buses, RuleSpec};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct BusInput {
    name: Option<String>,
    description: Option<String>,
    #[serde(default)]
    tags: Vec<Tag>,
}

impl Call {
    pub(super) async fn create_bus(&self) -> Answer {
        let input: BusInput = self.input()?;
        let name = input.name.filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| AwsError::invalid("Name is required"))?;
        self.caller.require(Right::Create(&Buses::topic(&name)))?;
        if self.require_bus(&name).is_ok() {
            return Err(AwsError::exists("event bus", &name));
        }
        let tags = TagChange::adding(input.tags).apply(&Value::Null)?;
        create_bus(&self.node, &self.caller, &name, None).await?;
        let mut document = self.bus_document(&name);
        document.description.clone_from(&input.description);
        document.labels = tags;
        self.caller.store_document(&mut document).await?;
        Ok(json!({"EventBusArn": Arn::Bus(&name).format(), "Description": input.description}))
    }

    pub(super) fn describe_bus(&self) -> Answer {
        let input: BusInput = self.input()?;
        Ok(self.bus_row(self.visible_bus(input.name.as_deref())?))
    }

    pub(super) fn list_buses(&self) -> Answer {
        let topics = self.node.topics.topics();
        let stored = topics.iter().filter_map(|topic| Buses::bus_of(&topic.name));
        let mut names: BTreeSet<&str> = stored.chain([DEFAULT_BUS]).collect();
        names.retain(|name| self.caller.may(Right::Describe(&Buses::topic(name))));
        let all = names.into_iter().map(|name| (name, name));
        self.input::<Listing>()?
            .page("EventBuses", all, |name| Some(self.bus_row(name)))
    }

    pub(super) async fn update_bus(&self) -> Answer {
        let input: BusInput = self.input()?;
        let name = self.visible_bus(input.name.as_deref())?;
        let mut document = self.bus_document(name);
        document.description.clone_from(&input.description);
        self.alter_bus(document).await?;
        Ok(json!({"Arn": Arn::Bus(name).format(), "Name": name, "Description": input.description}))
    }

    pub(super) async fn delete_bus(&self) -> Answer {
        let Named { name } = self.input()?;
        self.caller.require(Right::Delete(&Buses::topic(&name)))?;
        if name == DEFAULT_BUS {
            return Err(AwsError::invalid("the default event bus can't be deleted"));
        }
        if self.require_bus(&name).is_err() {
            return Ok(json!({}));
        }
        let has_rules = self
            .node
            .host
            .watch()
            .borrow()
            .iter()
            .any(|one| RuleSpec::bus_of(one) == Some(name.as_str()));
        if has_rules {
            return Err(AwsError::invalid(format!(
                "event bus {name:?} still has rules, which `millstream rule list` shows: delete them first"
            )));
        }
        delete_bus(&self.node, &self.caller, &name).await?;
        Ok(json!({}))
    }

    /// Returns the name of the bus in a field, if it exists and the caller may describe it.
    pub(super) fn visible_bus<'a>(&self, field: Option<&'a str>) -> Answer<&'a str> {
        let name = bus_name(field);
        self.caller.require(Right::Describe(&Buses::topic(name)))?;
        self.require_bus(name).map(|()| name)
    }

    /// Creates the topic of the default bus if `name` is that bus. The caller may use the bus.
    pub(super) async fn create_if_default(&self, name: &str) -> Answer<()> {
        if name != DEFAULT_BUS || require_bus(&self.node, name).is_ok() {
            return Ok(());
        }
        let cluster = self.node.cluster.clone();
        let work = async move { cluster.create_topic(new_topic(DEFAULT_BUS, None)).await };
        match self
            .caller
            .perform("create", Target::new("bus", name), work)
            .await
        {
            Ok(_) => {}
            Err(error) if error.kind == ErrorKind::Conflict => {
                self.node.forwarding.catch_up().await
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns the description of a bus. Its labels are the tags.
    pub(super) fn bus_document(&self, name: &str) -> Document<BusDescription> {
        let stored = self.node.access.document(name);
        stored.unwrap_or_else(|_| Document::new(name, BusDescription))
    }

    pub(super) async fn alter_bus(&self, mut document: Document<BusDescription>) -> Answer<()> {
        self.caller
            .require(Right::AlterConfigs(&Buses::topic(&document.name)))?;
        Ok(self.caller.store_document(&mut document).await?)
    }

    fn require_bus(&self, name: &str) -> Answer<()> {
        if name != DEFAULT_BUS {
            require_bus(&self.node, name)?;
        }
        Ok(())
    }

    fn bus_row(&self, name: &str) -> Value {
        let mut row = json!({"Name": name, "Arn": Arn::Bus(name).format()});
        let Ok(document) = self.node.access.document::<BusDescription>(name) else {
            return row;
        };
        row["Description"] = json!(document.description);
        merged(row, times(&document))
    }
}
