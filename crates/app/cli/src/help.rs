//! The top-level help, which lists the commands in groups. clap has one heading for all of them.

use crate::args::Args;
use clap::{Command, CommandFactory};

/// The first command of each group, with its heading. [`crate::args::Command`] has the order.
const GROUPS: [(&str, &str); 8] = [
    ("function", "Transform, connect, query and offload"),
    ("serve", "Start"),
    ("topic", "Topics and queues"),
    ("bus", "Events"),
    ("init", "Projects in git"),
    ("cluster", "Operation"),
    ("user", "Access"),
    ("completions", "Other"),
];

/// Returns the command line with its grouped help.
pub fn command_line() -> Command {
    let root = crate::consent::with_yes(Args::command());
    let help = Command::new("help").about("Print the help of a command");
    let mut groups: Vec<(&str, Vec<Command>)> = Vec::new();
    for command in root.get_subcommands().chain([&help]) {
        let first = GROUPS
            .iter()
            .find(|(first, _)| *first == command.get_name());
        groups.extend(first.map(|(_, heading)| (*heading, Vec::new())));
        if let Some((_, members)) = groups.last_mut() {
            members.push(command.clone());
        }
    }
    let lists = Vec::from_iter(
        groups
            .into_iter()
            .map(|(heading, members)| list(heading, members)),
    );
    let header = *root.get_styles().get_header();
    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}\n{header}Options:{header:#}\n{{options}}",
        lists.join("\n")
    ))
}

fn list(heading: &'static str, members: Vec<Command>) -> String {
    let mut group = Command::new("")
        .subcommands(members)
        .subcommand_help_heading(heading)
        .disable_help_subcommand(true)
        .disable_help_flag(true)
        .help_template("{all-args}");
    group.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group_and_the_four_jobs_come_first() {
        let mut root = command_line();
        let help = root.render_help().to_string();
        for name in root.get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}");
        }
        let (jobs, _) = help.split_once("\nStart:\n").unwrap();
        for name in ["function", "connector", "sql", "tier"] {
            assert!(jobs.contains(&format!("\n  {name} ")), "{name}");
        }
    }
}
