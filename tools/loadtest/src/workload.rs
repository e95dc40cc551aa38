//! The workloads: what a client does next, and what the answer must be.
//!
//! A workload neither talks to a target nor keeps what was written; [`crate::driver`] and [`crate::ledger`] do.

pub mod flags;
pub mod manifest;
#[cfg(test)]
mod tests;

use crate::{
    content::{Content, GROUPS},
    keys::{self, Chooser, Distribution, RowSource},
    operation::{Answer, Group, Operation, Row},
    replication::{Mode, Replication},
    script::Scripts,
    tally::Padded,
    tpcc::Tpcc,
};
use rand::{RngExt, rngs::SmallRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

/// What to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Read one row by primary key
    PointSelect,
    /// Insert one row, each a transaction of its own
    Insert,
    /// Half reads, half updates
    YcsbA,
    /// 95 % reads, 5 % updates
    YcsbB,
    /// Reads only
    YcsbC,
    /// 95 % reads of the newest rows, 5 % inserts
    YcsbD,
    /// 95 % short scans, 5 % inserts
    YcsbE,
    /// Half reads, half read-modify-writes
    YcsbF,
    /// COPY rows into an empty table
    BulkLoad,
    /// Group a whole table
    ScanAggregate,
    /// Move money between accounts in transactions
    Bank,
    /// Read one record of the key-value store (not PostgreSQL)
    KvGet,
    /// Overwrite one record of the key-value store (not PostgreSQL)
    KvPut,
    /// The five transactions of TPC-C, without think times
    Tpcc,
    /// Add one to a counter, which is a CRDT with --replication multi
    Counter,
    /// Add jobs to a queue, and claim the oldest with SKIP LOCKED
    Queue,
    /// Your own scripts, in the format of pgbench
    Script,
}

/// Money in each account at the start.
pub const BALANCE_START: i64 = 1000;
/// Every so often a bank client adds up all accounts instead.
const SUM_EVERY: u32 = 100;

/// Tables a workload needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tables {
    Rows,
    Counters,
    Facts,
    Jobs,
    Bank,
}

impl Tables {
    pub fn have_payloads(self) -> bool {
        matches!(self, Tables::Rows | Tables::Jobs)
    }
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::PointSelect => "point-select",
            Workload::Insert => "insert",
            Workload::YcsbA => "ycsb-a",
            Workload::YcsbB => "ycsb-b",
            Workload::YcsbC => "ycsb-c",
            Workload::YcsbD => "ycsb-d",
            Workload::YcsbE => "ycsb-e",
            Workload::YcsbF => "ycsb-f",
            Workload::BulkLoad => "bulk-load",
            Workload::ScanAggregate => "scan-aggregate",
            Workload::Bank => "bank",
            Workload::KvGet => "kv-get",
            Workload::KvPut => "kv-put",
            Workload::Tpcc => "tpcc",
            Workload::Counter => "counter",
            Workload::Queue => "queue",
            Workload::Script => "script",
        }
    }

    /// What `--rows` counts.
    pub fn unit(self) -> &'static str {
        if self == Workload::Tpcc { "warehouses" } else { "rows" }
    }

    /// Whether its rows are records of `kv.records`, and not in a table of their own.
    pub fn is_key_value(self) -> bool {
        matches!(self, Workload::KvGet | Workload::KvPut)
    }

    pub fn tables(self) -> Tables {
        match self {
            Workload::ScanAggregate => Tables::Facts,
            Workload::Bank => Tables::Bank,
            Workload::Counter => Tables::Counters,
            Workload::Queue => Tables::Jobs,
            _ => Tables::Rows,
        }
    }

    /// Rows unless the user says: what is loaded before, or by `bulk-load` itself.
    pub fn rows_default(self) -> u64 {
        match self {
            Workload::Insert | Workload::Script => 0,
            Workload::BulkLoad | Workload::ScanAggregate => 1_000_000,
            Workload::Bank | Workload::Counter | Workload::Queue => 1000,
            Workload::Tpcc => 4,
            _ => 100_000,
        }
    }

    /// Bytes of a row's payload unless the user says.
    pub fn value_bytes_default(self) -> usize {
        match self {
            Workload::PointSelect | Workload::Insert | Workload::KvGet | Workload::KvPut | Workload::Queue => 100,
            Workload::BulkLoad => 200,
            Workload::Counter | Workload::Script => 0,
            _ => 1000,
        }
    }

    fn distribution_default(self) -> Distribution {
        match self {
            Workload::PointSelect | Workload::Bank | Workload::Counter | Workload::KvGet | Workload::KvPut => {
                Distribution::Uniform
            }
            Workload::YcsbD => Distribution::Latest,
            _ => Distribution::Zipfian,
        }
    }

    /// The default share of reads; None if the workload's mix is fixed.
    fn read_ratio_default(self) -> Option<f64> {
        match self {
            Workload::PointSelect | Workload::YcsbC | Workload::KvGet => Some(1.0),
            Workload::YcsbB | Workload::YcsbD | Workload::YcsbE => Some(0.95),
            Workload::YcsbA | Workload::YcsbF => Some(0.5),
            Workload::Insert | Workload::KvPut | Workload::Counter => Some(0.0),
            Workload::BulkLoad
            | Workload::ScanAggregate
            | Workload::Bank
            | Workload::Tpcc
            | Workload::Queue
            | Workload::Script => None,
        }
    }

    /// Whether each generator loads its own rows. Otherwise the workload reads all rows, so the first generator loads them all.
    pub fn loads_in_parts(self) -> bool {
        !matches!(self, Workload::ScanAggregate | Workload::Bank | Workload::Tpcc)
    }

    /// Rows that lie there before the run.
    pub fn loaded_before(self, rows: u64) -> u64 {
        if self == Workload::BulkLoad { 0 } else { rows }
    }
}

