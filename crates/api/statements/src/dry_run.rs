//! Compares a `CREATE` statement with the stored object, and describes a `DROP`. Nothing is changed.

use crate::Statements;
use crate::export::{
    INDEX, SQL_FUNCTION, STREAM, TABLE, VIEW, copied_names, function_id, id_of, kind_of,
    stored_reads, topic_id,
};
use crate::functions::check_new_function;
use crate::materialized_views::ViewPlan;
use crate::permissions::Client;
use crate::queries::Destination;
use crate::tables::{check_name, check_new_name, for_new_table};
use millstream_access::{Caller, Right};
use millstream_operations::{Action, Change, DeclaredTable, FieldChange, Proposal};
use millstream_sql::{
    Command, CreateTable, CreateView, Creation, Meaning, Request, SavedViews, SqlFunction,
    SqlFunctions, StreamOutline, StreamSpec, ViewCreation, Words, decide_stream, has_same_tokens,
    keep_columns, quoted, split_statements, table_schema, with_or_replace,
};
use millstream_task::function_spec::FunctionSpec;
use millstream_task::object::{Effect, Flow, TopicFact};
use millstream_task::{DeploymentSpec, Error};
use millstream_types::{ErrorKind, TopicConfig};

impl Statements {
    /// Returns the change that the statement of `proposal` would make, or the deletion without one.
    pub async fn dry_run(&self, caller: &Caller, proposal: &Proposal) -> Change {
        let client = self.client(caller.clone());
        let mut change = Change {
            kind: proposal.kind.clone(),
            name: proposal.name.clone(),
            ..Change::default()
        };
        let checked = match &proposal.spec {
            Some(sql) => {
                let sql = sql.as_str().unwrap_or_default();
                self.try_statement(&client, sql, &mut change).await
            }
            None => self.try_drop(&client, &mut change).await,
        };
        match checked {
            Err(error)
                if error.kind == ErrorKind::Unauthorized
                    && change.kind != TABLE
                    && !caller.may(Right::Admin) =>
            {
                change.refusal = Some(error.message)
            }
            checked => change.error = checked.err().map(|error| error.message),
        }
        change
    }

    /// Plans a query without running it, and adds the names that it reads to `change`.
    ///
    /// # Errors
    /// The query is invalid now.
    pub async fn try_query(
        &self,
        caller: &Caller,
        query: &str,
        change: &mut Change,
    ) -> Result<(), Error> {
        let reads = self.reads(query).await?;
        change.reads.extend(reads);
        change.may_resolve = true;
        let client = self.client(caller.clone());
        client.session.columns(Request::new(query)).await?;
        Ok(())
    }

    async fn try_statement(
        &self,
        client: &Client,
        text: &str,
        change: &mut Change,
    ) -> Result<(), Error> {
        let statements = split_statements(text)?;
        let [written] = statements.as_slice() else {
            let count = statements.len();
            return Err(invalid(format!(
                "the text has {count} statements, expected one"
            )));
        };
        let sql = with_or_replace(written)?;
        let checked = match Command::parse(&sql)? {
            Command::CreateSchema(_) => Ok(()),
            Command::CreateTable(table) => self.try_table(client, &sql, table, change).await,
            Command::CreateView(view) => self.try_plain_view(client, &view, change).await,
            Command::CreateFunction(function, _) => {
                self.try_function(client, function, change).await
            }
            Command::CreateIndex(index) => Ok(self.try_index(client, &index, change).await?),
            Command::CreateStream => self.try_continuous(client, &sql, change).await,
            _ => Err(invalid(
                "a project has only CREATE TABLE, STREAM, VIEW, MATERIALIZED VIEW, FUNCTION and INDEX: run other statements with `millstream sql`",
            )),
        };
        if change.action != Action::None {
            change.statements.push(sql);
        }
        checked
    }

