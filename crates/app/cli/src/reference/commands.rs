//! `commands.md`: the help texts of all commands.

use super::page::{Page, code_list, link, named_link, prose};
use crate::args::tests::all_commands;
use clap::{Arg, Command};
use millstream_command::profiles::DEFAULT_ADDRESS;
use std::collections::{BTreeMap, BTreeSet};

pub fn page() -> Page {
    let mut page = Page::new("Commands", "the help texts in `crates/app/cli/src`");
    page.paragraph(
        "All commands are part of the binary `millstream`, and `--help` after a command prints its text. The exit code is
         0 for success, 1 for a failure, 2 for wrong usage, and 3 for changes with `diff --exit-code` or a difference with `verify`. The last sections have the options that several commands
         share. A verb that is the same for several kinds of objects is described only for the first.",
    );
    page.paragraph(
        "In a terminal, a command that deletes records, or something that others use, names the harm and asks. `--yes` skips
         the question. A script without a terminal needs `--yes` only where the help says so, or that the command asks for
         confirmation. Statements of `sql` run without a question, as in `psql`.",
    );
    let mut shared = BTreeMap::new();
    let commands = &all_commands()[1..];
    let originals = originals(commands);
    for command in commands {
        if originals[path(command)] == path(command) {
            heading(&mut page, command);
            describe(&mut page, command, &originals);
        }
        for heading in headings(command) {
            let options = command
                .get_arguments()
                .filter(|option| option.get_help_heading() == Some(heading));
            shared
                .entry(heading.to_owned())
                .or_insert_with(|| options.cloned().collect::<Vec<_>>());
        }
    }
    for (heading, options) in shared {
        page.section(&heading, "shared options.");
        options
            .iter()
            .for_each(|option| argument(&mut page, option));
    }
    page
}

/// For the path of each command, that of the first one with the same verb and description.
type Originals<'a> = BTreeMap<&'a str, &'a str>;

fn originals(commands: &[Command]) -> Originals<'_> {
    let mut all = Originals::from_iter(commands.iter().map(|one| (path(one), path(one))));
    let mut first = BTreeMap::new();
    for command in commands {
        let text = Page::text_of(|page| describe(page, command, &all));
        let original = first.entry((command.get_name(), text));
        all.insert(path(command), *original.or_insert(path(command)));
    }
    all
}

fn heading(page: &mut Page, command: &Command) {
    let name = path(command);
    if name.contains(' ') {
        page.subsection(name);
    } else {
        page.section(name, &prose(&command.get_about().unwrap().to_string()));
    }
}

fn describe(page: &mut Page, command: &Command, originals: &Originals<'_>) {
    let is_top_level = !path(command).contains(' ');
    let about = command
        .get_long_about()
        .or(command.get_about())
        .unwrap()
        .to_string();
    about
        .split("\n\n")
        // The contents have the summary of a group of commands.
        .skip(usize::from(is_top_level && command.has_subcommands()))
        .for_each(|paragraph| page.paragraph(&prose(paragraph)));
    if command.has_subcommands() {
        let subcommands = command
            .get_subcommands()
            .filter(|one| one.get_name() != "help");
        page.paragraph(
            &subcommands
                .map(|one| named_link(one.get_name(), originals[path(one)]))
                .collect::<Vec<_>>()
                .join(" | "),
        );
    }
    // The list of arguments tells all of the usage, except for a choice between them.
    let usage = command.clone().render_usage().to_string();
    if usage.contains(['|', '\n']) {
        page.code("text", usage.trim_start_matches("Usage: "));
    }
    let own = command
        .get_arguments()
        .filter(|one| one.get_help_heading().is_none() && one.get_id() != "help");
    let (positional, options): (Vec<&Arg>, Vec<&Arg>) = own.partition(|one| one.is_positional());
    let (required, optional): (Vec<&Arg>, Vec<&Arg>) =
        options.into_iter().partition(|one| one.is_required_set());
    for one in positional.into_iter().chain(required) {
        argument(page, one);
    }
    let named = |one: &Arg| format!("--{}", one.get_long().unwrap());
    let optional = optional.into_iter().map(|one| (named(one), one)).collect();
    page.list_once(optional, |page, one| argument(page, one));
    let shared: Vec<String> = headings(command).into_iter().map(link).collect();
    if is_top_level && !shared.is_empty() {
        page.paragraph(&format!("Shared options: {}.", shared.join(", ")));
    }
    let appendix = command.get_after_long_help().or(command.get_after_help());
    match appendix.map(ToString::to_string) {
        Some(table) if table.contains("\n  ") => page.code("text", &table),
        Some(text) => page.paragraph(&prose(&text)),
        None => {}
    }
}

/// Returns the words of a command after `millstream`.
fn path(command: &Command) -> &str {
    command
        .get_bin_name()
        .unwrap()
        .trim_start_matches("millstream ")
}

fn headings(command: &Command) -> BTreeSet<&str> {
    command
        .get_arguments()
        .filter_map(Arg::get_help_heading)
        .collect()
}

fn argument(page: &mut Page, argument: &Arg) {
    let short = argument
        .get_short()
        .map(|short| format!("-{short}, "))
        .unwrap_or_default();
    let variable = argument.get_env().map(|name| name.to_string_lossy());
    let takes_value = argument.get_action().takes_values();
    let values = if takes_value {
        argument.get_possible_values()
    } else {
        Vec::new()
    };
    let default = match argument.get_default_values().first() {
        // The actual default comes from the profile of the user who runs the test.
        Some(_) if variable.as_deref() == Some("MILLSTREAM_HTTP") => Some(DEFAULT_ADDRESS.into()),
        default => default
            .map(|value| value.to_string_lossy())
            .filter(|value| takes_value && !value.is_empty()),
    };
    let properties = [
        (argument.is_required_set() && !argument.is_positional()).then(|| "required".to_owned()),
        (!values.is_empty()).then(|| {
            format!(
                "values {}",
                code_list(values.iter().map(|value| value.get_name()))
            )
        }),
        default.map(|value| format!("default `{value}`")),
        variable.map(|name| format!("variable `{name}`")),
    ];
    let properties: Vec<String> = properties.into_iter().flatten().collect();
    let help = argument
        .get_long_help()
        .or(argument.get_help())
        .unwrap()
        .to_string();
    let meanings = values.iter().filter_map(|value| {
        Some(format!(
            " `{}`: {}",
            value.get_name(),
            prose(&value.get_help()?.to_string())
        ))
    });
    let description = prose(&help) + &meanings.collect::<String>();
    page.definition(0, &format!("{short}{argument}"), &properties, &description);
}