/// A workload with its sizes.
pub struct Plan {
    pub workload: Workload,
    pub content: Content,
    /// The value of `--rows`, over all generators.
    pub rows: u64,
    /// Rows that are loaded before any run: `0..loaded`. Only for `bulk-load` does it differ from `rows`.
    pub loaded: u64,
    /// This generator's number, from 1, and how many there are.
    pub generator: Option<(u32, u32)>,
    /// Rows of one request.
    pub batch: u32,
    /// Requests that each client has in flight.
    pub pipeline: usize,
    /// The rows are records of a key-value namespace.
    pub in_records: bool,
    pub history: History,
    pub scripts: Option<Arc<Scripts>>,
    /// Rows of one COPY.
    pub load_rows: u64,
    /// Longest scan.
    pub scan_rows: u32,
    pub replication: Replication,
    /// Set for that workload, which has its own tables and checks.
    pub tpcc: Option<Tpcc>,
    read_ratio: f64,
    pub distribution: Distribution,
    chooser: Chooser,
    /// The loaded rows that this generator reads and writes.
    pub own: Range<u64>,
    /// How many rows or transfers the run has begun to add.
    added: AtomicU64,
    versions: Padded<AtomicU64>,
    /// Requests to the queue so far. Inserts and claims take turns, so that it keeps its length.
    turns: AtomicU64,
    expected_groups: OnceLock<Vec<Group>>,
}

/// What earlier runs have done to the data.
#[derive(Default)]
pub struct History {
    /// The number of this run, from 0.
    pub run: u64,
    /// Earlier runs have added at least so many rows, transfers or increments.
    pub added: u64,
    /// This generator's counters or jobs before the run. Unset: they are as loaded.
    pub counts: OnceLock<BTreeMap<u64, u64>>,
    /// The tables that loads have written to.
    pub tables: OnceLock<BTreeSet<String>>,
}

/// Sizes of a plan.
pub struct PlanOptions {
    pub rows: u64,
    pub load_rows: u64,
    pub scan_rows: u32,
    pub content: Content,
    pub distribution: Option<Distribution>,
}

