//! After the clock has stopped: everything that was written is read back from every node and compared.
//!
//! An acknowledged write must be there, a refused one must not, an unknown one may; nothing else may be there. Of a row
//! that was overwritten, the version that stayed must be one that could be the last. Transfers must be there as noted, and
//! every account must hold what its transfers leave. What one node has shown, the next one must show, too.
//!
//! A generator verifies its own keys. What earlier runs wrote is in no ledger: it must be intact, and no less than they had added.
//!
//! Two modes promise less. The replicas of a multi-leader table get a minute to converge, and each is read by itself. An asynchronous
//! leader table may lack an acknowledged write if `system.divergent_ops` has it.

mod queue;

use crate::{
    cluster::Cluster,
    keys,
    ledger::{Candidate, Increments, Ledger, Outcome},
    operation::{Answer, Failure, Operation, Row, Transfer},
    replication::{QuorumSetting, READ_ALL, READ_ONE},
    target::{Session, Target, divergent},
    tpcc::checks,
    workload::{BALANCE_START, Plan, Tables},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

/// Rows read at once.
const PAGE_ROWS: u32 = 1000;
const PAGE_BYTES: usize = 2 << 20;
/// Findings that are described; all are counted.
const EXAMPLES_MAX: usize = 20;
/// How long a server may take to come back before verification gives up.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// How long replicas may take to converge, and a former leader to report its divergent rows.
const CONVERGENCE_MAX: Duration = Duration::from_secs(60);

/// What verification found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// Where it was read.
    pub node: String,
    /// Rows, transfers and accounts compared.
    pub checked: u64,
    /// Acknowledged and not there.
    pub lost: u64,
    /// There, and refused or never written.
    pub phantom: u64,
    /// There with a content that nobody wrote, or with a version that was replaced.
    pub wrong: u64,
    /// Outcome unknown, and there.
    pub unknown_done: u64,
    /// Outcome unknown, and not there.
    pub unknown_not_done: u64,
    /// Acknowledged, undone by a failover, and kept in `system.divergent_ops`.
    pub diverged: u64,
    /// The ids and versions in that table.
    #[serde(skip)]
    divergent: BTreeSet<(u64, u64)>,
    /// Rows, transfers or increments of earlier runs that were found.
    #[serde(skip)]
    pub earlier: u64,
    pub examples: Vec<String>,
    /// Why it could not be finished.
    pub failure: Option<String>,
    /// The node was not there, and others were: nothing is known of it.
    pub absent: bool,
    pub seconds: f64,
}

impl Verification {
    pub fn passed(&self) -> bool {
        self.lost == 0 && self.phantom == 0 && self.wrong == 0 && (self.failure.is_none() || self.absent)
    }

    pub fn describe(&mut self, what: String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(what);
        }
    }

    fn lost(&mut self, what: String) {
        self.lost += 1;
        self.describe(format!("{what} was acknowledged and is not there"));
    }

    fn phantom(&mut self, what: String) {
        self.phantom += 1;
        self.describe(format!("{what} is there and was never acknowledged"));
    }

    fn wrong(&mut self, what: String) {
        self.wrong += 1;
        self.describe(what);
    }

    /// One thing that was written (or not), against whether it is there. `shown` has those of unknown outcome that another
    /// node has shown before.
    fn compare(&mut self, shown: &mut BTreeSet<u64>, outcome: Option<Outcome>, there: bool, what: &str, id: u64) {
        self.checked += 1;
        match (outcome, there) {
            (Some(Outcome::Acknowledged), false) if self.divergent.range((id, 0)..(id + 1, 0)).next().is_some() => {
                self.diverged += 1;
            }
            (Some(Outcome::Acknowledged), false) => self.lost(format!("{what} {id}")),
            (Some(Outcome::Unknown), false) if shown.contains(&id) => {
                self.lost += 1;
                self.describe(format!("{what} {id} was there on another node and is not here"));
            }
            (Some(Outcome::Refused) | None, true) => self.phantom(format!("{what} {id}")),
            (Some(Outcome::Unknown), true) => {
                shown.insert(id);
                self.unknown_done += 1;
            }
            (Some(Outcome::Unknown), false) => self.unknown_not_done += 1,
            (Some(Outcome::Acknowledged), true) | (Some(Outcome::Refused) | None, false) => {}
        }
    }
}

