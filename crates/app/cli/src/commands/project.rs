//! `millstream init`, `diff`, `apply` and `export`: a pipeline as a folder of files.

pub mod init;

use crate::args::Node;
use clap::Args;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{counted, print_result};
use millstream_project::{self as project, Files, MANIFEST_SCHEMA, Options, Preview, Project};
use serde_json::json;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DIFF_EXAMPLES: &str = r"Examples:
  millstream diff
  millstream diff --project shop --vars prod.toml --prune --exit-code";
const APPLY_EXAMPLES: &str = r"Examples:
  millstream apply
  millstream apply --preview --since 24h
  millstream apply --vars prod.toml --prune --accept-loss topic/orders,connector/crm";
const EXPORT_EXAMPLES: &str = r"Examples:
  millstream export everything
  millstream export copy --only shop";

/// Options of the commands that read a project.
#[derive(Args)]
pub struct Folder {
    /// The project's folder.
    #[arg(long, short = 'C', value_name = "FOLDER", default_value = ".")]
    pub project: PathBuf,
    /// A TOML file with values for `${var:NAME}`, which override those of `[vars]`. A cluster
    /// remembers its name as the project's environment.
    #[arg(long, value_name = "FILE")]
    vars: Option<PathBuf>,
}

impl Folder {
    pub fn load(&self) -> Result<Project, Error> {
        Project::load(&self.project, self.vars.as_deref())
    }

    /// Names the `--vars` file by its path from the project, because `prod/vars.toml` and
    /// `staging/vars.toml` are two environments.
    fn environment(&self) -> Option<String> {
        let paths = [self.vars.as_deref()?, self.project.as_path()];
        let [file, project] = paths.map(|path| path.canonicalize().unwrap_or_else(|_| path.into()));
        // Kubernetes links the files of a ConfigMap to a folder `..TIME`, which changes in each pod.
        let is_stable = |part: &&OsStr| !part.as_encoded_bytes().starts_with(b"..");
        let file: PathBuf = file.iter().filter(is_stable).collect();
        let name = project.ancestors().enumerate().find_map(|(levels, above)| {
            Some(Path::new(&"../".repeat(levels)).join(file.strip_prefix(above).ok()?))
        });
        let name = name.unwrap_or(file).with_extension("");
        Some(name.to_string_lossy().into_owned())
    }

    /// Like [`Self::load`]. An error also has the problems that the node finds in the other objects.
    async fn load_for(&self, client: &Client) -> Result<Project, Error> {
        let (part, mut problems) = Project::load_partly(&self.project, self.vars.as_deref())?;
        if !problems.is_empty() {
            // The problems of the files are worth reporting without a node too.
            problems.extend(
                project::find_problems(client, &part)
                    .await
                    .unwrap_or_default(),
            );
        }
        project::refuse(&problems).map(|()| part)
    }
}

/// Options that decide the plan.
#[derive(Args)]
struct Scope {
    /// Delete the project's objects that its files no longer declare.
    #[arg(long)]
    prune: bool,
    /// Take over objects that belong to another project or to no project, and overwrite them. Also
    /// allow a `--vars` file other than that of the last apply.
    #[arg(long)]
    adopt: bool,
    /// Accept the losses that `diff` lists for these objects, such as deleted records or state.
    #[arg(long, value_name = "KIND/NAME,...", value_delimiter = ',')]
    accept_loss: Vec<String>,
}

impl Scope {
    fn options(self, node: &Node, folder: &Folder) -> Options {
        Options {
            environment: folder.environment().unwrap_or_default(),
            prune: self.prune,
            adopt: self.adopt,
            accept_loss: self.accept_loss,
            report: Some(node.output),
            ..Options::default()
        }
    }
}

/// Show the changes that `apply` would make, and the data that they would lose or duplicate.
#[derive(Args)]
#[command(after_help = DIFF_EXAMPLES)]
pub struct Diff {
    #[command(flatten)]
    node: Node,
    #[command(flatten)]
    folder: Folder,
    #[command(flatten)]
    scope: Scope,
    /// Exit with code 3 if there are changes.
    #[arg(long)]
    exit_code: bool,
}

