//! Database servers on which the positions of an archive are valid.
//!
//! A server's data folder is large and fits only one version, so each run builds new servers. The
//! archive has the statements for that, and MariaDB's binlog. Both logs also have the changes before
//! the stored positions, so a source that ignores its position repeats them.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::run_program;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade/rich");
/// A position has the server's system identifier, and the OIDs and transaction ids of its tables.
const SYSTEM_IDENTIFIER: u64 = 7_000_000_000_000_000_004;
const COUNTERS: [&str; 4] = ["-o", "100000", "-x", "10000"];
/// The WAL of the archive's writer is in the second of these files. That of a check starts in the
/// first one, and then skips to the third.
const WAL_FILES: [&str; 2] = ["000000010000000000000010", "000000010000000000000011"];
const NEXT_WAL_FILE: &str = "SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal();";
/// File with the name of the replication slot.
const SLOT: &str = "slot";

pub struct Databases {
    postgres: Database,
    mysql: Database,
}

impl Databases {
    /// Starts servers with empty tables, whose statements it copies to the new `folder`.
    pub fn create(folder: &Path) -> Self {
        fs::create_dir(folder).unwrap();
        for name in ["shop.sql", "depot.sql"] {
            fs::copy(Path::new(SOURCES).join(name), folder.join(name)).unwrap();
        }
        Self::start(folder, WAL_FILES[1])
    }

    /// Starts servers that continue those of an archive.
    pub fn restore(folder: &Path) -> Self {
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        let mut databases = Self::start(folder, WAL_FILES[0]);
        let Self { postgres, mysql } = &mut databases;
        let slot = read(SLOT);
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')");
        postgres.sql("shop", &create);
        postgres.sql("shop", &read("shop-rows.sql"));
        postgres.sql("reports", &read("reports-rows.sql"));
        postgres.sql("shop", &NEXT_WAL_FILE.repeat(2));
        mysql.sql("depot", &read("depot-rows.sql"));
        mysql.sql("copies", &read("copies-rows.sql"));
        mysql.stop();
        copy_binlog(folder, &mysql.folder().join("data"));
        mysql.restart();
        databases
    }

    /// Stops MariaDB, and adds its binlog and the name of PostgreSQL's slot to `folder`.
    pub fn save_binlog(&mut self, folder: &Path) {
        let query = "SELECT slot_name FROM pg_replication_slots";
        fs::write(folder.join(SLOT), self.postgres.sql("shop", query)).unwrap();
        self.mysql.stop();
        copy_binlog(&self.mysql.folder().join("data"), folder);
    }

    /// Returns the URLs of PostgreSQL and MariaDB, to which the name of a database can be appended.
    pub fn urls(&self) -> [String; 2] {
        [self.postgres.url(""), self.mysql.url("")]
    }

    /// Returns the variables, as `NAME=VALUE`, to which the connectors refer.
    pub fn variables(&self) -> [String; 4] {
        let [postgres, mysql] = self.urls();
        [
            format!("MILLSTREAM_SECRET_SHOP={postgres}shop"),
            format!("MILLSTREAM_SECRET_REPORTS={postgres}reports"),
            format!("MILLSTREAM_SECRET_DEPOT={mysql}depot"),
            format!("MILLSTREAM_SECRET_COPIES={mysql}copies"),
        ]
    }

    fn start(folder: &Path, wal_file: &str) -> Self {
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        // Autovacuum would take transaction ids.
        let mut postgres = Database::start_with(Engine::Postgres, &[("autovacuum", "off")]);
        postgres.create_database("shop");
        postgres.create_database("reports");
        set_identity(&mut postgres, wal_file);
        let publication =
            "CREATE PUBLICATION millstream_shop FOR ALL TABLES WITH (publish_via_partition_root);";
        postgres.sql("shop", &format!("{publication}\n{}", read("shop.sql")));
        let mysql = Database::start(Engine::Mysql);
        assert!(mysql.is_mariadb(), "the archive has a binlog of MariaDB");
        mysql.create_database("depot");
        mysql.create_database("copies");
        mysql.sql("depot", &read("depot.sql"));
        Self { postgres, mysql }
    }
}

fn set_identity(postgres: &mut Database, wal_file: &str) {
    let query = "SELECT setting FROM pg_config WHERE name = 'BINDIR'";
    let programs = postgres.sql("postgres", query);
    postgres.stop();
    let data = postgres.folder().join("data");
    // The identifier is the first field of this file. `pg_resetwal` repairs the checksum.
    let control = data.join("global/pg_control");
    let control = File::options().write(true).open(control).unwrap();
    let identifier = SYSTEM_IDENTIFIER.to_ne_bytes();
    control.write_all_at(&identifier, 0).unwrap();
    let mut command = Command::new(Path::new(&programs).join("pg_resetwal"));
    command.args(COUNTERS).args(["-f", "-l", wal_file, "."]);
    let owner = control.metadata().unwrap();
    command.uid(owner.uid()).gid(owner.gid());
    run_program(command.current_dir(data), "");
    postgres.restart();
}

fn copy_binlog(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        if name.to_string_lossy().starts_with("binlog.") {
            fs::copy(from.join(&name), to.join(&name)).unwrap();
        }
    }
}
