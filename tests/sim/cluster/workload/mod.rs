//! What clients do, and what must then be true.
//!
//! - `registers`: single rows, read, written and exchanged; the history of each must be linearizable.
//! - `lists`: text that only grows; every read is a beginning of all later ones, and nothing is there twice.
//! - `accounts`: transfers between rows; the sum is the same in every snapshot, and balances are what receipts say.
//! - `events`: statements that insert several rows, while indexes and columns come and go; all or none of a statement's rows
//!   are there, and an index knows the same rows as the table.
//! - `generations`: a table that is truncated and filled again; no read sees a generation that had been replaced.
//! - `bookings`, in some runs: key-value transactions that would book a room twice under write skew.
//! - `conversions`, in some runs: a table that changes its replication mode keeps all acknowledged writes.
//! - `counters`, in some runs: hot rows; no increment is lost or applied twice, and no reply tells of a value that is lost.
//! - `families`, in some runs: parents that are deleted while they get children; no row is left without its parent.
//! - `labels`, in some runs: indexes with their own partitions give the rows of their table in every snapshot.
//! - `ledgers`, in some runs: transactions that stay open for seconds and fire a trigger; each is there whole or not at all.
//! - `migrations`, in some runs: concurrent schema changes; no name or oid is used twice, and no dependency dangles.
//! - `placement`, in some runs: tables place themselves, and are converted meanwhile.
//! - `shifts`, in some runs: serializable transactions that would break a rule under write skew or a phantom.
//! - `failovers`, in some runs: leader-follower tables, whose acknowledged rows are kept or listed.
//! - `multi`, in some runs: multi-leader tables of each conflict mode, which must converge.
//! - `late`, in the same runs: writes to one replica, which are kept or listed however long its node is cut off.
//! - `real_time`, with `multi`: a write at overlapping quorums wins over those that were acknowledged before it began.
//!
//! For all of them: acknowledged is there, refused is not, unknown is either, as a whole.

mod accounts;
mod bookings;
pub(super) mod conversions;
pub(super) mod counters;
mod events;
pub(super) mod failovers;
mod families;
mod generations;
pub(crate) mod labels;
mod late;
pub(crate) mod ledgers;
mod lists;
pub(super) mod migrations;
mod multi;
pub(super) mod placement;
mod real_time;
mod registers;
mod schema;
pub(crate) mod shifts;

pub use families::Enforcement;
pub use multi::await_convergence;
#[cfg(test)]
pub use multi::divergence;

use super::{client::Client, connection::Failure, trace::Trace};
use distdb::{base::value::Value, env::Env, node::client::Rows};
use std::{cell::Cell, rc::Rc, time::Duration};

/// How the tables of a run are partitioned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tables {
    Default,
    Range,
    Ring,
}

impl Tables {
    /// The statement that creates a table whose first column is its integer key. `bounds` are for a range table.
    fn create(self, name: &str, key: &str, columns: &str, bounds: &str) -> String {
        let placement = match self {
            Tables::Default => String::new(),
            Tables::Range => format!(" PARTITION BY RANGE ({key}) WITH (bounds = '{{{bounds}}}')"),
            Tables::Ring => " WITH (partitioning = 'ring', partitions_per_node = 2)".into(),
        };
        format!("CREATE TABLE IF NOT EXISTS {name} ({key} INT PRIMARY KEY, {columns}){placement}")
    }
}

/// What a client was told of something it wanted done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    Done,
    NotDone,
    Unknown,
}

impl Told {
    pub(super) fn of<T>(answer: &Result<T, Failure>) -> Told {
        match answer {
            Ok(_) => Told::Done,
            Err(Failure::Refused(..)) => Told::NotDone,
            Err(Failure::Unknown(_)) => Told::Unknown,
        }
    }

    /// Whether it may be that the thing is there, or is not.
    fn allows(self, is_there: bool) -> bool {
        match self {
            Told::Done => is_there,
            Told::NotDone => !is_there,
            Told::Unknown => true,
        }
    }
}

