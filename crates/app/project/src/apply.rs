//! Plans the changes of a project, and runs them under its lease.

mod step;
mod wait;

use super::lease::{self, Lease};
use super::plan::{Plan, Step, add_orphans, displaced_readers, refill_marker};
use super::report::{Report, missing_options};
use super::survey::{NO_COMPONENT, Survey, in_parallel};
use super::{Id, Kind, Object, Project, code, compile, needs, refuse};
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{Format, counted};
use millstream_command::shutdown_signal;
use millstream_operations::{Action, ExportedObject, Project as Stored, ProjectUpdate};
use millstream_task::function_spec::FunctionSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use step::Runner;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Options {
    /// Delete the members that are no longer declared.
    pub prune: bool,
    /// Name of the `--vars` file, or empty.
    pub environment: String,
    /// Take objects of other projects, overwrite those of none, and change the environment.
    pub adopt: bool,
    /// Objects whose losses are accepted, as `KIND/NAME`.
    pub accept_loss: Vec<String>,
    pub no_wait: bool,
    /// Limit of each wait for records; by default a minute.
    pub timeout: Option<Duration>,
    /// Format of the report. Without one, the caller prints and handles signals.
    pub report: Option<Format>,
}

/// Prints the changes that [`apply`] would make, and returns whether there are any.
pub async fn diff(client: &Client, project: &Project, options: &Options) -> Result<bool, Error> {
    let plan = checked_plan(client, project, options).await?;
    for refusal in plan.refusals() {
        eprintln!("warning: you can't apply this, so it is checked only in part: {refusal}");
    }
    for failure in wait::failures(client, &plan, &[]).await? {
        eprintln!("warning: {failure}");
    }
    if let Some(format) = options.report {
        Report::new(format, &plan).plan(&plan, &options.accept_loss)?;
    }
    Ok(plan.changes().next().is_some())
}

/// Returns the plan of an apply, or its problems, and changes nothing.
pub async fn checked_plan(
    client: &Client,
    project: &Project,
    options: &Options,
) -> Result<Plan, Error> {
    let projects = lease::projects(client).await?;
    let survey = Survey::new(client).await?;
    let (plan, _) = prepare(&survey, project, &projects, options, Components::Build).await?;
    check(&plan, options).map(|()| plan)
}

/// Returns the problems that the node finds in a part of a project.
pub async fn find_problems(client: &Client, part: &Project) -> Result<Vec<String>, Error> {
    let survey = Survey::new(client).await?;
    let options = Options::default();
    let (plan, _) = prepare(&survey, part, &[], &options, Components::Skip).await?;
    Ok(plan.problems)
}