impl Plan {
    pub fn new(workload: Workload, options: PlanOptions) -> Plan {
        let PlanOptions { rows, load_rows, scan_rows, content, distribution } = options;
        let distribution = distribution.unwrap_or(workload.distribution_default());
        let loaded = workload.loaded_before(rows);
        Plan {
            workload,
            content,
            rows,
            loaded,
            generator: None,
            batch: 1,
            pipeline: 1,
            in_records: workload.is_key_value(),
            history: History::default(),
            scripts: None,
            load_rows: load_rows.max(1),
            scan_rows: scan_rows.max(1),
            replication: Replication::default(),
            tpcc: None,
            read_ratio: workload.read_ratio_default().unwrap_or(0.0),
            distribution,
            chooser: Chooser::new(distribution, loaded),
            own: 0..loaded,
            added: AtomicU64::new(0),
            versions: Padded(AtomicU64::new(0)),
            turns: AtomicU64::new(0),
            expected_groups: OnceLock::new(),
        }
    }

    /// The same plan on tables with these options.
    pub fn replicated(self, replication: Replication) -> Plan {
        Plan { replication, ..self }
    }

    /// The same plan for one generator's share of `loaded` rows.
    fn divided(self, loaded: u64, generator: Option<(u32, u32)>) -> Plan {
        let own = keys::share(loaded, generator.unwrap_or((1, 1)));
        Plan { loaded, generator, chooser: Chooser::new(self.distribution, own.end - own.start), own, ..self }
    }

    /// [`Plan::generator`], where a tester without the flag is the first of one.
    pub fn part(&self) -> (u32, u32) {
        self.generator.unwrap_or((1, 1))
    }

    /// Whether no other generator can be writing.
    pub fn is_alone(&self) -> bool {
        self.part().1 == 1
    }

    /// The numbers of the rows or transfers that this run may add.
    pub fn additions(&self) -> Range<u64> {
        let all = keys::of_run(self.history.run);
        if self.workload == Workload::Bank { all } else { all.start.max(self.loaded)..all.end }
    }

