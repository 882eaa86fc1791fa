//! A pipeline with every kind of deployment and the default retention, whose clock jumps by weeks
//! during pauses, outages and kills. The long form covers a year. Outputs expire too, so views
//! count them.

use super::{
    DAY, FREQUENT_RETENTION, PATIENCE, deploy_counter, ok, pause, produce, sql, until_empty,
    until_problems, until_rows,
};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};
use millstream_testing::{Rng, is_long, replay_hint, seeds};

const PAUSABLE: [(&str, &str); 10] = [
    ("function", "counter"),
    ("stream", "total"),
    ("stream", "copied"),
    ("stream", "balances"),
    ("rule", "all"),
    ("delay", "later"),
    ("schedule", "daily"),
    ("alert", "last"),
    ("connector", "copy"),
    ("connector", "shop"),
];
/// Topics that get one record for each event.
const OUTPUTS: [&str; 4] = ["counts", "copied", "matched", "later"];
/// With jumps of this length or more, twenty make a year.
const JUMP_DAYS_MIN: u64 = 19;
const HOLD_DAYS: u64 = 30;
/// The Iceberg table also has the events that the log has deleted.
const TABLE_TOTALS: &str = r#"SELECT count(*), sum(n) FROM "events$history""#;

#[test]
fn results_stay_exact_or_a_problem_names_the_loss_before() {
    let days = if is_long() { 365 } else { 100 };
    for seed in seeds(1).iter() {
        println!("{}", replay_hint(seed));
        let mut year = Year::start(seed);
        while year.days + JUMP_DAYS_MIN + HOLD_DAYS < days {
            year.pass_weeks();
        }
        year.outlast_a_hold();
    }
}

struct Year {
    node: Node,
    source: Database,
    target: Database,
    _bucket: tempfile::TempDir,
    random: Rng,
    days: u64,
    jumps: u64,
    /// The events have the numbers from 1 to this one.
    events: u64,
}

impl Year {
    fn start(seed: u64) -> Self {
        let bucket = tempfile::tempdir().unwrap();
        let url = format!("tier.url=file://{}", bucket.path().display());
        let [source, target] = [(); 2].map(|()| Database::start(Engine::Postgres));
        source.create_database("shop");
        target.create_database("shop");
        source.sql("shop", "CREATE TABLE accounts (id int PRIMARY KEY, n int); INSERT INTO accounts SELECT generate_series(-50, -1), 1");
        let node = Node::start_with_clock(&[
            FREQUENT_RETENTION,
            "log.cleaner.backoff.ms=200",
            "offsets.retention.check.interval.ms=1000",
            // Deployments keep their offsets even then.
            "offsets.retention.minutes=10080",
            &url,
        ]);
        let year = Self {
            node,
            source,
            target,
            _bucket: bucket,
            random: Rng(seed),
            days: 0,
            jumps: 0,
            events: 1,
        };
        year.deploy();
        year.check();
        year
    }