/// Makes the cluster equal to the project. There is no rollback: after a failure, the next apply
/// continues.
pub async fn apply(client: &Client, project: &Project, options: &Options) -> Result<(), Error> {
    let projects = lease::projects_when_free(client, &project.name).await?;
    let survey = Survey::new(client).await?;
    let (mut plan, update) =
        prepare(&survey, project, &projects, options, Components::Upload).await?;
    refuse(&plan.refusals())?;
    check(&plan, options)?;
    let mut report = options.report.map(|format| Report::new(format, &plan));
    if let Some(missing) = missing_options(&plan, &options.accept_loss) {
        report.map_or(Ok(()), |report| report.plan(&plan, &options.accept_loss))?;
        return Err(Error::Local(format!(
            "nothing was changed: the plan needs {missing}"
        )));
    }
    let stored = lease::document(&projects, &project.name);
    let is_recorded = stored.members == update.members
        && stored.components == update.components
        && stored.environment == update.environment;
    let mut changed = Vec::new();
    if !is_recorded || plan.changes().next().is_some() {
        let mut interrupt = Box::pin(interruption(options)?);
        let lease = Lease::take(client, &project.name, update).await?;
        let runner = Runner {
            survey: &survey,
            lease: &lease,
            options,
        };
        let outcome = tokio::select! {
            biased;
            error = &mut interrupt => Err(error),
            error = lease.keep() => Err(error),
            outcome = run(&runner, &mut plan.steps, &mut report, &mut changed) => outcome,
        };
        let mut gone = deleted(&plan, &changed);
        gone.extend(
            refill_markers(&plan)
                .into_iter()
                .filter(|_| outcome.is_ok()),
        );
        let released = lease.release(&gone).await;
        outcome.map_err(|error| stopped(&error, changed.len()))?;
        released?;
        if !options.no_wait {
            let waited = tokio::select! {
                biased;
                error = interrupt => Err(error),
                waited = wait::with_readers(client, &plan, &changed, options) => waited,
            };
            waited.map_err(|error| {
                Error::Node(format!(
                    "all changes are made, but the wait for their results has failed: {error}"
                ))
            })?;
        }
    }
    let Some(report) = report else {
        return Ok(());
    };
    let failures = wait::failures(client, &plan, &changed).await?;
    if !failures.is_empty() {
        return Err(Error::Node(format!(
            "the cluster equals the project, but not all of the pipeline runs; repair or pause:\n  {}",
            failures.join("\n  ")
        )));
    }
    wait::print_warnings(client, &changed).await;
    for Step { id, .. } in plan.changes().filter(|step| step.leaves_old_results()) {
        eprintln!("{id}: past results stay; `millstream reprocess {id}` corrects them");
    }
    let summary = match changed.len() {
        0 => format!("{}: no changes", project.name),
        count => format!("{}: {} applied", project.name, counted(count, "change")),
    };
    report.finish(&summary)
}

/// The work that a plan does for the code of functions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Components {
    Skip,
    Build,
    /// The node checks the components too. It deletes those that no function uses.
    Upload,
}

/// Returns the plan, and the project's document for the time in which it runs.
async fn prepare(
    survey: &Survey<'_>,
    project: &Project,
    projects: &[Stored],
    options: &Options,
    work: Components,
) -> Result<(Plan, ProjectUpdate), Error> {
    let stored = lease::document(projects, &project.name);
    check_environment(&stored, options)?;
    let mut objects = project.objects.clone();
    let mut components = stored.components.clone();
    let (absent, problems) =
        add_components(survey.client, &mut objects, &mut components, work).await?;
    let functions = Vec::from_iter(objects.iter().filter_map(Object::spec_as::<FunctionSpec>));
    components.retain(|_, hash| functions.iter().any(|one| one.component == *hash));
    let mut steps = survey.steps(objects).await?;
    for step in steps.iter_mut().filter(|step| absent.contains(&step.id)) {
        // The node looks for the code last, so all that it can check without it is right.
        let function = step
            .object
            .as_ref()
            .and_then(Object::spec_as::<FunctionSpec>);
        let hash = function.map(|spec| spec.component);
        let error = &mut step.change.error;
        error.take_if(|text| hash.is_some_and(|hash| text.contains(&hash)));
    }
    let mut members = BTreeSet::from_iter(steps.iter().map(|step| step.id.to_string()));
    let stale = Vec::from_iter(
        stored
            .members
            .difference(&members)
            .filter_map(|one| Id::parse(one))
            // A declared topic takes over the options of its table.
            .filter(|id| id.kind != Kind::Lake || !members.contains(&format!("topic/{}", id.name))),
    );
    let deletions = in_parallel(stale.iter().map(|id| survey.deletion(id)).collect()).await?;
    let mut warnings = Vec::new();
    for (id, change) in stale.into_iter().zip(deletions) {
        if change.action == Action::None && change.error.is_none() {
            continue;
        }
        members.insert(id.to_string());
        if options.prune {
            steps.push(Step::deletion(id, change));
        } else {
            warnings.push(format!("{id} is no longer declared, but stays in the cluster and in use: --prune deletes it"));
        }
    }
    // An apply without a report is itself on a new node, where a failure costs nothing.
    let compiles = options.report.is_some() && problems.is_empty();
    let all = survey.stored_objects().await?;
    needs::add_options(survey, &mut steps, &all, work == Components::Upload).await?;
    let mut plan = Box::pin(whole_plan(survey, steps, &all, &stored.members, compiles)).await?;
    members.extend(refill_markers(&plan));
    plan.check_owners(&project.name, projects, options.adopt);
    let is_unnamed = stored.environment.is_none() && !stored.members.is_empty();
    if is_unnamed && !options.adopt && plan.changes().next().is_some() {
        plan.problems.push(format!(
            "the project {:?} was applied by a release that did not store its environment: check that --vars fits this cluster, and confirm it once with --adopt",
            project.name
        ));
    }
    plan.problems.extend(problems);
    plan.warnings.extend(warnings);
    let update = ProjectUpdate {
        generation: stored.generation,
        holder: None,
        members,
        components,
        environment: Some(options.environment.clone()),
        adopt: options.adopt,
    };
    Ok((plan, update))
}

