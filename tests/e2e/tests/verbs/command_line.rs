//! The command line as described by `--help`, with a record of the commands and options that have
//! run successfully. All other parts of this test start the binary through this module.

use millstream_e2e::binary;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;

/// Words of a command, such as `topic create`.
type Verb = Vec<String>;

/// Options that all commands share. They only need to be used with one command.
const GLOBAL_OPTIONS: [&str; 2] = ["--http", "--output"];
/// Headings of the options, except [`BROKERS`].
const HEADINGS: [&str; 3] = ["Options:", "Connection and output:", "Output:"];
/// Heading of the options that all `topic` and `group` commands share. They too need to be used
/// with only one.
const BROKERS: &str = "Any Kafka cluster:";
/// Help of the `--yes` that only skips the question in a terminal, which `consent.rs` tests.
const ONLY_IN_TERMINAL: &str = "Do not ask in a terminal";
/// Options that only print text.
const INFO_OPTIONS: [&str; 2] = ["--help", "--version"];

/// All commands with their options, and those that have run.
pub struct CommandLine {
    /// Long option names by command and by every spelling, short or long.
    verbs: BTreeMap<Verb, BTreeMap<String, String>>,
    helps: BTreeMap<Verb, String>,
    ran: Mutex<BTreeMap<Verb, BTreeSet<String>>>,
}

impl CommandLine {
    /// Reads the help texts of all commands recursively.
    pub fn walk() -> Self {
        let mut verbs = BTreeMap::new();
        let mut helps = BTreeMap::new();
        let mut ahead = vec![Verb::new()];
        while let Some(verb) = ahead.pop() {
            let help = help(&verb);
            let below = commands(&help);
            // `help` accepts the name of any command. `help_command_matches_help_option` compares
            // its output.
            let below = below
                .into_iter()
                .map(|word| verb.iter().cloned().chain([word]).collect::<Verb>());
            let (by_word, below): (Vec<Verb>, Vec<Verb>) =
                below.partition(|verb| verb.ends_with(&["help".to_owned()]));
            verbs.extend(by_word.into_iter().map(|verb| (verb, BTreeMap::new())));
            if below.is_empty() {
                let mut known: BTreeMap<_, _> = HEADINGS
                    .iter()
                    .flat_map(|heading| options(&help, heading))
                    .collect();
                known.extend(
                    options(&help, BROKERS)
                        .into_iter()
                        .map(|(name, long)| (name, format!("{BROKERS} {long}"))),
                );
                verbs.insert(verb.clone(), known);
            }
            helps.insert(verb, help);
            ahead.extend(below);
        }
        assert!(
            verbs.len() > 60,
            "the walk should find the whole command line: {:?}",
            verbs.keys()
        );
        Self {
            verbs,
            helps,
            ran: Mutex::default(),
        }
    }

    /// Returns the long names of the options, by command and spelling.
    pub fn verbs(&self) -> &BTreeMap<Verb, BTreeMap<String, String>> {
        &self.verbs
    }

    /// Returns the help texts by command.
    pub fn helps(&self) -> &BTreeMap<Vec<String>, String> {
        &self.helps
    }

    /// Runs the binary to its end. Only a successful run counts for its command and options.
    pub fn run(&self, args: &[&str], input: &str, environment: &[(&str, &str)]) -> Output {
        let mut process = self.spawn(args, environment, Stdio::piped());
        let mut stdin = process.stdin.take().unwrap();
        let output = std::thread::scope(|scope| {
            // A command that does not read its input may have exited before the input is written.
            scope.spawn(move || drop(stdin.write_all(input.as_bytes())));
            process.wait_with_output().unwrap()
        });
        if output.status.success() {
            self.record(args);
        }
        output
    }