/// All that clients do and know.
pub struct Workload {
    env: Env,
    trace: Trace,
    stopped: Cell<bool>,
    next: Cell<i64>,
    registers: registers::Registers,
    lists: lists::Lists,
    accounts: accounts::Accounts,
    bookings: bookings::Bookings,
    counters: counters::Counters,
    events: events::Events,
    failovers: failovers::Failovers,
    families: families::Families,
    generations: generations::Generations,
    ledgers: ledgers::Ledgers,
    migrations: migrations::Migrations,
    multi: multi::Multi,
    late: late::Late,
    real_time: real_time::RealTime,
}

impl Workload {
    pub fn new(env: &Env, trace: &Trace) -> Workload {
        Workload {
            env: env.clone(),
            trace: trace.clone(),
            stopped: Cell::new(false),
            next: Cell::new(1),
            registers: Default::default(),
            lists: Default::default(),
            accounts: Default::default(),
            bookings: Default::default(),
            counters: Default::default(),
            events: Default::default(),
            failovers: Default::default(),
            families: Default::default(),
            generations: Default::default(),
            ledgers: Default::default(),
            migrations: Default::default(),
            multi: Default::default(),
            late: Default::default(),
            real_time: Default::default(),
        }
    }

    /// Statements that make the tables; they may be repeated.
    pub fn setup(tables: Tables) -> Vec<String> {
        let each = [registers::setup, lists::setup, accounts::setup, events::setup, generations::setup];
        each.iter().flat_map(|setup| setup(tables)).collect()
    }

    /// The same for the namespace of [`Workload::book`].
    pub fn setup_bookings(tables: Tables, with_rows: bool) -> Vec<String> {
        bookings::setup(tables, with_rows)
    }