    async fn try_table(
        &self,
        client: &Client,
        sql: &str,
        mut table: CreateTable,
        change: &mut Change,
    ) -> Result<(), Error> {
        let name = &table.name.clone();
        identify(change, TABLE, name);
        if !has_columns(sql) {
            return Err(invalid(format!(
                "the table {name:?} would copy the rows of a query once, which a project cannot repeat: list its columns, or write CREATE MATERIALIZED VIEW"
            )));
        }
        check_name(name)?;
        client.check_no_view(name)?;
        self.streams.topics.check_writable(name)?;
        TopicConfig::parse(&table.configs).map_err(|error| invalid(error.to_string()))?;
        let request = for_new_table(&Request::new(sql));
        let rows = self.rows(client, &request, &table.query, Destination::Topic);
        let columns = rows.await?.schema;
        if client.caller.may(Right::Describe(name)) {
            let unlimited = table.keep_unlimited(self.streams.lookup.as_ref());
            change.effects.extend(unlimited.iter().map(|column| {
                format!("keeps the column {column} without a length, because its rows can be longer; to get one, declare a table with another name")
            }));
        }
        let mut schema = table_schema(&table, &columns)?;
        if let Some(declared) = schema
            .as_mut()
            .filter(|_| client.caller.may(Right::Describe(name)))
            && let Some((whole, kept)) = keep_columns(name, declared, self.streams.lookup.as_ref())
        {
            *declared = whole;
            change.effects.push(format!(
                "keeps the columns ({}) with their values, although CREATE TABLE lacks them; to remove them, declare a table with another name",
                kept.join(", ")
            ));
        }
        change.table = Some(DeclaredTable {
            schema,
            partitions: table.partitions,
            configs: table.configs,
        });
        Ok(())
    }

    async fn try_plain_view(
        &self,
        client: &Client,
        view: &CreateView,
        change: &mut Change,
    ) -> Result<(), Error> {
        let name = &view.name;
        identify(change, VIEW, name);
        let materialized = self.stored_stream(name).filter(|old| old.view.is_some());
        match (self.views.query(name), &materialized) {
            (Some(old), _) => compare(change, &old, &view.query),
            (None, Some(old)) => {
                compare(change, &old.sql, &view.query);
                change.recreate = true;
                self.try_drop_continuous(client, old, change).await?;
            }
            (None, None) => change.action = Action::Create,
        }
        if let Some((_, old)) = self
            .views
            .get(name)
            .filter(|_| change.action != Action::None)
        {
            note_meaning(change, old, self.engine.newest_meaning());
        }
        change.reads = self.reads(&view.query).await?;
        check_new_name(client, name)?;
        if materialized.is_none() && self.streams.topics.topic(name).is_some() {
            return Err(invalid(format!(
                "a topic has the name {name:?}; give the view another name"
            )));
        }
        change.may_resolve = true;
        Ok(client.session.check_view(view, &Default::default()).await?)
    }

    async fn try_function(
        &self,
        client: &Client,
        function: SqlFunction,
        change: &mut Change,
    ) -> Result<(), Error> {
        identify(change, SQL_FUNCTION, &function.name);
        change.reads = Vec::from_iter(function.deployed().map(function_id));
        if let Some(query) = function.query() {
            change.reads = self.reads(query).await?;
        }
        match self.functions.get(&function.name) {
            Some(old) if old.statement() == function.statement() => return Ok(()),
            Some(old) => compare(change, &old.statement(), &function.statement()),
            None => change.action = Action::Create,
        }
        check_new_function(client, &function)?;
        self.require_called(client, &function).await?;
        let checked = self.engine.check_function(function).await;
        change.may_resolve = !change.reads.is_empty()
            && !matches!(checked, Err(millstream_sql::Error::AlreadyExists { .. }));
        Ok(checked?)
    }

