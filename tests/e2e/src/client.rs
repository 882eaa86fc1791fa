//! Real Kafka clients: one program per client family, all with the same commands
//! (`clients/README.md`).

use crate::program::run;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

/// Returns the folder into which `cargo xtask test` has installed the clients. Panics if it is
/// missing: a test must not pass by skipping.
#[must_use]
pub fn clients_folder() -> PathBuf {
    let folder = std::env::var_os("MILLSTREAM_E2E_CLIENTS").map(PathBuf::from);
    folder.expect("the real clients are missing: run `cargo xtask test`, which installs them and says where they are")
}

/// Creates the command for a program of `clients/python` or `clients/node`, chosen by its file
/// extension.
fn script(program: &str) -> Command {
    let clients = clients_folder();
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients");
    if program.ends_with(".js") {
        // These programs compare the engine of scripts with the Node.js that it follows.
        let mut command = if program.starts_with("libraries/") {
            Command::new(clients.join("reference-node"))
        } else {
            Command::new("node")
        };
        command
            .arg(sources.join("node").join(program))
            .env("NODE_PATH", clients.join("node/node_modules"));
        return command;
    }
    let mut command = Command::new(clients.join("python/bin/python"));
    command.arg(sources.join("python").join(program));
    command
}

/// Runs a program of `clients/python` or `clients/node` with `lines` as standard input, and returns
/// the JSON lines of its output.
#[must_use]
pub fn run_script(program: &str, args: &[&str], lines: &[Value]) -> Vec<Value> {
    let input: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let output = run(script(program).args(args), &input);
    let parsed = |line: &str| {
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{program}: {line:?}: {error}"))
    };
    output.lines().map(parsed).collect()
}

/// A family of Kafka clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// librdkafka, used through confluent-kafka for Python.
    Librdkafka,
    /// kafka-python.
    KafkaPython,
    /// aiokafka.
    Aiokafka,
    /// kafkajs.
    Kafkajs,
    /// franz-go.
    FranzGo,
    /// Sarama, for Go.
    Sarama,
    /// Apache Kafka's own Java clients.
    Java,
}

/// A record in the JSON form of the client programs, with bytes as base64.
pub type Record = Value;

impl Family {
    /// All client families.
    pub const ALL: [Self; 7] = [
        Self::Librdkafka,
        Self::KafkaPython,
        Self::Aiokafka,
        Self::Kafkajs,
        Self::FranzGo,
        Self::Sarama,
        Self::Java,
    ];

    /// Returns whether the client preserves the order of headers with repeated names. kafkajs
    /// stores headers in an object, which groups them by name.
    #[must_use]
    pub fn keeps_header_order(self) -> bool {
        self != Self::Kafkajs
    }

    /// Returns whether the client can send a record without a key and a value. kafka-python and
    /// aiokafka refuse it.
    #[must_use]
    pub fn sends_records_without_key_and_value(self) -> bool {
        !matches!(self, Self::KafkaPython | Self::Aiokafka)
    }

    /// Returns whether the client can send a header with a null value. kafka-python and kafkajs
    /// refuse it.
    #[must_use]
    pub fn sends_null_headers(self) -> bool {
        !matches!(self, Self::KafkaPython | Self::Kafkajs)
    }

    fn command(self) -> Command {
        match self {
            Self::Librdkafka => script("confluent.py"),
            Self::KafkaPython => script("kafkapython.py"),
            Self::Aiokafka => script("aio.py"),
            Self::Kafkajs => {
                let mut command = script("kafkajs.js");
                command.env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
                command
            }
            Self::FranzGo => Command::new(clients_folder().join("go/client")),
            Self::Sarama => {
                let mut command = Command::new(clients_folder().join("go/client"));
                command.arg("sarama");
                command
            }
            Self::Java => crate::kafka::java("-Xmx256m", "Client"),
        }
    }

