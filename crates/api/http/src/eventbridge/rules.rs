//! Operations on rules. A rule is the deployment `BUS.NAME`, whose labels keep EventBridge's fields.
//! An enabled rule with a `ScheduleExpression` also has a schedule of that name, and matches its
//! events.

use super::arn::{Arn, bus_name};
use super::events::parse_pattern;
use super::paging::Listing;
use super::tags::{Tag, TagChange};
use super::{Answer, AwsError, Call};
use crate::response::not_found;
use crate::v1::deployments::{add_defaults, remove};
use crate::v1::documents::check_name;
use crate::v1::schedules;
use millstream_access::{Intent, Right};
use millstream_events::envelope::ACCOUNT;
use millstream_events::{Envelope, Input, RuleSpec, ScheduleSpec};
use millstream_task::{Deployment, DeploymentKey, DeploymentSpec, StartAt};
use serde::Deserialize;
use serde_json::{Value, from_value, json};
use sha2::{Digest, Sha256};

/// Longest name of a bus that fits into the name of a deployment with that of any rule.
const PLAIN_BUS_BYTES_MAX: usize = 35;
/// Source of scheduled events.
const SCHEDULE_SOURCE: &str = "aws.events";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct PutRule {
    name: String,
    event_bus_name: Option<String>,
    event_pattern: Option<String>,
    schedule_expression: Option<String>,
    state: Option<RuleState>,
    description: Option<String>,
    role_arn: Option<String>,
    #[serde(default)]
    tags: Vec<Tag>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "UPPERCASE")]
enum RuleState {
    Enabled,
    Disabled,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RuleName {
    #[serde(alias = "Rule")]
    name: String,
    event_bus_name: Option<String>,
}

/// A rule that this API has created.
pub struct Rule {
    stored: Deployment,
    /// The stored spec, with the changes of the request.
    pub spec: RuleSpec,
}

impl Rule {
    /// Returns `None` unless this API has created the deployment as a rule of `bus`.
    fn of(bus: &str, stored: Deployment) -> Option<Self> {
        let spec = RuleSpec::of(&stored)?;
        is_own(bus, &stored.key, &spec).then_some(Self { stored, spec })
    }

    pub fn tags(&self) -> &Value {
        self.spec.labels.get("tags").unwrap_or(&Value::Null)
    }
}

impl Call {
    pub(super) async fn put_rule(&self) -> Answer {
        let input: PutRule = self.input()?;
        check_name("rule", &input.name)?;
        let bus = self.visible_bus(input.event_bus_name.as_deref())?;
        let key = key(bus, &input.name);
        let arn = Arn::Rule {
            bus,
            name: &input.name,
        }
        .format();
        let stored = self.node.host.deployment(&key);
        let old = stored.clone().and_then(|one| Rule::of(bus, one));
        // As in EventBridge, only a new rule takes the tags of the request.
        let tags = match &old {
            Some(old) => old.tags().clone(),
            None if stored.is_some() => return Err(taken(&key)),
            None => TagChange::adding(input.tags).apply(&Value::Null)?,
        };
        let text = input.event_pattern.filter(|text| !text.is_empty());
        let schedule = input.schedule_expression.filter(|text| !text.is_empty());
        let scheduled = schedule
            .is_some()
            .then(|| json!({"source": [SCHEDULE_SOURCE], "resources": [arn]}));
        let pattern = from_value(pattern(text.as_deref(), scheduled)?)?;
        let labels = json!({"name": input.name, "arn": arn, "pattern": text, "schedule": schedule,
            "description": input.description, "role": input.role_arn, "tags": tags});
        let mut spec = serde_json::to_value(RuleSpec {
            envelope: Envelope::EventBridge,
            from: Some(StartAt::Latest),
            disabled: input.state == Some(RuleState::Disabled),
            targets: old.map(|old| old.spec.targets).unwrap_or_default(),
            labels: from_value(labels)?,
            ..RuleSpec::new(Input::Bus(bus.to_owned()), pattern)
        })?;
        add_defaults(&self.node, &key, bus, &mut spec);
        self.store_rule(key, stored.as_ref(), from_value(spec)?)
            .await?;
        Ok(json!({"RuleArn": arn}))
    }

    pub(super) fn describe_rule(&self) -> Answer {
        let mut row = row(&self.named_rule()?.spec);
        row["CreatedBy"] = json!(ACCOUNT);
        Ok(row)
    }