    /// Checks a stream or a materialized view.
    async fn try_continuous(
        &self,
        client: &Client,
        sql: &str,
        change: &mut Change,
    ) -> Result<(), Error> {
        let outline = StreamOutline::parse(sql)?;
        let name = &outline.name;
        identify(change, if outline.is_view { VIEW } else { STREAM }, name);
        change.writes = outline.outputs.iter().map(topic_id).collect();
        change.action = Action::Create;
        change.reads = self.reads(&outline.query).await?;
        let request = Request::new(sql);
        let compiled = client.session.create_stream_spec(&request).await;
        if let Some(old) = self.stored_stream(name) {
            self.compare_continuous(&old, sql, change)?;
            change.flow = old.flow();
            if outline.is_view
                && !sql.to_lowercase().contains("allow_history_loss")
                && let Ok(Some(_)) = old.missing_history(&old, &self.streams.host).await
            {
                change
                    .facts
                    .insert((name.clone(), TopicFact::Irreplaceable));
            }
            if change.action == Action::None
                && compiled
                    .as_ref()
                    .is_ok_and(|new| new.has_other_columns(&old))
            {
                change.action = Action::Update;
                change
                    .effects
                    .push("takes over the columns of its input".to_owned());
            }
        } else if let Some(old) = self.views.query(name).filter(|_| outline.is_view) {
            compare(change, &old, sql);
            change.recreate = true;
            change.statements = vec![format!("DROP VIEW {}", quoted(name))];
        }
        if change.action == Action::None {
            return Ok(());
        }
        change.may_resolve = true;
        // These assumptions remain if the query needs an earlier step of a plan.
        assume_flow(change, sql, &outline, self.streams.lookup.as_ref());
        change
            .impact
            .extend(outline.is_view.then_some(Effect::Recompute));
        let spec = compiled?;
        change.flow = spec.flow();
        match self.stored_stream(name) {
            Some(old) => {
                note_meaning(change, old.semantics.meaning, spec.semantics.meaning);
                change.losses.extend(spec.new_tables(&old).iter().map(|table| format!(
                    "its results from all records of {table}, whose name now means the current rows; write \"{table}$changes\" to keep them"
                )));
            }
            None => spec.check_tables(self.streams.topics.as_ref()).await?,
        }
        if !change.recreate {
            let stored = self.streams.host.deployment(&StreamSpec::key(name));
            client.require_new_stream(&spec, stored.as_ref())?;
        }
        if outline.is_view {
            self.try_materialized(client, spec, change).await
        } else {
            self.try_stream(client, sql, spec, change).await
        }
    }

    /// A statement is unchanged if its tokens are, and the views and functions that it has copied.
    fn compare_continuous(
        &self,
        old: &StreamSpec,
        sql: &str,
        change: &mut Change,
    ) -> Result<(), Error> {
        if kind_of(old) != change.kind {
            return Err(invalid(format!(
                "{:?} is a {}: choose another name, or delete it first",
                old.name,
                old.noun()
            )));
        }
        compare(change, &with_or_replace(&old.sql)?, sql);
        if change.action == Action::None {
            change.reads.extend(copied_names(old));
        }
        let is_current = |name: &str, copy: &str| {
            let query = self.views.query(name);
            query.is_some_and(|query| has_same_tokens(&query, copy))
        };
        let views = old
            .copied_views()
            .filter(|(name, copy)| !is_current(name, copy));
        let views = views.map(|(name, _)| format!("takes over the change of the view {name}"));
        let functions = old.functions.iter().filter(|copy| !self.is_current(copy));
        let functions =
            functions.map(|copy| format!("takes over the change of the function {}", copy.name));
        change.effects.extend(views.chain(functions));
        if !change.effects.is_empty() {
            change.action = Action::Update;
        }
        Ok(())
    }

    fn is_current(&self, copy: &SqlFunction) -> bool {
        let key = copy.deployed().map(FunctionSpec::key);
        let deployed = key.and_then(|key| FunctionSpec::of(&self.streams.host.deployment(&key)?));
        let component = deployed.map(|spec| spec.component);
        let current = self.functions.get(&copy.name);
        current.is_some_and(|signature| copy.is_copy_of(signature, component.as_deref()))
    }

    async fn try_stream(
        &self,
        client: &Client,
        sql: &str,
        spec: StreamSpec,
        change: &mut Change,
    ) -> Result<(), Error> {
        let streams = &self.streams;
        let key = StreamSpec::key(&spec.name);
        let existing = streams.existing_names(&client.caller, &key, &spec.output);
        let existing = existing.await?;
        let old = existing.stream.as_ref();
        change.impact = streams.host.resumed_inputs(&key, spec.inputs()).await;
        if let Some(old) = old {
            let effect = if old.input == spec.input {
                "continues at its offsets; its earlier results stay"
            } else {
                "reads another input; its earlier results stay"
            };
            change.effects.push(effect.to_owned());
            // A join with tables reads them again. Only one with `lateness` keeps events.
            let gaps = old.truncation_warnings(streams.topics.as_ref()).await;
            if (old.late_topic.is_some() || !gaps.is_empty()) && !spec.keeps_state_of(old) {
                let loss = "the rows that its join has kept";
                change.losses.push(loss.to_owned());
            }
        }
        match decide_stream(sql, spec, &existing, streams.lookup.as_ref())? {
            Creation::Deploy { spec } => {
                if let Some(old) = old {
                    spec.check_kept_rows(old)?;
                }
                streams.check(&spec, old).await
            }
            Creation::Exists => Ok(()),
        }
    }