    fn deploy(&self) {
        let node = &self.node;
        for topic in ["events", "later", "matched", "unread"] {
            ok(node, &format!("topic create {topic} -p 1"));
        }
        ok(node, "topic alter unread -c retention.from.arrival=false");
        produce(node, "events -k all", "{\"n\":1}\n");
        produce(node, "later", "{\"n\":1}\n");
        deploy_counter(node);
        for line in [
            "schema infer events --register",
            "topic alter events --config lake.enable=true",
            r#"rule create all --topic events --to-topic matched --pattern {"n":[{"exists":true}]}"#,
            "delay create later",
            "bus create clock",
            &format!(
                "connector create shop --type postgres-cdc --set url={} --set tables=accounts",
                self.source.url("shop")
            ),
            "wait",
            &format!(
                "connector create copy --type postgres --topic shop.public.accounts --set url={} --set table=accounts",
                self.target.url("shop")
            ),
        ] {
            ok(node, line);
        }
        node.ok(&[
            "schedule",
            "create",
            "daily",
            "rate(1 day)",
            "--bus",
            "clock",
        ]);
        sql(node, "CREATE STREAM copied AS SELECT n FROM events");
        let view = |name: &str, query: &str| {
            sql(
                node,
                &format!("CREATE MATERIALIZED VIEW {name} AS SELECT count(*) AS count{query}"),
            )
        };
        view("total", ", sum(n) AS sum FROM events");
        view(
            "recent",
            " FROM events WHERE _timestamp > now() - INTERVAL '1 day'",
        );
        view(
            "balances",
            r#", sum(n) AS sum FROM latest("shop.public.accounts")"#,
        );
        view("firings", r#" FROM "bus.clock""#);
        for topic in OUTPUTS {
            view(&format!("all_{topic}"), &format!(" FROM {topic}"));
        }
        let query = "SELECT 'events-' || count AS name FROM all_matched";
        node.ok(&[
            "alert", "create", "last", "--sql", query, "--every", "1s", "--for", "0s",
        ]);
    }

    /// The first weeks have all faults that leave records unread.
    fn has_fault(&mut self) -> bool {
        self.days == 0 || self.random.below(3) == 0
    }

    fn pass_weeks(&mut self) {
        let mut paused = Vec::from_iter(PAUSABLE.into_iter().filter(|_| self.has_fault()));
        let [is_down, is_killed] = [(); 2].map(|()| self.has_fault());
        if is_down {
            paused.retain(|(kind, _)| *kind != "connector");
            self.target.stop();
        }
        println!(
            "day {}: paused {paused:?}, outage {is_down}, kill {is_killed}",
            self.days
        );
        paused.iter().for_each(|one| pause(&self.node, *one));
        self.write();
        if is_down {
            ok(&self.node, "wait connector/shop");
        }
        let days = JUMP_DAYS_MIN + self.random.below(8);
        self.jump(days, is_killed);
        let held =
            "SELECT count(*) FROM system.problems WHERE id = 'stream balances: records_held'";
        if self.jumps == 1 {
            until_rows(&self.node, held, "1");
        }
        for (kind, name) in paused {
            ok(&self.node, &format!("{kind} resume {name}"));
        }
        if is_down {
            // From here on, only the sink keeps compaction from the captured table.
            ok(&self.node, "wait stream/balances");
            until_retention_has_run(&self.node);
            self.target.restart();
        }
        self.check();
        // No reader stays before the last marker, and the captured table has one record for each key.
        until_problems(&self.node, "records_held", "");
        if self.jumps == 1 {
            let repeats =
                r#"SELECT count(*) - count(DISTINCT _key) FROM "shop.public.accounts$changes""#;
            until_rows(&self.node, repeats, "0");
        }
    }

    fn write(&mut self) {
        let first = self.events + 1;
        self.events += 1 + self.random.below(20);
        let lines = String::from_iter((first..=self.events).map(|n| format!("{{\"n\":{n}}}\n")));
        produce(&self.node, "events -k all", &lines);
        let delayed = format!(
            "later.delayed -H millstream.deliver.after={}",
            (10 * DAY).as_millis()
        );
        produce(&self.node, &delayed, &lines);
        self.source.sql("shop", &format!("INSERT INTO accounts VALUES ({first}, 0); UPDATE accounts SET n = n + 1 WHERE id > -10; UPDATE accounts SET n = n + 1 WHERE id > 0; DELETE FROM accounts WHERE id = (SELECT min(id) FROM accounts)"));
    }

    /// Returns after a whole round of retention at the new time.
    fn jump(&mut self, days: u64, is_killed: bool) {
        produce(&self.node, "unread", "x\n");
        self.days += days;
        self.jumps += 1;
        self.node
            .set_clock_ahead(DAY * u32::try_from(self.days).unwrap());
        if is_killed {
            self.node.kill_and_restart();
        }
        until_empty(&self.node, "unread");
        until_retention_has_run(&self.node);
    }

    fn totals(&self) -> String {
        format!("{},{}", self.events, (1..=self.events).sum::<u64>())
    }

    fn check(&self) {
        let Self { node, events, .. } = self;
        ok(node, "wait --timeout 120");
        assert_eq!(sql(node, "SELECT * FROM total"), self.totals());
        ok(node, "lake commit events");
        assert_eq!(sql(node, TABLE_TOTALS), self.totals());
        for topic in OUTPUTS {
            until_rows(
                node,
                &format!("SELECT * FROM all_{topic}"),
                &events.to_string(),
            );
        }
        let state = ok(node, "function state counter all -o json");
        let state: serde_json::Value = serde_json::from_str(&state).unwrap();
        assert_eq!(state["value"], *events);
        until_rows(
            node,
            "SELECT * FROM recent",
            if self.days == 0 { "1" } else { "0" },
        );
        // One event stands for all firings that a jump has passed.
        until_rows(node, "SELECT * FROM firings", &self.jumps.to_string());
        eventually("the alert has the last event", PATIENCE, || {
            ok(node, "alert describe last")
                .contains(&format!("events-{events}"))
                .then_some(())
        });
        let rows = "SELECT id, n FROM accounts ORDER BY id";
        assert_eq!(self.target.sql("shop", rows), self.source.sql("shop", rows));
        node.verify_equal(&["connector/copy"]);
        let balances = self
            .source
            .sql("shop", "SELECT count(*) || ',' || sum(n) FROM accounts");
        assert_eq!(sql(node, "SELECT * FROM balances"), balances.trim());
        let latest = r#"SELECT count(*), sum(n) FROM latest("shop.public.accounts")"#;
        assert_eq!(sql(node, latest), balances.trim());
    }

    /// The view finds its deleted records in the table. The stream reads only the log, so it stops.
    fn outlast_a_hold(&mut self) {
        let before = self.events.to_string();
        pause(&self.node, ("stream", "copied"));
        pause(&self.node, ("stream", "total"));
        self.write();
        ok(&self.node, "lake commit events");
        self.jump(JUMP_DAYS_MIN, false);
        until_problems(&self.node, "records_held", "stream copied\nstream total");
        self.jump(HOLD_DAYS + 1, true);
        until_empty(&self.node, "events");
        ok(&self.node, "stream resume total");
        ok(&self.node, "stream resume copied");
        until_problems(&self.node, "deployment_blocked", "stream copied");
        ok(&self.node, "stream accept-loss copied");
        ok(&self.node, "wait --timeout 120");
        assert_eq!(sql(&self.node, "SELECT * FROM all_copied"), before);
        assert_eq!(sql(&self.node, "SELECT * FROM total"), self.totals());
        assert_eq!(sql(&self.node, TABLE_TOTALS), self.totals());
    }
}

fn until_retention_has_run(node: &Node) {
    produce(node, "unread --json", "{\"value\":\"x\",\"timestamp\":1}\n");
    until_empty(node, "unread");
}