    pub(super) fn list_rules(&self) -> Answer {
        self.page_of_rules("Rules", |_| true, row)
    }

    pub(super) async fn set_rule_disabled(&self, is_disabled: bool) -> Answer {
        let Rule { stored, mut spec } = self.named_rule()?;
        spec.disabled = is_disabled;
        self.store_rule(stored.key.clone(), Some(&stored), spec)
            .await?;
        Ok(json!({}))
    }

    pub(super) async fn delete_rule(&self) -> Answer {
        let input: RuleName = self.input()?;
        let bus = self.visible_bus(input.event_bus_name.as_deref())?;
        let Some(rule) = self.stored_rule(bus, &input.name) else {
            return Ok(json!({}));
        };
        self.caller.require_for(Intent::Delete, &rule.stored.key)?;
        if !rule.spec.targets.is_empty() {
            // Terraform's provider knows AWS's sentence, and retries while it removes the targets.
            return Err(AwsError::invalid(format!(
                "Rule can't be deleted since it has targets: call RemoveTargets for {:?} first",
                input.name
            )));
        }
        schedules::delete_of_rule(&self.node, &self.caller, &rule.stored.key).await?;
        self.delete_deployment(&rule.stored).await?;
        Ok(json!({}))
    }

    /// Returns the rule that the request names, if the caller may see it.
    pub(super) fn named_rule(&self) -> Answer<Rule> {
        let input: RuleName = self.input()?;
        self.visible_rule(bus_name(input.event_bus_name.as_deref()), &input.name)
    }

    pub(super) fn visible_rule(&self, bus: &str, name: &str) -> Answer<Rule> {
        self.visible_bus(Some(bus))?;
        let rule = self.stored_rule(bus, name).filter(|rule| {
            self.caller
                .require_for(Intent::List, &rule.stored.key)
                .is_ok()
        });
        rule.ok_or_else(|| {
            not_found(format!("rule {name:?} does not exist on event bus {bus:?}")).into()
        })
    }

    pub(super) fn page_of_rules(
        &self,
        field: &str,
        is_wanted: impl Fn(&RuleSpec) -> bool,
        row: fn(&RuleSpec) -> Value,
    ) -> Answer {
        let listing: Listing = self.input()?;
        let bus = self.visible_bus(listing.event_bus_name.as_deref())?;
        let watch = self.node.host.watch();
        let all = watch.borrow();
        let prefix = key(bus, "").name;
        let rules = all
            .iter()
            .filter_map(|one| Some((one.key.name.strip_prefix(&prefix)?, one)));
        let shown = |stored: &Deployment| {
            let rule = RuleSpec::of(stored).filter(|spec| is_own(bus, &stored.key, spec))?;
            (is_wanted(&rule) && self.caller.may(Right::Describe(&stored.key.name)))
                .then(|| row(&rule))
        };
        listing.page(field, rules, shown)
    }

    /// Stores changes of a rule that do not affect its schedule.
    pub(super) async fn update_rule(&self, Rule { stored, spec }: &Rule) -> Answer<()> {
        self.replace_deployment(stored.key.clone(), Some(stored), json!(spec))
            .await
    }

    /// Deploys `spec` as the successor of `stored`, unless another request has changed that.
    async fn replace_deployment(
        &self,
        key: DeploymentKey,
        stored: Option<&Deployment>,
        spec: Value,
    ) -> Answer<()> {
        let target = self.caller.target_of(Intent::Store(&spec), &key);
        self.caller.check(&target)?;
        stored.map_or(Ok(()), Deployment::check_not_deleting)?;
        if stored.is_none_or(|stored| stored.spec != spec) {
            let author = self.caller.author();
            let host = self.node.host.clone();
            let stored = stored.cloned();
            let work = async move { host.deploy_after(stored.as_ref(), key, spec, author).await };
            self.caller.perform("deploy", target, work).await?;
        }
        Ok(())
    }