    /// The name of the data set. Workloads with the same one can run on each other's data, but not at the same time.
    pub fn data_set(&self) -> &'static str {
        match self.workload.tables() {
            _ if self.tpcc.is_some() => "tpcc",
            _ if self.in_records => "records",
            Tables::Rows => "rows",
            Tables::Counters => "counters",
            Tables::Facts => "facts",
            Tables::Jobs => "jobs",
            Tables::Bank => "bank",
        }
    }

    /// Whether the counters are CRDTs in a namespace.
    pub fn has_crdts(&self) -> bool {
        self.workload == Workload::Counter && self.replication.is_multi()
    }

    /// The table whose rows stand for the writes of the run.
    pub fn written_table(&self) -> &'static str {
        match self.workload.tables() {
            _ if self.in_records && self.replication.mode.is_some() => "kv.loadtest",
            _ if self.in_records => "kv.records",
            _ if self.has_crdts() => "kv.loadtest_counters",
            Tables::Rows => "loadtest_rows",
            Tables::Counters => "loadtest_counters",
            Tables::Facts => "loadtest_facts",
            Tables::Jobs => "loadtest_jobs",
            Tables::Bank => "loadtest_transfers",
        }
    }

    /// The options that apply to this workload, for the report.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let (workload, replication) = (self.workload, &self.replication);
        let (has_mix, [write, read]) = (workload.read_ratio_default().is_some(), replication.quorums());
        let all = [
            (has_mix || workload == Workload::Bank, "distribution", flags::spelling(&self.distribution)),
            (has_mix, "read_ratio", self.read_ratio.to_string()),
            (has_mix, "batch", self.batch.to_string()),
            (has_mix || self.pipeline > 1, "pipeline", self.pipeline.to_string()),
            (workload == Workload::YcsbE, "scan_rows", self.scan_rows.to_string()),
            (self.tpcc.is_some(), "shrink", self.tpcc.as_ref().map_or(1, |it| it.scale.shrink).to_string()),
            (
                workload != Workload::Script,
                "replication",
                replication.mode.as_ref().map_or("default".into(), flags::spelling),
            ),
            (replication.is_multi(), "write_quorum", write),
            (replication.is_multi(), "read_quorum", read),
            (
                replication.mode == Some(Mode::Leader),
                "sync_followers",
                replication.sync_followers.unwrap_or(0).to_string(),
            ),
        ];
        all.into_iter().filter_map(|(applies, name, value)| applies.then_some((name, value))).collect()
    }

    /// What the client does next; None when the work is done.
    pub fn next(&self, rng: &mut SmallRng, client: usize) -> Option<Operation> {
        self.next_of(self, rng, client)
    }

    /// The same for a client that has only some of the rows.
    pub fn next_of(&self, source: &impl RowSource, rng: &mut SmallRng, client: usize) -> Option<Operation> {
        let reads = rng.random_bool(self.read_ratio);
        Some(match self.workload {
            Workload::BulkLoad => return self.load(),
            Workload::ScanAggregate => Operation::Aggregate,
            Workload::Bank if rng.random_range(0..SUM_EVERY) == 0 => Operation::Sum,
            Workload::Bank => self.transfer(rng),
            Workload::Tpcc => Operation::Tpcc(self.tpcc.as_ref()?.next(rng, client)),
            Workload::Script => Operation::Script(self.scripts.as_ref()?.next(rng, client)),
            Workload::Queue if self.turns.fetch_add(1, Ordering::Relaxed) % 2 == 1 => Operation::Claim,
            Workload::Queue => self.insert(source),
            Workload::YcsbE if reads => {
                Operation::Scan { from: source.choose(rng), rows: rng.random_range(1..=self.scan_rows) }
            }
            _ if reads && self.batch > 1 => Operation::ReadBatch { ids: source.choose_batch(rng, self.batch.into()) },
            _ if reads => Operation::Read { id: source.choose(rng) },
            Workload::Insert | Workload::YcsbD | Workload::YcsbE => self.insert(source),
            Workload::Counter => Operation::Increment { id: source.choose(rng) },
            Workload::YcsbF => Operation::ReadUpdate { id: source.choose(rng), version: self.version() },
            _ if self.batch > 1 => {
                Operation::WriteBatch { ids: source.choose_batch(rng, self.batch.into()), version: self.version() }
            }
            _ => Operation::Update { id: source.choose(rng), version: self.version() },
        })
    }

    /// Whether no request touches a loaded row.
    pub fn only_adds(&self) -> bool {
        matches!(self.workload, Workload::Insert | Workload::BulkLoad) && self.read_ratio == 0.0
    }

    /// Versions are unique over all clients and runs, and never 0, which is the loaded one.
    fn version(&self) -> u64 {
        keys::of_run(self.history.run).start + self.versions.0.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn own_rows(&self) -> u64 {
        self.own.end - self.own.start
    }

    /// Reserves `count` new numbers, and returns the first.
    fn add(&self, count: u64) -> u64 {
        self.additions().start + self.added.fetch_add(count, Ordering::Relaxed)
    }

    fn insert(&self, source: &impl RowSource) -> Operation {
        match self.batch {
            1 => Operation::Insert { id: source.new_id() },
            rows => Operation::WriteBatch { ids: source.new_ids(rows.into()), version: 0 },
        }
    }

    fn load(&self) -> Option<Operation> {
        let share = keys::share(self.rows, self.part());
        let (from, end) = (self.add(self.load_rows), self.additions().start + share.end - share.start);
        (from < end).then(|| Operation::Load { from, to: (from + self.load_rows).min(end) })
    }

    fn transfer(&self, rng: &mut SmallRng) -> Operation {
        let source = self.choose(rng);
        let other = rng.random_range(self.own.start..self.own.end - 1);
        let destination = if other >= source { other + 1 } else { other };
        Operation::Transfer { id: self.add(1), source, destination, amount: rng.random_range(1..=10) }
    }

    /// The answer to [`Operation::Aggregate`]. The first call computes every fact.
    pub fn expected_groups(&self) -> &[Group] {
        self.expected_groups.get_or_init(|| expected_groups(&self.content, self.rows))
    }

    /// Checks an answer as far as it can be known while others write; says what is wrong with it.
    pub fn check(&self, operation: &Operation, answer: &Answer) -> Result<(), String> {
        match (operation, answer) {
            (Operation::Read { id } | Operation::ReadUpdate { id, .. }, Answer::Row(None)) if *id < self.loaded => {
                Err(format!("row {id} was loaded and is not there"))
            }
            (Operation::Read { id }, Answer::Row(Some(row))) if row.id != *id => {
                Err(format!("asked for row {id}, got {}", row.id))
            }
            (_, Answer::Row(Some(row))) => self.check_row(row),
            (Operation::Claim, Answer::Rows(jobs)) if jobs.len() > 1 => {
                Err(format!("one claim took {} jobs", jobs.len()))
            }
            (Operation::Claim, Answer::Rows(jobs)) => jobs.iter().try_for_each(|job| self.check_row(job)),
            (Operation::ReadBatch { ids }, Answer::Rows(rows)) => self.check_batch(ids, rows),
            (Operation::Scan { from, rows: limit }, Answer::Rows(rows)) => {
                let ordered = rows.windows(2).all(|pair| pair[0].id < pair[1].id);
                if !ordered || rows.first().is_some_and(|row| row.id < *from) {
                    return Err(format!("the scan from {from} is out of order"));
                }
                // The rows of the next generator may not be loaded yet.
                let (mut loaded, mut found) = (*from..self.own.end.min(from + u64::from(*limit)), rows.iter());
                if let Some(id) = loaded.find(|id| found.next().is_none_or(|row| row.id != *id)) {
                    return Err(format!("the scan from {from} lacks row {id}, which was loaded"));
                }
                rows.iter().try_for_each(|row| self.check_row(row))
            }
            (Operation::Aggregate, Answer::Groups(groups)) if *groups != self.expected_groups() => {
                Err(format!("{} groups differ from the {} expected", groups.len(), self.expected_groups().len()))
            }
            (Operation::Sum, Answer::Sum(sum)) if *sum != self.total() => {
                Err(format!("all accounts hold {sum}, they must hold {}", self.total()))
            }
            (_, Answer::Order { lines, expected }) if lines != expected => {
                Err(format!("an order of {expected} lines was seen with {lines}"))
            }
            _ => Ok(()),
        }
    }

    fn check_batch(&self, ids: &[u64], rows: &[Row]) -> Result<(), String> {
        let mut missing: BTreeSet<u64> = ids.iter().copied().collect();
        for row in rows {
            if !missing.remove(&row.id) {
                return Err(format!("a batch returned row {} twice, or without being asked for it", row.id));
            }
            self.check_row(row)?;
        }
        missing.range(..self.loaded).next().map_or(Ok(()), |id| Err(format!("row {id} was loaded and is not there")))
    }

    /// Whether the payload is the one that belongs to the row's version.
    pub fn check_row(&self, row: &Row) -> Result<(), String> {
        if self.content.is_payload(row.id, row.version, &row.payload) {
            Ok(())
        } else {
            Err(format!("row {} version {} holds something else than was written", row.id, row.version))
        }
    }

    /// What all accounts hold together.
    pub fn total(&self) -> i64 {
        self.rows as i64 * BALANCE_START
    }
}