    async fn try_materialized(
        &self,
        client: &Client,
        spec: StreamSpec,
        change: &mut Change,
    ) -> Result<(), Error> {
        let streams = &self.streams;
        let ViewPlan {
            spec,
            existing_names,
            creation,
            diamond,
        } = streams.plan_view(client, spec).await?;
        change.effects.extend(diamond);
        change.flow = spec.flow();
        let Some(old) = &existing_names.stream else {
            return Ok(());
        };
        if let (Some(topic), None) = (&old.late_topic, &spec.late_topic) {
            change.losses.push(format!("the late rows in {topic}"));
        }
        let broken = streams.broken_readers(client, (old, &spec)).await;
        change.blockers = broken.iter().map(|(reader, _)| id_of(reader)).collect();
        change.impact.retain(|_| creation != ViewCreation::Continue);
        if creation == ViewCreation::Continue {
            change.effects.push("keeps its state".to_owned());
            let rewrite = "its rows are written again with the new column names";
            change
                .effects
                .extend(spec.renames_columns_of(old).then(|| rewrite.to_owned()));
            return Ok(());
        }
        spec.check_history(old, &streams.host).await?;
        let blockers = streams.blockers(client, (old, &spec)).await;
        change.blockers = blockers.iter().map(id_of).collect();
        change.effects.push(match spec.needs_new_topic(old) {
            Some(_) => "computed again".to_owned(),
            None => "computed again; readers get the old rows meanwhile".to_owned(),
        });
        let mut readers = Vec::new();
        if blockers.is_empty() {
            let warnings = &mut change.effects;
            readers = streams.followers(client, (old, &spec), warnings).await?;
        }
        let followers = readers.iter().map(|reader| (reader, reader));
        for (before, after) in Vec::from_iter([(old, &spec)].into_iter().chain(followers)) {
            let name = &before.name;
            if let Some(reason) = after.needs_new_topic(before) {
                change.impact.push(Effect::NewTopic(name.clone()));
                let parts = self.parts_of_topic(name);
                change.losses.push(format!("{parts}, because {reason}"));
            }
            if let Some(gap) = spec.missing_history(before, &streams.host).await? {
                change.losses.push(format!("the history of {name}: {gap}"));
                change.impact.push(Effect::LostHistory(gap));
            }
        }
        Ok(())
    }

    async fn try_drop(&self, client: &Client, change: &mut Change) -> Result<(), Error> {
        let name = change.name.clone();
        let stream = self.stored_stream(&name);
        if let Some(old) = stream.filter(|old| kind_of(old) == change.kind) {
            change.action = Action::Delete;
            change.reads = stored_reads(&old);
            change.flow = old.flow();
            let outputs = StreamOutline::parse(&old.sql)?.outputs;
            change.writes = outputs.iter().map(topic_id).collect();
            return self.try_drop_continuous(client, &old, change).await;
        }
        if let Some(query) = self.views.query(&name).filter(|_| change.kind == VIEW) {
            identify(change, VIEW, &name);
            change.reads = self.reads(&query).await?;
            change.statements = vec![format!("DROP VIEW {}", quoted(&name))];
        } else if change.kind == SQL_FUNCTION
            && let Some(function) = self.functions.get(&name)
        {
            identify(change, SQL_FUNCTION, &name);
            change.reads = Vec::from_iter(function.deployed().map(function_id));
            change.statements = vec![format!("DROP FUNCTION {name}")];
        } else if change.kind == INDEX
            && let Some((topic, _)) = self.stored_index(&client.caller, &name)
        {
            identify(change, INDEX, &name);
            change.reads = vec![topic_id(&topic.name)];
            change.statements = vec![format!("DROP INDEX IF EXISTS {}", quoted(&name))];
        } else {
            return Ok(());
        }
        change.action = Action::Delete;
        Ok(())
    }