    /// Stores a rule, and creates, changes or deletes its schedule. All checks come first.
    async fn store_rule(
        &self,
        key: DeploymentKey,
        stored: Option<&Deployment>,
        rule: RuleSpec,
    ) -> Answer<()> {
        let host = &self.node.host;
        let spec = json!(rule);
        self.caller.require_for(Intent::Store(&spec), &key)?;
        self.create_if_default(rule.input.bus().unwrap_or_default())
            .await?;
        let schedule_key = ScheduleSpec::key(&key.name);
        let current = schedules::of_rule(&self.node, &key, &rule);
        current
            .iter()
            .try_for_each(|one| self.caller.require_for(Intent::Delete, &one.key))?;
        let wanted = schedule_spec(&rule).map(|schedule| json!(schedule));
        if let Some(wanted) = &wanted {
            if current.is_none() && host.deployment(&schedule_key).is_some() {
                return Err(taken(&schedule_key));
            }
            self.caller
                .require_for(Intent::Store(wanted), &schedule_key)?;
            // A schedule whose last time has passed is invalid, but its rule can still be changed.
            if current.as_ref().is_none_or(|one| one.spec != *wanted) {
                host.validate(&schedule_key, wanted.clone()).await?;
            }
        }
        let wanted = wanted.filter(|_| !rule.disabled);
        let schedule = wanted.clone().map(|spec| (schedule_key.clone(), spec));
        let both = [(key.clone(), spec.clone())].into_iter().chain(schedule);
        let both = Vec::from_iter(both.map(|(key, spec)| Deployment::new(key, spec)));
        host.check_room(&both)
            .map_err(|error| AwsError::new("LimitExceededException", error.message))?;
        self.replace_deployment(key, stored, spec).await?;
        match (wanted, current) {
            (Some(wanted), current) => {
                self.replace_deployment(schedule_key, current.as_ref(), wanted)
                    .await
            }
            (None, Some(current)) => self.delete_deployment(&current).await,
            (None, None) => Ok(()),
        }
    }

    fn stored_rule(&self, bus: &str, name: &str) -> Option<Rule> {
        Rule::of(bus, self.node.host.deployment(&key(bus, name))?)
    }

    async fn delete_deployment(&self, stored: &Deployment) -> Answer<()> {
        Ok(remove(&self.node, &self.caller, stored.key.clone(), false).await?)
    }
}

/// Returns the deployment of a rule. The first dot ends the bus, so a name of a bus that has a dot
/// or is too long is shortened and gets a hash.
fn key(bus: &str, rule: &str) -> DeploymentKey {
    let name = if bus.contains('.') || bus.len() > PLAIN_BUS_BYTES_MAX {
        let hash = hex::encode(&Sha256::digest(bus)[..6]);
        format!("{:.22}-{hash}.{rule}", bus.replace('.', "-"))
    } else {
        format!("{bus}.{rule}")
    };
    RuleSpec::key(&name)
}

fn schedule_spec(rule: &RuleSpec) -> Option<ScheduleSpec> {
    Some(ScheduleSpec {
        bus: rule.input.bus()?.to_owned(),
        expression: rule.label("schedule")?.to_owned(),
        source: Some(SCHEDULE_SOURCE.to_owned()),
        subject: rule.label("arn").map(str::to_owned),
        ..ScheduleSpec::default()
    })
}

/// Returns whether this API has created a rule on `bus`.
fn is_own(bus: &str, stored: &DeploymentKey, rule: &RuleSpec) -> bool {
    let name = rule.label("name");
    rule.input.bus() == Some(bus) && name.is_some_and(|name| *stored == key(bus, name))
}

fn pattern(text: Option<&str>, scheduled: Option<Value>) -> Answer {
    let Some(text) = text else {
        return scheduled.ok_or_else(|| {
            AwsError::invalid("a rule needs an EventPattern or a ScheduleExpression")
        });
    };
    parse_pattern(text)?;
    let given: Value = serde_json::from_str(text)?;
    Ok(match scheduled {
        Some(scheduled) => json!({"$or": [given, scheduled]}),
        None => given,
    })
}

fn taken(key: &DeploymentKey) -> AwsError {
    AwsError::invalid(format!(
        "the {} {:?} exists and was not created by PutRule: delete it, or choose another name",
        key.kind.as_str(),
        key.name
    ))
}

fn row(rule: &RuleSpec) -> Value {
    let state = if rule.disabled { "DISABLED" } else { "ENABLED" };
    json!({
        "Name": rule.label("name"), "Arn": rule.label("arn"), "EventBusName": rule.input.bus(),
        "EventPattern": rule.label("pattern"), "ScheduleExpression": rule.label("schedule"),
        "State": state, "Description": rule.label("description"), "RoleArn": rule.label("role"),
    })
}