/// Refuses the variables of another environment, before a probe reaches one of its addresses.
fn check_environment(stored: &Stored, options: &Options) -> Result<(), Error> {
    let given = &options.environment;
    let Some(known) = stored.environment.as_ref().filter(|known| *known != given) else {
        return Ok(());
    };
    let [known, given] = [known, given].map(|name| match name.as_str() {
        "" => "without --vars".to_owned(),
        name => format!("with --vars {name}.toml"),
    });
    let mismatch = format!(
        "the project {:?} was applied to this cluster {known}, but this command runs {given}",
        stored.name
    );
    if !options.adopt {
        return Err(Error::Local(format!(
            "{mismatch}: check the cluster's address and run it {known}, or change the environment with --adopt"
        )));
    }
    eprintln!("warning: {mismatch}, so --adopt changes its environment");
    Ok(())
}

/// Orders the steps, and follows their effects. `members` are those of the last apply.
async fn whole_plan(
    survey: &Survey<'_>,
    steps: Vec<Step>,
    stored: &[ExportedObject],
    members: &BTreeSet<String>,
    compiles: bool,
) -> Result<Plan, Error> {
    let mut plan = ordered(survey, steps, stored, compiles).await?;
    if plan.is_possible() && plan.add_late_blockers(stored) {
        plan = ordered(survey, plan.steps, stored, compiles).await?;
    }
    if plan.is_possible() {
        add_orphans(&mut plan.steps, stored);
        let refills = plan.add_effects(stored, members);
        needs::check_refills(survey, &mut plan, &refills).await?;
        needs::check_options(survey, &mut plan).await?;
        crate::room::check(survey, &mut plan).await?;
    }
    Ok(plan)
}

/// Orders the steps, with the deletions of the readers that must be created again.
async fn ordered(
    survey: &Survey<'_>,
    mut steps: Vec<Step>,
    stored: &[ExportedObject],
    compiles: bool,
) -> Result<Plan, Error> {
    let mut at = 0;
    while at < steps.len() {
        steps[at].keep_direct_blockers(stored);
        for reader in displaced_readers(&steps[at], &steps) {
            let mut change = survey.deletion(&reader).await?;
            change
                .effects
                .push(format!("until {} has changed", steps[at].id));
            steps.push(Step::deletion(reader, change));
        }
        at += 1;
    }
    let mut plan = Plan::new(steps);
    if compiles && plan.is_possible() {
        Box::pin(compile::check(survey, &mut plan, stored)).await?;
    }
    Ok(plan)
}

fn refill_markers(plan: &Plan) -> Vec<String> {
    let steps = plan.steps.iter();
    steps
        .flat_map(|step| {
            step.refills
                .iter()
                .map(|topic| refill_marker(&step.id.name, topic))
        })
        .collect()
}

