//! The top level of the command line: the list of commands, and the options of all commands that
//! call a running node.

use crate::commands;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args as ClapArgs, Parser, Subcommand};
use millstream_command::output::Format;
use serde::de::DeserializeOwned;

/// Heading in `--help` of the options in [`Node`].
const CONNECTION_HEADING: &str = "Connection and output";
/// Heading in `--help` of `--output`, for commands without `--http`.
pub const OUTPUT_HEADING: &str = "Output";

#[derive(Parser)]
#[command(
    name = "millstream",
    version,
    about = "A Kafka-compatible streaming data platform in one binary.",
    long_about = "A Kafka-compatible streaming data platform in one binary: the log, functions, connectors, SQL, events and tiered storage.\n\n\
                  Start a node with `millstream serve`, or see all of it work on real data with `millstream demo`.",
    subcommand_required = true,
    arg_required_else_help = true
)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

// The help text of a command is the doc comment of its struct. A doc comment on a variant would
// replace it. The order decides the groups of `help.rs`.
#[derive(Subcommand)]
pub enum Command {
    Function(commands::function::Function),
    Connector(commands::connector::Connector),
    Sql(commands::sql::Sql),
    Stream(commands::stream::Stream),
    Reprocess(commands::reprocess::Reprocess),
    Tier(commands::tier::Tier),
    Lake(commands::lake::Lake),
    Serve(commands::serve::Serve),
    Demo(commands::demo::Demo),
    Topic(commands::topic::Topic),
    Group(commands::group::Group),
    Queue(commands::queue::Queue),
    Delay(commands::delay::Delay),
    Schema(commands::schema::Schema),
    Link(commands::link::Link),
    Bus(commands::bus::Bus),
    Rule(commands::rule::Rule),
    Schedule(commands::schedule::Schedule),
    Webhook(commands::webhook::Webhook),
    Connection(commands::connection::Connection),
    Destination(commands::destination::Destination),
    Init(commands::project::init::Init),
    Test(commands::test::Test),
    Diff(commands::project::Diff),
    Apply(commands::project::Apply),
    Export(commands::project::Export),
    Wait(commands::wait::Wait),
    Cluster(commands::cluster::Cluster),
    Verify(commands::verify::Verify),
    Alert(commands::alert::Alert),
    Doctor(commands::doctor::Doctor),
    Config(commands::config::Config),
    Log(commands::log::Log),
    Upgrade(commands::upgrade::Upgrade),
    User(commands::user::User),
    Acl(commands::acl::Acl),
    Quota(commands::quota::Quota),
    Token(commands::token::Token),
    Profile(commands::profile::Profile),
    Completions(commands::completions::Completions),
    /// Print the version.
    Version,
}

/// Options of every command that calls a running node.
#[derive(ClapArgs, Clone)]
pub struct Node {
    /// The node's HTTP address, with https:// for TLS, or several separated by commas.
    /// `millstream profile` changes the default.
    #[arg(long, global = true, value_name = "HOST:PORT", help_heading = CONNECTION_HEADING)]
    #[arg(env = "MILLSTREAM_HTTP", hide_env_values = true, default_value_t = millstream_command::profiles::default_address())]
    pub http: String,
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = CONNECTION_HEADING)]
    pub output: Format,
}