/// Create and update the objects that a project's folder declares.
///
/// Unchanged objects keep running. After a failure, the next `apply` continues.
#[derive(Args)]
#[command(after_help = APPLY_EXAMPLES)]
pub struct Apply {
    #[command(flatten)]
    node: Node,
    #[command(flatten)]
    folder: Folder,
    #[command(flatten)]
    scope: Scope,
    /// Return without waiting until the changed objects have processed the existing records.
    #[arg(long)]
    no_wait: bool,
    /// The longest wait for records. The command fails after it, and the objects keep running.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_timeout)]
    timeout: u64,
    /// Change nothing. Run the deployed and the declared pipeline on a copy of the inputs, on this
    /// machine, and print the rows, dead letters and requests that differ.
    #[arg(long)]
    preview: bool,
    /// The start of the inputs for the preview: an age, or a time such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", default_value = "24h", requires = "preview", value_parser = time)]
    since: String,
    /// Leave both nodes of the preview running for queries, until Ctrl-C.
    #[arg(long, requires = "preview")]
    keep: bool,
}

/// Write the objects of the cluster to a folder, as a project.
#[derive(Args)]
#[command(after_help = EXPORT_EXAMPLES)]
pub struct Export {
    #[command(flatten)]
    node: Node,
    /// A new or empty folder. The project gets its name.
    folder: PathBuf,
    /// Export only the objects of this project, under its name.
    #[arg(long, value_name = "PROJECT")]
    only: Option<String>,
}

pub async fn diff(command: Diff) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let project = command.folder.load_for(&client).await?;
    let options = command.scope.options(&command.node, &command.folder);
    let differs = project::diff(&client, &project, &options).await?;
    if differs && command.exit_code {
        return Err(Error::Differs);
    }
    Ok(())
}

pub async fn apply(command: Apply) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let project = command.folder.load_for(&client).await?;
    let options = Options {
        no_wait: command.no_wait,
        timeout: Some(Duration::from_secs(command.timeout)),
        ..command.scope.options(&command.node, &command.folder)
    };
    if command.preview {
        let preview = Preview {
            since: command.since,
            keep: command.keep,
        };
        return project::preview(&client, &project, &options, &preview).await;
    }
    project::apply(&client, &project, &options).await
}

pub async fn export(command: Export) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let folder = &command.folder;
    require_empty(folder)?;
    let name = match &command.only {
        Some(name) => existing(&client, name).await?,
        None => name_of(folder)?,
    };
    let export = project::export(&client, &name, command.only.is_none()).await?;
    let paths = Vec::from_iter(export.files.keys().cloned());
    write_project(folder, export.files)?;
    for warning in &export.warnings {
        eprintln!("warning: {warning}");
    }
    let mut sentence = format!(
        "{}: {} written",
        folder.display(),
        counted(paths.len(), "file")
    );
    if !export.secrets.is_empty() {
        sentence +=
            "\nThe files have no secrets. Before an apply, set these variables for the nodes:\n  ";
        sentence += &export.secrets.join("\n  ");
    }
    let answer = json!({"name": name, "files": paths, "secrets": export.secrets});
    print_result(command.node.output, &sentence, &answer)
}

async fn existing(client: &Client, name: &str) -> Result<String, Error> {
    let projects = millstream_command::http::rows(client.get("/v1/projects").await?);
    let names = Vec::from_iter(projects.iter().filter_map(|one| one["name"].as_str()));
    if names.contains(&name) {
        return Ok(name.to_owned());
    }
    Err(Error::Node(format!(
        "the project {name:?} does not exist; the cluster has {names:?}"
    )))
}

fn time(text: &str) -> Result<String, String> {
    let parsed = millstream_operations::parse_time(text, millstream_types::TimestampMs(0));
    parsed
        .map(|_| text.to_owned())
        .map_err(|error| error.message)
}

fn require_empty(folder: &Path) -> Result<(), Error> {
    let mut entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    if entries.any(|entry| entry.file_name() != ".git") {
        return Err(Error::Local(format!(
            "{} is not empty: choose a new or an empty folder",
            folder.display()
        )));
    }
    Ok(())
}

/// Returns the name of a new project, which is that of its folder.
fn name_of(folder: &Path) -> Result<String, Error> {
    let path = std::path::absolute(folder)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    project::check_name(&name).map_err(Error::Usage)?;
    Ok(name.into_owned())
}

/// Writes the files with the JSON Schema that their first line names for editors.
fn write_project(folder: &Path, mut files: Files) -> Result<(), Error> {
    let schema = format!("{:#}\n", millstream_server::project_schema());
    files.insert(MANIFEST_SCHEMA.to_owned(), schema.into_bytes());
    project::write_files(folder, &files)
}

fn parse_timeout(text: &str) -> Result<u64, String> {
    match millstream_command::duration::seconds(text)? {
        0 => Err("expected at least 1s".to_owned()),
        seconds => Ok(seconds),
    }
}