    /// The life of a client that runs key-value transactions.
    pub async fn book(self: Rc<Self>, mut client: Client, with_rows: bool) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(60))).await;
            self.bookings.step(self.next(), with_rows, &mut client, &self.trace).await;
        }
    }

    /// Compares the bookings, as one node has them, with what their clients were told.
    pub async fn check_bookings(&self, client: &mut Client, with_rows: bool) {
        self.bookings.check(with_rows, client, &self.trace).await;
    }

    /// The same for the tables of [`Workload::use_families`].
    pub fn setup_families(tables: Tables, enforcement: Enforcement) -> Vec<String> {
        families::setup(tables, enforcement)
    }

    /// The life of a client of tables with foreign keys.
    pub async fn use_families(self: Rc<Self>, mut client: Client, enforcement: Enforcement) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(60))).await;
            self.families.step(self.next(), enforcement, &mut client, &self.trace).await;
        }
    }

    /// Looks for rows without a parent, and compares the rows with what their clients were told.
    pub async fn check_families(&self, client: &mut Client) {
        self.families.check(client, &self.trace).await;
    }

    /// The same for the tables of [`Workload::use_multi`].
    pub fn setup_multi(tables: Tables) -> Vec<String> {
        [multi::setup(tables), late::setup(), vec![real_time::setup(tables)]].concat()
    }

    /// The life of a client of multi-leader tables.
    pub async fn use_multi(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(120))).await;
            if client.random.one_in(10) {
                client.disconnect();
            }
            self.multi.step(self.next(), &mut client, &self.trace).await;
        }
    }

    /// The life of a client that overwrites multi-leader rows. It runs no scans, which would keep it waiting through a partition.
    pub async fn overwrite(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(120))).await;
            self.real_time.step([self.next(), self.next()], &mut client, &self.trace).await;
        }
    }

    /// The life of a client that stays with one node and writes to one replica. Without a node, it truncates their tables.
    pub async fn write_late(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(800))).await;
            match client.only {
                Some(_) => self.late.insert(self.next(), &mut client).await,
                None => self.late.truncate(&mut client, &self.trace).await,
            }
        }
    }

    /// Compares the multi-leader tables, as one node has them, with what their clients were told.
    pub async fn check_multi(&self, client: &mut Client) {
        self.multi.check(client, &self.trace).await;
        self.late.check(client, &self.trace).await;
        self.real_time.check(client, &self.trace).await;
    }

    /// The life of a client that writes to leader-follower tables through one node. Without a node, it changes their schemas.
    pub async fn write_to_leaders(self: Rc<Self>, mut client: Client, tables: &'static [&'static str]) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(800))).await;
            let table = tables[client.random.below(tables.len() as u64) as usize];
            match client.only {
                Some(_) => self.failovers.insert(table, self.next(), &mut client, &self.trace).await,
                None => failovers::change_schema(table, &mut client).await,
            }
        }
    }

    /// Compares the leader-follower tables with what their clients were told.
    pub async fn check_failovers(&self, client: &mut Client) {
        self.failovers.check(client, &self.trace).await;
    }

    /// The life of a client that runs serializable transactions.
    pub async fn work_shifts(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(60))).await;
            shifts::step(self.next(), &mut client, &self.trace).await;
        }
    }

    /// The life of a client that keeps transactions open for seconds.
    pub async fn keep_ledgers(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(200))).await;
            self.ledgers.step(self.next(), &mut client, &self.trace).await;
        }
    }

    /// Compares the tables of those transactions with what their clients were told.
    pub async fn check_ledgers(&self, client: &mut Client) {
        self.ledgers.check(client, &self.trace).await;
    }

    /// The life of a client that increments hot rows.
    pub async fn count(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.counters.step(&mut client, &self.trace).await;
        }
    }

    /// Compares those rows with what their clients were told.
    pub async fn check_counters(&self, client: &mut Client) {
        self.counters.check(client, &self.trace).await;
    }

    /// The life of a client that runs migrations.
    pub async fn migrate(self: Rc<Self>, mut client: Client) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(1 + client.random.below(600))).await;
            self.migrations.step(&mut client, &self.trace).await;
        }
    }

    /// Compares the objects of those migrations with what their clients were told.
    pub async fn check_migrations(&self, client: &mut Client) {
        self.migrations.check(client, &self.trace).await;
    }

    /// Statements that show that every table is served, and change nothing that is checked.
    pub fn probes() -> Vec<String> {
        [registers::probes(), lists::probes(), accounts::probes(), events::probes()].concat()
    }

    /// Clients end what they are at, and begin nothing more.
    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// The life of a client.
    pub async fn work(self: Rc<Self>, mut client: Client, number: u64) {
        while !self.stopped.get() {
            self.env.sleep(Duration::from_millis(client.random.below(60))).await;
            if client.random.one_in(10) {
                client.disconnect();
            }
            if !client.connect() {
                continue;
            }
            match client.random.below(11) {
                0..3 if number == 0 => self.generations.replace(self.next(), &mut client).await,
                _ if number == 0 => self.events.change_schema(&mut client).await,
                0..5 => self.registers.step(self.next(), &mut client).await,
                5 | 6 => self.lists.step(self.next(), &mut client).await,
                7 | 8 => self.accounts.step(self.next(), &mut client, &self.trace).await,
                9 => self.generations.read(&mut client, &self.trace).await,
                _ => self.events.step(self.next(), &mut client, &self.trace).await,
            }
        }
    }

    /// A number that nobody else has.
    fn next(&self) -> i64 {
        self.next.set(self.next.get() + 1);
        self.next.get()
    }

    /// Reads everything by one node.
    pub async fn read_all(&self, client: &mut Client) {
        self.registers.read_all(client).await;
        self.lists.read_all(client).await;
        self.accounts.check(client, &self.trace).await;
        self.events.check(client, &self.trace).await;
        self.generations.read(client, &self.trace).await;
    }

    /// Compares what was read with what clients were told.
    pub fn check(&self) {
        self.registers.check(&self.trace);
        self.lists.check(&self.trace);
    }
}

/// Runs a query again and again until it is answered: for the end, when all is well.
pub(super) async fn read(client: &mut Client, text: &str) -> Rows {
    loop {
        match client.run(text).await {
            Ok((rows, _)) => return rows,
            Err(_) => client.env.sleep(Duration::from_millis(50)).await,
        }
    }
}

/// A column of a row as a number.
pub(super) fn number(row: &[Value], column: usize) -> i64 {
    match row.get(column) {
        Some(Value::Int2(number)) => i64::from(*number),
        Some(Value::Int4(number)) => i64::from(*number),
        Some(Value::Int8(number)) => *number,
        other => panic!("a number was asked for, and {other:?} came"),
    }
}
