//! The top level of the command line: the list of commands, and the options of all commands that call a running node.

use crate::commands;
use crate::output::Format;
use clap::{Args as ClapArgs, Parser, Subcommand};

#[derive(Parser)]
#[command(
    name = "millstream",
    version,
    about = "A Kafka-compatible streaming data platform in one binary.",
    long_about = "A Kafka-compatible streaming data platform in one binary: the log, functions, connectors, SQL, events and cold storage.\n\n\
                  Start a node with `millstream serve`, or see all of it work on real data with `millstream demo`.",
    subcommand_required = true,
    arg_required_else_help = true
)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a node.
    Serve(commands::serve::Serve),
    /// Run every part of the platform on real data, in one process.
    Demo(commands::demo::Demo),
    /// Topics: create, list, describe, alter, delete, produce, consume.
    Topic(commands::topic::Topic),
    /// Consumer groups: list, describe, reset, delete.
    Group(commands::group::Group),
    /// Wasm functions: new, build, test, deploy and operate.
    Function(commands::function::Function),
    /// Connectors: types, validate, create and operate.
    Connector(commands::connector::Connector),
    /// Continuous SQL: create and operate streams.
    Stream(commands::stream::Stream),
    /// Query topics in SQL: at a prompt, with one query, or from a file.
    Sql(commands::sql::Sql),
    /// Event buses: create, list, describe, put, delete.
    Bus(commands::bus::Bus),
    /// Rules over events: create, test and operate.
    Rule(commands::rule::Rule),
    /// Schemas: register, list, show, check, delete.
    Schema(commands::schema::Schema),
    /// The cluster: status, init, join-token, remove, mark-restored, accept-copy, accept-loss.
    Cluster(commands::cluster::Cluster),
    /// Cold storage: status, offload, recover.
    Tier(commands::tier::Tier),
    /// Users: create, list, alter, delete.
    User(commands::user::User),
    /// Access control lists: create, list, delete.
    Acl(commands::acl::Acl),
    /// Quotas of Kafka clients: set, list, delete.
    Quota(commands::quota::Quota),
    /// API tokens for programs: create, list, delete.
    Token(commands::token::Token),
    /// Logins to nodes: login, list, use, logout.
    Profile(commands::profile::Profile),
    /// Logs on this machine's disk: check, repair.
    Log(commands::log::Log),
    /// Check this machine and its data folders, and suggest remedies.
    Doctor(commands::doctor::Doctor),
    /// Print every option with its default, unit and effect.
    Config(commands::config::Config),
    /// Print a completion script for a shell.
    Completions(commands::completions::Completions),
    /// Print the version.
    Version,
}

/// Options of every command that calls a running node.
#[derive(ClapArgs, Clone)]
pub struct Node {
    /// The node's HTTP address, with https:// for TLS. `millstream profile` changes the default.
    #[arg(long, global = true, env = "MILLSTREAM_HTTP", hide_env_values = true, default_value_t = crate::profiles::default_address(), value_name = "HOST:PORT")]
    pub http: String,
    /// The output format: a table, one JSON object per line, or CSV.
    #[arg(long, short = 'o', global = true, value_enum, default_value_t = Format::Table)]
    pub output: Format,
}
