//! Groups the events of a binlog into transactions and follows the position, without I/O.
//!
//! A binlog also has changes that never take effect: those before a rollback, and those of an XA
//! transaction that is only prepared. So changes are held until their commit. Beyond a limit they
//! are passed on (or dropped, for XA), and if that proves wrong their tables are copied again.

use super::events::{Begin, RowsFormat};
use super::gtid::Gtid;
use super::position::{Place, Position};
use super::reader::{Malformed, Reader};
use super::selection::Selection;
use super::statement::{Columns, Name, Statement};
use super::table_map;
use mysql_async::binlog::events::Event;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// Limit of the held events, for the open and all prepared transactions together.
const HELD_BYTES_MAX: usize = 8 << 20;

/// Memory of a held event beside its data.
const EVENT_OVERHEAD_BYTES: usize = 512;

/// The event that describes a table, after the table's name.
pub(super) type MapBytes = Arc<[u8]>;

/// An outcome of the events so far. Tables are indexes of the [`Selection`].
pub(super) enum Item {
    Rows(Box<Rows>),
    Truncate {
        table: usize,
        ordinal: u64,
    },
    Reload(usize),
    /// Like `Reload`, if only its columns have changed.
    Reshape(usize),
    /// A table has lost the rows of a partition.
    Detached(usize),
    /// The definition of a table may have changed.
    Altered(usize),
    Commit(Position),
    Idle(Position),
    Notice(String),
}

/// A row event of a selected table.
pub(super) struct Rows {
    pub table: usize,
    pub map: MapBytes,
    pub event: Event,
    pub format: RowsFormat,
    /// Number of the first row. The next event's number is 2^32 higher.
    pub ordinal: u64,
    pub offset: u64,
    pub origin: Arc<Origin>,
}

/// Facts about a transaction for the records of its changes.
#[derive(Debug, Clone, Default)]
pub(super) struct Origin {
    pub begin: Begin,
    pub file: String,
    pub thread: Option<u32>,
}

#[derive(Default)]
struct Open {
    origin: Arc<Origin>,
    /// Number of row events and truncations so far, of all tables.
    events: u64,
    held: Vec<Rows>,
    held_bytes: usize,
    /// Set once the changes were too many to hold.
    has_overflowed: bool,
    changed_tables: BTreeSet<usize>,
    /// The number of held events at each savepoint.
    savepoints: HashMap<String, usize>,
    xa_id: String,
}

pub(super) struct Transactions {
    pub selection: Selection,
    /// The position after the last complete transaction.
    pub position: Position,
    /// The end of the last event.
    pub cursor: Place,
    /// The GTID of the last transaction that began.
    pub last_gtid: Option<Gtid>,
    pub ready: VecDeque<Item>,
    open: Option<Open>,
    /// The table and the map of each table id in the open transaction; `None` for other tables.
    maps: HashMap<u64, Option<(usize, MapBytes)>>,
    prepared: HashMap<String, Open>,
    prepared_bytes: usize,
}

impl Transactions {
    pub fn new(selection: Selection, position: Position) -> Self {
        Self {
            selection,
            position,
            cursor: Place::default(),
            last_gtid: None,
            ready: VecDeque::new(),
            open: None,
            maps: HashMap::new(),
            prepared: HashMap::new(),
            prepared_bytes: 0,
        }
    }

    pub fn is_between_transactions(&self) -> bool {
        self.open.is_none()
    }

    /// Handles the first event of a file. Returns false if the position is in an earlier file of
    /// the same name.
    pub fn enter_file(&mut self, created: u32) -> bool {
        let Position {
            place,
            file_created,
            ..
        } = &self.position;
        if place.file == self.cursor.file && ![0, created].contains(file_created) {
            return false;
        }
        self.position.file_created = created;
        if self.position.place.file != self.cursor.file {
            self.position.place = self.cursor.clone();
        }
        true
    }

    pub fn heartbeat(&mut self) {
        if self.open.is_none() && self.position.place.file == self.cursor.file {
            self.position.place.offset = self.position.place.offset.max(self.cursor.offset);
            self.ready.push_back(Item::Idle(self.position.clone()));
        }
    }