/// Puts each function's component into its spec. Returns the functions whose component the node does
/// not have, and the problems.
async fn add_components(
    client: &Client,
    objects: &mut [Object],
    known: &mut BTreeMap<String, String>,
    work: Components,
) -> Result<(Vec<Id>, Vec<String>), Error> {
    let mut absent = Vec::new();
    let mut problems = Vec::new();
    for function in objects {
        let Some(code) = &function.code else {
            continue;
        };
        let found = async {
            if work == Components::Skip {
                return Ok::<_, Error>((NO_COMPONENT.to_owned(), false));
            }
            let mut component = code::component(client, code, known).await?;
            if let Some(content) = component.missing.take_if(|_| work == Components::Upload) {
                code::upload(client, content).await?;
            }
            #[cfg(feature = "functions")]
            if let Some(content) = component.missing.clone()
                && let Some(error) = crate::function_build::start_error(function, content).await
            {
                return Err(Error::Local(error));
            }
            Ok((component.hash, component.missing.is_none()))
        };
        let (hash, is_uploaded) = match found.await {
            Ok(found) => found,
            Err(error @ (Error::Local(_) | Error::Node(_) | Error::Usage(_))) => {
                problems.push(format!("{}: {}: {error}", function.origin, function.id));
                (NO_COMPONENT.to_owned(), false)
            }
            Err(error) => return Err(error),
        };
        function.set_component(&hash);
        absent.extend((!is_uploaded).then(|| function.id.clone()));
    }
    Ok((absent, problems))
}

fn check(plan: &Plan, options: &Options) -> Result<(), Error> {
    refuse(&[plan.problems.as_slice(), &plan.unresolved].concat())?;
    for warning in plan.warnings.iter().filter(|_| options.report.is_some()) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

async fn run(
    runner: &Runner<'_>,
    steps: &mut [Step],
    report: &mut Option<Report>,
    changed: &mut Vec<Id>,
) -> Result<(), Error> {
    for at in 0..steps.len() {
        let is_reader =
            |one: &Step| one.id.kind == Kind::View && one.follows.contains(&steps[at].id);
        let readers_change = steps
            .iter()
            .any(|one| is_reader(one) && one.change.action == Action::Update);
        let step = &mut steps[at];
        if !step.is_change() && step.follows.is_empty() {
            continue;
        }
        let made = runner.run(step, changed, readers_change).await;
        let made = made.map_err(|error| Error::Node(step.problem(&error.to_string())))?;
        if let Some(change) = made {
            step.change = change;
            step.pending.clear();
            changed.push(step.id.clone());
            report.as_mut().map_or(Ok(()), |report| report.step(step))?;
        }
    }
    for step in steps.iter().filter(|step| !step.refills.is_empty()) {
        let refilled = runner.refill(step).await;
        refilled.map_err(|error| Error::Node(step.problem(&error.to_string())))?;
        if !changed.contains(&step.id) {
            changed.push(step.id.clone());
            report.as_mut().map_or(Ok(()), |report| report.step(step))?;
        }
    }
    // A renewal that is under way must end before the release.
    runner.lease.confirm().await
}

/// Returns the members that are gone, and that the project does not declare.
fn deleted(plan: &Plan, changed: &[Id]) -> BTreeSet<String> {
    let is_declared = |id: &Id| {
        plan.steps
            .iter()
            .any(|step| step.id == *id && !step.is_deletion())
    };
    let gone = changed.iter().filter(|id| !is_declared(id));
    gone.map(ToString::to_string).collect()
}

/// Returns a future that ends at Ctrl-C, if this apply handles signals.
fn interruption(options: &Options) -> Result<impl Future<Output = Error>, Error> {
    let signal = options.report.map(|_| shutdown_signal()).transpose()?;
    Ok(async move {
        match signal {
            Some(signal) => signal.await,
            None => std::future::pending().await,
        }
        Error::Local("interrupted".to_owned())
    })
}

fn stopped(error: &Error, changes: usize) -> Error {
    Error::Node(format!(
        "{error}\nthe apply has stopped after {}, and the next one continues there",
        counted(changes, "change")
    ))
}