/// Reads everything back. In a mode that replicates in the background, it does so until all is right or the time is up.
pub async fn verify(plan: &Arc<Plan>, cluster: &Cluster, ledger: &Ledger) -> Vec<Verification> {
    let is_eventual = plan.replication.is_multi() || plan.replication.may_diverge();
    let until = Instant::now() + if is_eventual { CONVERGENCE_MAX } else { Duration::ZERO };
    loop {
        let is_last = Instant::now() >= until;
        let all = verify_once(plan, cluster, ledger).await;
        if is_last || all.iter().all(Verification::passed) {
            return all;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Reads everything back, from one node after the other.
pub async fn verify_once(plan: &Arc<Plan>, cluster: &Cluster, ledger: &Ledger) -> Vec<Verification> {
    let mut shown = BTreeSet::new();
    let mut all = Vec::with_capacity(cluster.len());
    for (number, node) in cluster.names().into_iter().enumerate() {
        let found = verify_node(plan, cluster.target(number), ledger, &mut shown).await;
        all.push(Verification { node, ..found });
    }
    if all.iter().all(|found| found.absent) {
        all.iter_mut().for_each(|found| found.absent = false);
    }
    all
}

async fn verify_node(plan: &Arc<Plan>, target: &Target, ledger: &Ledger, shown: &mut BTreeSet<u64>) -> Verification {
    let begin = Instant::now();
    let mut found = Verification::default();
    if plan.replication.may_diverge() {
        // If the table cannot be read, nothing is excused.
        found.divergent = divergent::read(target, plan).await.unwrap_or_default();
    }
    let mut reader = Reader { plan, target, session: None, quorum: READ_ONE };
    let result = match (&plan.tpcc, plan.workload.tables()) {
        (Some(tpcc), _) => checks::verify(tpcc, target, &mut found).await,
        (None, Tables::Rows | Tables::Counters) => verify_rows(&mut reader, ledger, shown, &mut found).await,
        (None, Tables::Bank) => verify_bank(&mut reader, ledger, shown, &mut found).await,
        (None, Tables::Jobs) => queue::verify(&mut reader, ledger, shown, &mut found).await,
        (None, Tables::Facts) => Ok(()), // nothing is written; every answer was compared when it came
    };
    if let Err(failure) = result {
        found.absent = failure.kind == "connect" && found.checked == 0;
        found.failure = Some(failure.to_string());
    } else if plan.is_alone() && found.earlier < plan.history.added {
        found.lost += plan.history.added - found.earlier;
        found.describe(format!("earlier runs added {}, of which {} are left", plan.history.added, found.earlier));
    }
    found.seconds = begin.elapsed().as_secs_f64();
    found
}

/// Notes the values of this generator's counters, or the jobs in the queue, before a run.
pub async fn note_counts(plan: &Arc<Plan>, target: &Target) -> Result<(), Failure> {
    let session = Some(target.connect_with(plan, READ_ALL).await?);
    let (mut reader, mut counts) = (Reader { plan, target, session, quorum: READ_ALL }, BTreeMap::new());
    let ids = if plan.workload.tables() == Tables::Jobs { 0..u64::MAX } else { plan.own.clone() };
    reader.scan(ids, |row| counts.extend([(row.id, row.version)])).await?;
    plan.history.counts.get_or_init(|| counts);
    Ok(())
}

/// Reads pages and survives a server that goes away for a while.
struct Reader<'a> {
    plan: &'a Arc<Plan>,
    target: &'a Target,
    session: Option<Session>,
    quorum: QuorumSetting,
}

impl Reader<'_> {
    /// Visits the rows of a range in order.
    async fn scan(&mut self, mut ids: Range<u64>, mut visit: impl FnMut(&Row)) -> Result<(), Failure> {
        // The driver limits a result to 16 MiB, and a record's text has two digits for each byte.
        let page = (PAGE_BYTES / self.plan.content.value_bytes.max(1)).clamp(1, PAGE_ROWS as usize);
        while !ids.is_empty() {
            let Answer::Rows(rows) = self.read(Operation::Scan { from: ids.start, rows: page as u32 }).await? else {
                return Err(Failure::new("answer", "a scan did not answer with rows"));
            };
            rows.iter().filter(|row| row.id < ids.end).for_each(&mut visit);
            ids.start = rows.last().filter(|_| rows.len() == page).map_or(ids.end, |last| last.id + 1);
        }
        Ok(())
    }

    async fn read(&mut self, operation: Operation) -> Result<Answer, Failure> {
        let begin = Instant::now();
        loop {
            let result = self.try_read(&operation).await;
            match result {
                Err(failure) if (failure.reconnect || failure.retry) && begin.elapsed() < RECOVERY_MAX => {
                    self.session = None;
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                result => return result,
            }
        }
    }

    async fn try_read(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        if self.session.is_none() {
            self.session = Some(self.target.connect_with(self.plan, self.quorum).await?);
        }
        match &mut self.session {
            Some(session) => session.execute_within(operation, RECOVERY_MAX).await,
            None => Err(Failure::new("connect", "no session")),
        }
    }
}

async fn verify_rows(
    reader: &mut Reader<'_>,
    ledger: &Ledger,
    shown: &mut BTreeSet<u64>,
    found: &mut Verification,
) -> Result<(), Failure> {
    let plan = reader.plan;
    let (additions, is_counter) = (plan.additions(), plan.workload.tables() == Tables::Counters);
    let mut expected = plan.own.clone().map(|id| (id, Outcome::Acknowledged)).chain(ledger.inserted()).peekable();
    let mut visit = |row: &Row| {
        // What is expected before this row is not there.
        while let Some((id, outcome)) = expected.next_if(|(id, _)| *id < row.id) {
            found.compare(shown, Some(outcome), false, "row", id);
        }
        if !is_counter && (plan.loaded..additions.start).contains(&row.id) {
            found.checked += 1;
            found.earlier += 1;
        } else {
            let outcome = expected.next_if(|(id, _)| *id == row.id).map(|(_, outcome)| outcome);
            found.compare(shown, outcome, true, "row", row.id);
        }
        if is_counter { check_count(plan, ledger, row, found) } else { check_content(plan, ledger, row, found) }
    };
    if plan.is_alone() {
        reader.scan(0..u64::MAX, &mut visit).await?;
    } else {
        reader.scan(plan.own.clone(), &mut visit).await?;
        reader.scan(additions.clone(), &mut visit).await?;
    }
    for (id, outcome) in expected {
        found.compare(shown, Some(outcome), false, "row", id);
    }
    Ok(())
}

fn check_count(plan: &Plan, ledger: &Ledger, &Row { id, version: count, .. }: &Row, found: &mut Verification) {
    let before = plan.history.counts.get().and_then(|counts| counts.get(&id)).copied().unwrap_or(0);
    let Increments { acknowledged, unknown } = ledger.increments(id);
    let (least, most) = (before + acknowledged, before + acknowledged + unknown);
    found.earlier += before;
    if (least..=most).contains(&count) {
        found.unknown_done += count - least;
        found.unknown_not_done += most - count;
    } else if count < least && found.divergent.range((id, 0)..(id + 1, 0)).next().is_some() {
        found.diverged += least - count;
    } else {
        found.lost += least.saturating_sub(count);
        found.phantom += count.saturating_sub(most);
        found.describe(format!(
            "counter {id} went from {before} to {count}, with {acknowledged} acknowledged and {unknown} unknown increments"
        ));
    }
}

fn check_content(plan: &Plan, ledger: &Ledger, row: &Row, found: &mut Verification) {
    if let Err(what) = plan.check_row(row) {
        return found.wrong(what);
    }
    let possible = ledger.candidates(row.id);
    // The ledger calls every version from before this run 0.
    let version = if row.version < keys::of_run(plan.history.run).start { 0 } else { row.version };
    let allowed = match &possible {
        None => version == 0,
        Some(candidates) => candidates.iter().any(|candidate| candidate.version == version),
    };
    let is_divergent = |candidate: &Candidate| found.divergent.contains(&(row.id, candidate.version));
    if !allowed && possible.iter().flatten().any(is_divergent) {
        found.diverged += 1;
    } else if !allowed {
        let possible: Vec<u64> = possible.into_iter().flatten().map(|candidate| candidate.version).collect();
        found.lost += 1;
        found.describe(format!(
            "row {} is at version {}; an acknowledged write replaced it: {possible:?} are possible",
            row.id, row.version
        ));
    }
}

async fn verify_bank(
    reader: &mut Reader<'_>,
    ledger: &Ledger,
    shown: &mut BTreeSet<u64>,
    found: &mut Verification,
) -> Result<(), Failure> {
    let noted: BTreeMap<u64, (Transfer, Outcome)> =
        ledger.transfers().into_iter().map(|(transfer, outcome)| (transfer.id, (transfer, outcome))).collect();
    let there = read_transfers(reader).await?;
    let (plan, additions) = (reader.plan, reader.plan.additions());
    let mut balances: BTreeMap<u64, i64> = plan.own.clone().map(|id| (id, BALANCE_START)).collect();
    for transfer in there.values() {
        let expected = noted.get(&transfer.id);
        let is_own = [transfer.source, transfer.destination].iter().any(|account| plan.own.contains(account));
        if transfer.id < additions.start {
            found.earlier += 1;
        } else if plan.is_alone() || is_own || additions.contains(&transfer.id) {
            found.compare(shown, expected.map(|(_, outcome)| *outcome), true, "transfer", transfer.id);
        }
        if expected.is_some_and(|(expected, _)| expected != transfer) {
            found.wrong(format!("transfer {} is not as it was sent: {transfer:?}", transfer.id));
        }
        *balances.entry(transfer.source).or_default() -= transfer.amount;
        *balances.entry(transfer.destination).or_default() += transfer.amount;
    }
    for (id, (_, outcome)) in noted.iter().filter(|(id, _)| !there.contains_key(id)) {
        found.compare(shown, Some(*outcome), false, "transfer", *id);
    }
    let accounts = read_accounts(reader).await?;
    for (id, expected) in balances.range(plan.own.clone()) {
        found.checked += 1;
        match accounts.get(id) {
            None => found.lost(format!("account {id}")),
            Some(balance) if balance != expected => {
                found.wrong(format!("account {id} holds {balance}; its transfers leave {expected}"));
            }
            Some(_) => {}
        }
    }
    let sum: i64 = accounts.values().sum();
    // The pages share no snapshot, so their sum means nothing while another generator writes.
    if plan.is_alone() && sum != reader.plan.total() {
        found.wrong(format!("all accounts hold {sum}, they must hold {}", reader.plan.total()));
    }
    Ok(())
}

async fn read_transfers(reader: &mut Reader<'_>) -> Result<BTreeMap<u64, Transfer>, Failure> {
    let mut all = BTreeMap::new();
    loop {
        let from = all.last_key_value().map_or(0, |(id, _)| id + 1);
        let Answer::Transfers(page) = reader.read(Operation::Transfers { from, rows: PAGE_ROWS }).await? else {
            return Err(Failure::new("answer", "not transfers"));
        };
        let full = page.len() == PAGE_ROWS as usize;
        all.extend(page.into_iter().map(|transfer| (transfer.id, transfer)));
        if !full {
            return Ok(all);
        }
    }
}

async fn read_accounts(reader: &mut Reader<'_>) -> Result<BTreeMap<u64, i64>, Failure> {
    let mut all = BTreeMap::new();
    loop {
        let from = all.last_key_value().map_or(0, |(id, _)| id + 1);
        let Answer::Accounts(page) = reader.read(Operation::Accounts { from, rows: PAGE_ROWS }).await? else {
            return Err(Failure::new("answer", "not accounts"));
        };
        let full = page.len() == PAGE_ROWS as usize;
        all.extend(page);
        if !full {
            return Ok(all);
        }
    }
}