    pub fn begin(&mut self, begin: Begin) -> Result<(), Malformed> {
        if self.open.is_some() {
            return Err(Malformed("the transaction before it is incomplete"));
        }
        self.last_gtid.clone_from(&begin.gtid);
        let origin = Arc::new(Origin {
            begin,
            file: self.cursor.file.clone(),
            thread: None,
        });
        self.open = Some(Open {
            origin,
            ..Open::default()
        });
        Ok(())
    }

    pub fn table_map(&mut self, event: &[u8]) -> Result<(), Malformed> {
        let (id, name, map) = table_map::header(event)?;
        let table = self.selection.admit(&name);
        self.maps.insert(id, table.map(|table| (table, map.into())));
        Ok(())
    }

    pub fn rows(&mut self, event: Event, format: RowsFormat) -> Result<(), Malformed> {
        let ordinal = self.next_ordinal();
        let id = Reader(event.data()).little(6)?;
        let mapped = self
            .maps
            .get(&id)
            .ok_or(Malformed("its table is not described"))?;
        let (Some((table, map)), Some(open)) = (mapped.clone(), &mut self.open) else {
            return Ok(());
        };
        open.changed_tables.insert(table);
        open.held_bytes += event.data().len() + EVENT_OVERHEAD_BYTES;
        open.held.push(Rows {
            table,
            map,
            format,
            ordinal,
            offset: self
                .cursor
                .offset
                .saturating_sub(event.header().event_size().into()),
            origin: open.origin.clone(),
            event,
        });
        open.has_overflowed |= open.held_bytes + self.prepared_bytes > HELD_BYTES_MAX;
        if open.has_overflowed {
            let is_xa = open.origin.begin.is_xa;
            let passed = open.held.drain(..).filter(|_| !is_xa);
            self.ready
                .extend(passed.map(|rows| Item::Rows(rows.into())));
        }
        Ok(())
    }

    /// Applies a statement. The error is a selected table that it changes without row events.
    pub fn statement(&mut self, statement: Statement, thread: u32) -> Result<(), usize> {
        let open = self.open.get_or_insert_default();
        let mut is_end = !open.origin.begin.has_end;
        match statement {
            Statement::Begin | Statement::XaStart => {
                let origin = Arc::make_mut(&mut open.origin);
                origin.thread = Some(thread);
                origin.begin.has_end = true;
                origin.begin.is_xa |= statement == Statement::XaStart;
                is_end = false;
            }
            Statement::Commit => is_end = true,
            Statement::Rollback => {
                self.roll_back(0);
                is_end = true;
            }
            Statement::Savepoint(name) if open.held.is_empty() => _ = open.savepoints.remove(&name),
            Statement::Savepoint(name) => _ = open.savepoints.insert(name, open.held.len()),
            Statement::RollbackTo(name) => {
                let kept = open.savepoints.get(&name).copied();
                // An unknown savepoint is before the first held change.
                self.roll_back(kept.unwrap_or(0));
            }
            Statement::XaEnd(id) => open.xa_id = id,
            Statement::XaCommit(id) => {
                self.commit_prepared(&id);
                is_end = true;
            }
            Statement::XaRollback(id) => {
                self.forget_prepared(&id);
                is_end = true;
            }
            Statement::Truncate(name) => {
                let ordinal = self.next_ordinal();
                let table = self.selection.find(&name);
                self.ready
                    .extend(table.map(|table| Item::Truncate { table, ordinal }));
            }
            Statement::Alter(name, columns) => self.alter(&name, &columns),
            Statement::Reshape(name) => {
                let table = self.selection.find(&name);
                self.ready.extend(table.map(Item::Reshape));
            }
            Statement::Replace(names) => self.reload(self.selection.among(&names)),
            Statement::Detach(names) => {
                let table = names.first().and_then(|name| self.selection.find(name));
                self.ready.extend(table.map(Item::Detached));
                if names.len() > 1 {
                    self.reload(self.selection.among(&names));
                }
            }
            Statement::DropDatabase(name) => self.reload(self.selection.in_database(&name)),
            Statement::Write(names) => self.write(&names)?,
            Statement::Other => {}
        }
        if is_end {
            self.commit();
        }
        Ok(())
    }