/// Returns the parser of an option whose values are the names of an enum in a spec.
pub fn one_of<T>(names: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(names).try_map(|name| serde_json::from_value::<T>(name.into()))
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use clap::CommandFactory;

    /// Returns all commands except `help`, each before its subcommands.
    pub fn all_commands() -> Vec<clap::Command> {
        let mut root = crate::consent::with_yes(Args::command());
        root.build();
        let mut pending = vec![&root];
        let mut all = Vec::new();
        while let Some(command) = pending.pop() {
            let subcommands: Vec<_> = command
                .get_subcommands()
                .filter(|one| one.get_name() != "help")
                .collect();
            pending.extend(subcommands.into_iter().rev());
            all.push(command.clone());
        }
        all
    }

    #[test]
    fn every_option_with_a_time_takes_a_duration_or_a_number() {
        let mut pending = vec![crate::help::command_line()];
        let mut checked = 0;
        while let Some(command) = pending.pop() {
            pending.extend(command.get_subcommands().cloned());
            for option in command.get_arguments() {
                let expected: u64 = match option.get_long() {
                    Some("timeout") => 90,
                    Some(long) if long.ends_with("-ms") => 90_000,
                    _ => continue,
                };
                let value = clap::Arg::new("value").value_parser(option.get_value_parser().clone());
                let parser = clap::Command::new("test").arg(value);
                for text in ["1m30s".to_owned(), expected.to_string()] {
                    let matches = parser.clone().try_get_matches_from(["test", text.as_str()]);
                    let parsed = matches
                        .ok()
                        .and_then(|mut all| all.remove_one::<u64>("value"));
                    assert_eq!(parsed, Some(expected), "{} {text}", option.get_id());
                }
                checked += 1;
            }
        }
        assert!(checked >= 10);
    }

    #[test]
    fn help_lists_own_options_before_shared_ones() {
        let commands = all_commands();
        assert!(commands.len() > 60);
        for mut command in commands {
            for help in [
                command.render_help().to_string(),
                command.render_long_help().to_string(),
            ] {
                let (_, options) = help.split_once("\nOptions:\n").unwrap();
                // The first line without indentation is the next heading.
                let own: Vec<&str> = options
                    .lines()
                    .take_while(|line| line.is_empty() || line.starts_with(' '))
                    .collect();
                for option in command
                    .get_arguments()
                    .filter(|argument| !argument.is_positional())
                {
                    let name = format!("--{}", option.get_long().unwrap());
                    // Lines of descriptions are indented further.
                    let is_listed_first = own.iter().any(|line| {
                        line.get(6..)
                            .is_some_and(|rest| rest.split(' ').next() == Some(name.as_str()))
                    });
                    let is_shared = option.is_global_set() || name == "--output";
                    assert_eq!(is_listed_first, !is_shared, "{name} in:\n{help}");
                    assert!(options.contains(&name), "{name} in:\n{help}");
                }
            }
        }
    }

    #[test]
    fn every_command_and_argument_has_a_description() {
        for command in all_commands() {
            let name = command.get_bin_name();
            assert!(command.get_about().is_some(), "{name:?}");
            for argument in command.get_arguments() {
                assert!(
                    argument
                        .get_help()
                        .is_some_and(|help| !help.to_string().is_empty()),
                    "{name:?} {argument}"
                );
            }
        }
    }

    #[test]
    fn examples_are_valid_command_lines() {
        for command in all_commands() {
            let examples = command
                .get_after_help()
                .map(ToString::to_string)
                .unwrap_or_default();
            for line in examples
                .replace("\\\n", "")
                .lines()
                .filter(|line| line.starts_with("  "))
            {
                for call in line.split("millstream ").skip(1) {
                    let words = ["millstream".to_owned()]
                        .into_iter()
                        .chain(shell_words(call));
                    assert_eq!(
                        Args::try_parse_from(words)
                            .err()
                            .map(|error| error.to_string()),
                        None,
                        "{line}"
                    );
                }
            }
        }
    }

    /// Splits a command into words, up to a pipe, a redirection or a comment.
    fn shell_words(call: &str) -> Vec<String> {
        let mut words = Vec::new();
        for (index, part) in call.split('\'').enumerate() {
            let is_quoted = index % 2 == 1;
            words.extend(if is_quoted {
                vec![part]
            } else {
                part.split_whitespace().collect()
            });
        }
        words
            .into_iter()
            .take_while(|word| !["|", "<", ">", "#"].contains(word))
            .map(str::to_owned)
            .collect()
    }
}