    /// A stream's own topics go with it, because they would refuse the same statement afterwards.
    async fn try_drop_continuous(
        &self,
        client: &Client,
        old: &StreamSpec,
        change: &mut Change,
    ) -> Result<(), Error> {
        let name = quoted(&old.name);
        let mut statement = format!("DROP {} {name}", old.noun().to_uppercase());
        let mut drops_topic = old.view.is_some();
        if !drops_topic && !old.shares_topic && !StreamOutline::parse(&old.sql)?.names_topic {
            let key = StreamSpec::key(&old.name);
            let existing = self
                .streams
                .existing_names(&client.caller, &key, &old.output);
            drops_topic = (existing.await?.topic).is_some_and(|topic| topic.writers.is_empty());
            if drops_topic {
                statement += &format!("; DROP TOPIC {name}");
            }
        }
        if let Some(topic) = &old.late_topic {
            change.losses.push(format!("the late rows in {topic}"));
            if old.view.is_none() {
                statement += &format!("; DROP TOPIC IF EXISTS {}", quoted(topic));
            }
        }
        change.statements.push(statement);
        change.losses.push(match old.state {
            Some(_) => "its state and progress".to_owned(),
            None => "its progress".to_owned(),
        });
        if drops_topic {
            change.losses.push(self.parts_of_topic(&old.output));
            change.impact.push(Effect::NewTopic(old.output.clone()));
            change.owns.push(topic_id(&old.output));
            let readers = self.streams.readers(&client.caller, old, &[]).await;
            change.blockers = readers.iter().map(id_of).collect();
        }
        Ok(())
    }

    /// Describes the loss of a topic.
    fn parts_of_topic(&self, name: &str) -> String {
        let table = if self.streams.has_lake_table(name) {
            ", its Iceberg table"
        } else {
            ""
        };
        format!("the topic {name} with its records{table} and the offsets of its consumers")
    }

    pub(crate) fn stored_stream(&self, name: &str) -> Option<StreamSpec> {
        StreamSpec::of(&self.streams.host.deployment(&StreamSpec::key(name))?)
    }
}

fn note_meaning(change: &mut Change, old: Meaning, new: Meaning) {
    change.effects.extend((old != new).then(|| {
        format!(
            "its SQL goes from version {} of meaning to {}, which can change its results",
            old.0, new.0
        )
    }));
}

/// Sets the flow of a statement from its text, before its query is compiled.
fn assume_flow(
    change: &mut Change,
    sql: &str,
    outline: &StreamOutline,
    schemas: &dyn millstream_schema::SchemaLookup,
) {
    let topics = change
        .reads
        .iter()
        .filter_map(|id| id.strip_prefix("topic/"));
    let compact = sql
        .replace(|it: char| it.is_whitespace() || it == '"', "")
        .to_lowercase();
    let is_table = |topic: &&str| {
        let name = topic.to_lowercase();
        compact.contains(&format!("latest({name})"))
            || outline.is_view
                && !compact.contains(&format!("{name}$changes"))
                && !millstream_sql::primary_key(topic, schemas).is_empty()
    };
    let tables = topics.clone().filter(is_table).map(str::to_owned);
    change.flow.by_key.extend(tables);
    change.flow = Flow {
        inputs: topics.map(str::to_owned).collect(),
        by_key: std::mem::take(&mut change.flow.by_key),
        outputs: outline.outputs.clone(),
        reads_stored: true,
        replaces: outline.is_view,
        ..Flow::default()
    };
}

pub(crate) fn identify(change: &mut Change, kind: &str, name: &str) {
    change.kind = kind.to_owned();
    change.name = name.to_owned();
    change.writes = vec![match kind {
        SQL_FUNCTION | INDEX => format!("{kind}/{name}"),
        _ => topic_id(name),
    }];
}

/// Sets the action for an object that exists.
pub(crate) fn compare(change: &mut Change, old: &str, new: &str) {
    if has_same_tokens(old, new) {
        change.action = Action::None;
        return;
    }
    change.action = Action::Update;
    change.fields.push(FieldChange {
        path: "sql".to_owned(),
        old: old.into(),
        new: new.into(),
    });
}

/// Returns whether a statement that creates a table lists its columns, and so has no query.
fn has_columns(sql: &str) -> bool {
    let Ok(mut words) = Words::new(sql) else {
        return false;
    };
    let is_create = words.skip_over("CREATE TABLE");
    words.skip_over("IF NOT EXISTS");
    is_create && words.table().is_ok() && words.follows("(")
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}