impl RowSource for Plan {
    fn chooser(&self) -> &Chooser {
        &self.chooser
    }

    fn choices(&self) -> u64 {
        let added = if self.workload == Workload::YcsbD { self.added.load(Ordering::Relaxed) } else { 0 };
        (self.own_rows() + added).max(1)
    }

    fn id_of_choice(&self, choice: u64) -> u64 {
        choice.checked_sub(self.own_rows()).map_or(self.own.start + choice, |added| self.additions().start + added)
    }

    fn new_id(&self) -> u64 {
        self.add(1)
    }

    fn new_ids(&self, count: u64) -> Vec<u64> {
        let first = self.add(count);
        (first..first + count).collect()
    }
}

fn expected_groups(content: &Content, rows: u64) -> Vec<Group> {
    let mut groups: BTreeMap<i64, Group> = BTreeMap::new();
    for id in 0..rows {
        let (a, b, c) = content.fact(id);
        let c = i64::from(c);
        let group = groups.entry(c).or_insert(Group { c, count: 0, sum_a: 0, max_b: i64::MIN });
        group.count += 1;
        group.sum_a += i64::from(a);
        group.max_b = group.max_b.max(b);
    }
    debug_assert!(groups.len() as u64 <= GROUPS);
    groups.into_values().collect()
}