    /// Starts the binary. [`CommandLine::wait_and_record`] counts the run.
    pub fn spawn(&self, args: &[&str], environment: &[(&str, &str)], errors: Stdio) -> Child {
        let mut command = Command::new(binary());
        command.args(args).envs(environment.iter().copied());
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors)
            .spawn()
            .unwrap()
    }

    /// Waits for a process that [`CommandLine::spawn`] has started, which must succeed.
    pub fn wait_and_record(&self, args: &[&str], mut process: Child) {
        let status = process.wait().unwrap();
        assert!(
            status.success(),
            "millstream {} ended with {status}",
            args.join(" ")
        );
        self.record(args);
    }

    fn record(&self, args: &[&str]) {
        let is_verb = |count: &usize| {
            let words: Verb = args[..*count]
                .iter()
                .map(|word| (*word).to_owned())
                .collect();
            self.verbs.contains_key(&words)
        };
        let Some(count) = (1..=args.len()).rev().find(is_verb) else {
            return;
        };
        let verb: Verb = args[..count]
            .iter()
            .map(|word| (*word).to_owned())
            .collect();
        let known = &self.verbs[&verb];
        let used: BTreeSet<String> = args[count..]
            .iter()
            .filter_map(|word| known.get(*word).cloned())
            .collect();
        if used
            .iter()
            .any(|option| INFO_OPTIONS.contains(&option.as_str()))
        {
            return;
        }
        self.ran
            .lock()
            .unwrap()
            .entry(verb)
            .or_default()
            .extend(used);
    }

    /// Returns the commands and options that no run has used.
    pub fn missing(&self) -> Vec<String> {
        let ran = self.ran.lock().unwrap();
        let mut missing = Vec::new();
        for (verb, options) in &self.verbs {
            let Some(used) = ran.get(verb) else {
                missing.push(verb.join(" "));
                continue;
            };
            let wanted = options.values().filter(|option| {
                !used.contains(*option)
                    && !GLOBAL_OPTIONS.contains(&option.as_str())
                    && !INFO_OPTIONS.contains(&option.as_str())
                    && !option.starts_with(BROKERS)
                    && (*option != "--yes" || !self.helps[verb].contains(ONLY_IN_TERMINAL))
            });
            missing.extend(
                wanted
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .map(|option| format!("{} {option}", verb.join(" "))),
            );
        }
        let anywhere: BTreeSet<&String> = ran.values().flatten().collect();
        missing.extend(
            GLOBAL_OPTIONS
                .iter()
                .filter(|option| !anywhere.contains(&(**option).to_owned()))
                .map(|option| (*option).to_owned()),
        );
        let shared = self
            .verbs
            .values()
            .flat_map(BTreeMap::values)
            .filter(|option| option.starts_with(BROKERS));
        missing.extend(
            shared
                .filter(|option| !anywhere.contains(option))
                .cloned()
                .collect::<BTreeSet<_>>(),
        );
        missing
    }
}

/// Returns the help text of a command.
fn help(verb: &[String]) -> String {
    let output = Command::new(binary())
        .args(verb)
        .arg("--help")
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{} --help: {}",
        verb.join(" "),
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the lines below a heading of a help text.
fn section<'a>(help: &'a str, heading: &str) -> impl Iterator<Item = &'a str> {
    let lines = help
        .lines()
        .skip_while(move |line| *line != heading)
        .skip(1);
    lines.take_while(|line| line.is_empty() || line.starts_with(' '))
}

/// Returns the commands in a help text. Continuation lines of descriptions are indented further.
fn commands(help: &str) -> Vec<String> {
    let words = help
        .lines()
        .skip_while(|line| !line.starts_with("Usage:"))
        .take_while(|line| !["Arguments:", "Options:"].contains(line))
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    words
        .filter_map(|line| line.split_whitespace().next().map(str::to_owned))
        .collect()
}

/// Returns the options below a heading of a help text.
fn options(help: &str, heading: &str) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for line in section(help, heading) {
        let indent = line.len() - line.trim_start().len();
        let names: Vec<&str> = line
            .split_whitespace()
            .map(|word| word.trim_end_matches(','))
            .collect();
        let names: Vec<&str> = names
            .into_iter()
            .take_while(|word| word.starts_with('-'))
            .collect();
        if indent <= 6
            && let Some(long) = names.iter().find(|name| name.starts_with("--"))
        {
            options.extend(
                names
                    .iter()
                    .map(|name| ((*name).to_owned(), (*long).to_owned())),
            );
        }
    }
    options
}