    pub fn commit(&mut self) {
        let open = self.open.take().unwrap_or_default();
        let origin = open.origin.clone();
        self.release(open);
        self.end(&origin.begin);
    }

    pub fn prepare(&mut self) {
        let open = self.open.take().unwrap_or_default();
        let name = |table: &usize| self.selection.tables[*table].to_string();
        let tables = open.changed_tables.iter().map(name).collect();
        self.position.prepared.insert(open.xa_id.clone(), tables);
        self.end(&open.origin.begin);
        if !open.has_overflowed {
            self.prepared_bytes += open.held_bytes;
            self.prepared.insert(open.xa_id.clone(), open);
        }
    }

    fn end(&mut self, begin: &Begin) {
        if let (Some(read), Some(gtid)) = (&mut self.position.gtids, &begin.gtid) {
            read.insert(gtid.clone());
        }
        self.position.place.clone_from(&self.cursor);
        self.position.failovers = 0;
        self.maps.clear();
        self.ready.push_back(Item::Commit(self.position.clone()));
    }

    /// Passes on the changes of a committed transaction.
    fn release(&mut self, open: Open) {
        if open.has_overflowed && open.origin.begin.is_xa {
            self.reload(open.changed_tables);
        }
        let held = open.held.into_iter();
        self.ready.extend(held.map(|rows| Item::Rows(rows.into())));
    }

    fn roll_back(&mut self, kept: usize) {
        let Some(open) = &mut self.open else { return };
        open.held.truncate(kept);
        if open.has_overflowed {
            let tables = open.changed_tables.clone();
            self.reload(tables);
        }
    }

    fn commit_prepared(&mut self, id: &str) {
        match self.forget_prepared(id) {
            (Some(open), _) => self.release(open),
            // Without names, it was prepared before the first start and can have changed any table.
            (None, names) => {
                let tables = self.selection.tables.iter().enumerate();
                let changed = tables.filter(|(_, table)| {
                    names
                        .as_ref()
                        .is_none_or(|names| names.contains(&table.to_string()))
                });
                self.reload(changed.map(|(index, _)| index).collect::<Vec<_>>());
            }
        }
    }

    fn forget_prepared(&mut self, id: &str) -> (Option<Open>, Option<BTreeSet<String>>) {
        let open = self.prepared.remove(id);
        self.prepared_bytes -= open.as_ref().map_or(0, |open| open.held_bytes);
        (open, self.position.prepared.remove(id))
    }

    fn alter(&mut self, name: &Name, columns: &Columns) {
        let Some(table) = self.selection.find(name) else {
            return;
        };
        let qualified = |column: &String| format!("{}.{column}", self.selection.tables[table]);
        let dropped = &mut self.position.dropped_columns;
        dropped.extend(columns.dropped.iter().map(qualified));
        let reused = columns
            .added
            .iter()
            .filter(|it| dropped.remove(&qualified(it)));
        self.ready.push_back(match reused.count() {
            0 => Item::Altered(table),
            _ => Item::Reshape(table),
        });
    }

    fn write(&mut self, names: &[Name]) -> Result<(), usize> {
        if let Some(table) = self.selection.among(names).first() {
            return Err(*table);
        }
        // Hosted servers log their own heartbeats in this way.
        if names.first().is_none_or(|name| name.database != "mysql") {
            self.ready.push_back(Item::Notice(
                "a session logs statements instead of rows, for tables that are not captured. If \
                 they change captured tables through triggers, views or functions, these changes \
                 are missing: use binlog_format=ROW in all sessions"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn reload(&mut self, tables: impl IntoIterator<Item = usize>) {
        self.ready.extend(tables.into_iter().map(Item::Reload));
    }

    fn next_ordinal(&mut self) -> u64 {
        let open = self.open.get_or_insert_default();
        open.events += 1;
        u64::from(self.position.failovers) << 59 | (open.events - 1) << 32
    }
}
