//! The output of the demo: its steps with their durations.

use millstream_server::Bound;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Prints the steps and measures their durations.
pub struct Report {
    start: Instant,
    last: Instant,
    steps: u32,
}

impl Report {
    /// Starts the clock of the first step.
    pub fn start() -> Self {
        let now = Instant::now();
        Self {
            start: now,
            last: now,
            steps: 0,
        }
    }

    /// Prints the heading of a step before its work, so that its progress appears below it.
    pub fn begin(&mut self, what: &str) {
        self.steps += 1;
        println!("{:>2}. {what}", self.steps);
        self.last = Instant::now();
    }

    /// Prints the result of the current step and its duration.
    pub fn finish(&self, detail: &str) {
        for line in detail.lines() {
            println!("      {line}");
        }
        println!("      done in {}", duration(self.last.elapsed()));
    }

    /// Prints a question, its query and the result.
    pub fn answer(&mut self, question: &str, sql: &str, table: &str) {
        println!("\n    {question} ({})", duration(self.last.elapsed()));
        sql.lines()
            .for_each(|line| println!("      sql> {}", line.trim()));
        table.lines().for_each(|line| println!("      {line}"));
        self.last = Instant::now();
    }

    /// Prints commands to try next.
    pub fn next_steps(&self, kafka: &str, kept: Option<&Bound>) {
        println!("\nAll of it took {}.", duration(self.start.elapsed()));
        if let Some(Bound { http, postgres, .. }) = kept {
            println!("Open the web console at http://{http}");
            println!("The node runs until Ctrl-C. Try in another terminal:");
            if let Some(address) = postgres {
                println!(
                    "    psql -h {} -p {} -c 'SELECT count(*) FROM flights'",
                    address.ip(),
                    address.port()
                );
            }
            println!("    export MILLSTREAM_HTTP={http}");
            println!(
                "    millstream sql -c 'SELECT carrier, count(*) FROM flights GROUP BY carrier ORDER BY 2 DESC'"
            );
            println!("    millstream topic consume alerts -n 3");
            println!("    millstream function describe enrich");
            println!("    millstream lake status");
            println!(
                "    kafka-console-consumer --bootstrap-server {kafka} --topic flights --from-beginning --max-messages 3"
            );
        } else {
            println!(
                "Next: `millstream demo --keep` keeps the node running, so that you can try the other commands; `millstream serve` starts an empty one."
            );
        }
    }

    /// Prints which files remain.
    pub fn end(&self, kept: Option<&Path>) {
        match kept {
            Some(folder) => println!(
                "The demo has ended. Its data is kept in {}.",
                folder.display()
            ),
            None => println!("The demo has ended, and its temporary folder is removed."),
        }
    }
}

/// Formats a duration. Below a second it uses milliseconds, because most queries are that fast.
pub fn duration(time: Duration) -> String {
    match time.as_millis() {
        millis @ ..1000 => format!("{millis} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}
