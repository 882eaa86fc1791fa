//! The output of the demo: its steps with their durations.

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

    /// Prints a finished step with its duration.
    pub fn step(&mut self, what: &str, detail: &str) {
        let took = self.last.elapsed();
        self.steps += 1;
        println!("{:>2}. {what} ({})", self.steps, seconds(took));
        for line in detail.lines() {
            println!("      {line}");
        }
        self.last = Instant::now();
    }

    /// Prints a question, its query and the result.
    pub fn answer(&mut self, question: &str, sql: &str, table: &str) {
        println!("\n    {question} ({})", seconds(self.last.elapsed()));
        sql.lines()
            .for_each(|line| println!("      sql> {}", line.trim()));
        table.lines().for_each(|line| println!("      {line}"));
        self.last = Instant::now();
    }

    /// Prints commands to try next.
    pub fn next_steps(&self, kafka: &str, http: &str, kept: bool) {
        println!("\nAll of it took {}.", seconds(self.start.elapsed()));
        if kept {
            println!("The node runs until Ctrl-C. Try in another terminal:");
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

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