    fn run(self, args: &[&str], input: &str) -> Vec<Value> {
        let output = run(self.command().args(args), input);
        output
            .lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|_| json!({"text": line})))
            .collect()
    }

    /// Produces records to `topic` and returns when all are acknowledged.
    pub fn produce(self, bootstrap: &str, topic: &str, codec: &str, records: &[Record]) {
        let lines: String = records.iter().map(|record| format!("{record}\n")).collect();
        self.run(&["produce", bootstrap, topic, codec], &lines);
    }

    /// Reads the first `count` records of `topic`, sorted by partition and offset.
    #[must_use]
    pub fn consume(self, bootstrap: &str, topic: &str, count: usize) -> Vec<Record> {
        let mut records = self.run(&["consume", bootstrap, topic, &count.to_string()], "");
        records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
        records
    }

    /// Produces each record to the topic in its `"topic"` field, all from one process. `topics`
    /// maps each topic to its compression codec.
    pub fn produce_each(self, bootstrap: &str, topics: &[(&str, &str)], records: &[Record]) {
        let lines: String = records.iter().map(|record| format!("{record}\n")).collect();
        let args = topics.iter().flat_map(|(topic, codec)| [*topic, *codec]);
        self.run(
            &["produce", bootstrap]
                .into_iter()
                .chain(args)
                .collect::<Vec<_>>(),
            &lines,
        );
    }

    /// Reads the given number of records from each topic in one process, sorted by topic, partition
    /// and offset.
    #[must_use]
    pub fn consume_each(self, bootstrap: &str, topics: &[(&str, usize)]) -> Vec<Record> {
        let args: Vec<String> = topics
            .iter()
            .flat_map(|(topic, count)| [(*topic).to_owned(), count.to_string()])
            .collect();
        let args = ["consume", bootstrap]
            .into_iter()
            .chain(args.iter().map(String::as_str));
        let mut records = self.run(&args.collect::<Vec<_>>(), "");
        let position = |record: &Record| {
            (
                record["topic"].as_str().map(str::to_owned),
                record["partition"].as_i64(),
                record["offset"].as_i64(),
            )
        };
        records.sort_by_cached_key(position);
        records
    }

    /// Runs the topic administration scenario and returns the output of the program.
    #[must_use]
    pub fn admin(self, bootstrap: &str, topic: &str) -> Vec<Value> {
        self.run(&["admin", bootstrap, topic], "")
    }

    /// Starts a member of a consumer group.
    #[must_use]
    pub fn group(self, bootstrap: &str, topic: &str, group: &str) -> Interactive {
        self.spawn_interactive(&["group", bootstrap, topic, group])
    }

    /// Starts a member of a consumer group with the given group protocol: `classic` or `consumer`.
    /// Supported by the librdkafka and Java programs.
    #[must_use]
    pub fn group_with(
        self,
        bootstrap: &str,
        topic: &str,
        group: &str,
        protocol: &str,
    ) -> Interactive {
        self.spawn_interactive(&["group", bootstrap, topic, group, protocol])
    }

    /// Starts the workload of the fault tests with `BOOTSTRAP TOPIC PAUSE_MS`. `runner` is a
    /// program that runs its arguments.
    #[must_use]
    pub fn history(self, mut runner: Command, args: &[&str]) -> Interactive {
        let (program, verb) = match self {
            Self::Librdkafka => (script("history.py"), Some("librdkafka")),
            Self::KafkaPython => (script("history.py"), Some("kafka-python")),
            Self::FranzGo => (self.command(), Some("history")),
            Self::Java => (crate::kafka::java("-Xmx256m", "History"), None),
            Self::Aiokafka | Self::Kafkajs | Self::Sarama => {
                panic!("{self:?} has no such workload")
            }
        };
        runner
            .arg(program.get_program())
            .args(program.get_args())
            .args(verb);
        Interactive::of(runner, args)
    }

    fn spawn_interactive(self, args: &[&str]) -> Interactive {
        Interactive::of(self.command(), args)
    }
}

/// A group member that runs until its standard input is closed.
pub struct Interactive {
    process: Child,
    stdin: Option<ChildStdin>,
    lines: Arc<Mutex<Vec<Value>>>,
}

impl Interactive {
    /// Starts a member of a share group with Kafka's own client
    /// (`clients/java/.../ShareMember.java`). `mode` is the acknowledgement mode, `implicit` or
    /// `explicit`. The group's `options` are set first.
    #[must_use]
    pub fn share_member(
        bootstrap: &str,
        topic: &str,
        group: &str,
        mode: &str,
        options: &[&str],
    ) -> Self {
        let args: Vec<&str> = [bootstrap, topic, group, mode]
            .into_iter()
            .chain(options.iter().copied())
            .collect();
        Self::of(crate::kafka::java("-Xmx256m", "ShareMember"), &args)
    }

    /// Starts a program of `clients/python` or `clients/node`.
    #[must_use]
    pub fn script(program: &str, args: &[&str]) -> Self {
        Self::of(script(program), args)
    }

    /// Starts a Python program or a Java class through `runner`, which runs its arguments.
    #[must_use]
    pub fn with_runner(mut runner: Command, program: &str, args: &[&str]) -> Self {
        let program = if program.ends_with(".py") {
            script(program)
        } else {
            crate::kafka::java("-Xmx256m", program)
        };
        runner.arg(program.get_program()).args(program.get_args());
        Self::of(runner, args)
    }

    /// Starts any program that prints JSON lines.
    #[must_use]
    pub fn of(mut command: Command, args: &[&str]) -> Self {
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit());
        Self::start(command)
    }

    fn start(mut command: Command) -> Self {
        let mut process = command.spawn().expect("a client program can be started");
        let stdin = process.stdin.take();
        let output = process.stdout.take().expect("it is piped");
        let lines = Arc::new(Mutex::new(Vec::new()));
        let sink = lines.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if let (Ok(value), Ok(mut lines)) = (serde_json::from_str(&line), sink.lock()) {
                    lines.push(value);
                }
            }
        });
        Self {
            process,
            stdin,
            lines,
        }
    }

    /// Returns all output lines so far.
    #[must_use]
    pub fn seen(&self) -> Vec<Value> {
        self.lines
            .lock()
            .expect("the reader does not panic")
            .clone()
    }

    /// Removes the output lines so far and returns them.
    #[must_use]
    pub fn take_seen(&self) -> Vec<Value> {
        std::mem::take(&mut self.lines.lock().expect("the reader does not panic"))
    }

    /// Closes the standard input of the program.
    pub fn end_input(&mut self) {
        self.stdin = None;
    }

    /// Returns the records received so far.
    #[must_use]
    pub fn records(&self) -> Vec<Record> {
        self.seen()
            .into_iter()
            .filter(|line| line.get("offset").is_some())
            .collect()
    }

    /// Returns the currently assigned partitions, sorted.
    #[must_use]
    pub fn assigned(&self) -> Vec<i64> {
        let seen = self.seen();
        let last = seen
            .iter()
            .rev()
            .find_map(|line| line.get("assigned")?.as_array().cloned());
        let mut partitions: Vec<i64> = last
            .unwrap_or_default()
            .iter()
            .filter_map(Value::as_i64)
            .collect();
        partitions.sort_unstable();
        partitions
    }

    /// Kills the member with SIGKILL, without leaving the group.
    pub fn kill(mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Closes the member, which leaves the group.
    pub fn leave(mut self) {
        self.stdin = None;
        let _ = self.process.wait();
    }
}

impl Drop for Interactive {
    fn drop(&mut self) {
        self.stdin = None;
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
