//! Damage done to the files of a node that does not run, and whether anybody is told.
//!
//! A node works, is stopped as it should be, works on, and ends again, in one of several ways. Then something happens to one of
//! its files. Whoever starts it now may find that it has all that clients were told of: then the damage has hit bytes that mean
//! nothing. Else the start, a read or the scrubber says what is wrong, by the file's name; wrong data is never served.
//!
//! Only the log of a node that was killed amid its work is left alone: where it was damaged last nobody can know better (see the
//! opening of `storage::log`).
//!
//! Start at [`Ended::damage`].

use super::{
    bank,
    crash::{self, FOLDER},
};
use distdb::base::generate::Random;
use distdb::{
    base::ids::ShardId,
    env::sim::{Disk, Faults, Simulation},
    node::inspect,
    shard::Shard,
    storage::log::LogPosition,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// What a device reads and writes at once.
const PAGE_BYTES: usize = 4096;
/// Steps after which something counts as hung.
const STEPS_MAX: u64 = 2_000_000;
/// After so long a node that nobody uses has written all that it will.
const REST: Duration = Duration::from_secs(5);

/// What may happen to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    BitFlipped,
    /// A page reads as zeros.
    PageLost,
    /// A page has the content of another one of the file.
    PageMisplaced,
    /// A page is what it was before, as if the device had lost a write.
    PageStale,
    CutOff,
    Missing,
    /// The file is what it was before.
    Stale,
}

impl Damage {
    /// All of them.
    pub const ALL: [Damage; 7] = [
        Damage::BitFlipped,
        Damage::PageLost,
        Damage::PageMisplaced,
        Damage::PageStale,
        Damage::CutOff,
        Damage::Missing,
        Damage::Stale,
    ];
}

/// How a node may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Stopped,
    /// Killed when it had written nothing for a while.
    KilledAtRest,
    /// Killed when its clients had just been told of their last transactions.
    Killed,
}

impl End {
    /// All of them.
    pub const ALL: [End; 3] = [End::Stopped, End::KilledAtRest, End::Killed];
}

/// Who noticed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The node did not start.
    Start(String),
    /// It did, and a read failed.
    Read(String),
    /// Only the scrubber.
    Scrub(String),
    /// Nobody: all that clients were told of is there.
    Nobody,
    /// Nobody, and something is wrong.
    Wrong(Vec<String>),
}

/// A node that has ended, with what its clients were told.
pub struct Ended {
    plan: crash::Plan,
    ledger: bank::Ledger,
    disk: Disk,
    /// As it was when the node was stopped before; of one that was killed, amid its last life.
    before: Disk,
    /// Files to be damaged.
    files: Vec<PathBuf>,
}

impl Ended {
    /// A node with a history that follows from the seed.
    pub fn new(seed: u64, end: End) -> Result<Ended, String> {
        let plan = crash::Plan {
            seed,
            shards: 2,
            bank: bank::Options {
                mix: bank::Mix::Anything,
                accounts: 16,
                clients: 6,
                transactions: 40,
                abandon: false,
            },
            stop_at: None,
            stop_again_at: None,
            faults: Faults::default(),
            afterwards: 0,
            acknowledge_before_sync: false,
        };
        let (simulation, ledger) = (Simulation::new(seed), bank::Ledger::default());
        let work = |shards: &[Shard], part| match crash::work(&simulation, shards, &plan, &ledger, part) {
            true => Ok(()),
            false => Err("clients hang".to_owned()),
        };
        let node = simulation.node(Disk::new());
        let shards = crash::boot(&simulation, &node, &plan, FOLDER)?;
        crash::open_accounts(&simulation, &shards, &plan)?;
        work(&shards, 1)?;
        let mut before = crash::close(&simulation, &node, shards);
        let node = simulation.node(before.copy());
        let shards = crash::boot(&simulation, &node, &plan, FOLDER)?;
        work(&shards, 2)?;
        if end != End::Stopped {
            before = node.disk().copy();
            work(&shards, 3)?;
        }
        if end == End::KilledAtRest {
            let env = node.env();
            simulation.block_on(&node.env(), STEPS_MAX, async move { env.sleep(REST).await });
        }
        let disk = if end == End::Stopped { crash::close(&simulation, &node, shards) } else { node.kill() };
        let files = needed(&simulation, &disk, &plan)?;
        let is_left_alone =
            |path: &PathBuf| end == End::Killed && path.parent().is_some_and(|dir| dir.ends_with("log"));
        let files = files.into_iter().filter(|path| !is_left_alone(path)).collect();
        Ok(Ended { plan, ledger, disk, before, files })
    }

    /// Files that may be damaged: those that the next start needs.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Does a file some damage, the place chosen by `random`, and tells the place and who notices. `None` if that would change
    /// nothing.
    pub fn damage(&self, path: &Path, damage: Damage, random: &mut Random) -> Option<(String, Notice)> {
        let (disk, mut place) = (self.disk.copy(), String::new());
        match damage {
            Damage::Missing => disk.lose(path),
            _ => disk.tamper(path, |bytes| place = self.change(path, damage, random, bytes)),
        };
        (disk.read(path) != self.disk.read(path)).then(|| (place, self.start(disk)))
    }

    fn change(&self, path: &Path, damage: Damage, random: &mut Random, bytes: &mut Vec<u8>) -> String {
        let len = bytes.len();
        let page = |random: &mut Random| {
            let begin = random.below(len.div_ceil(PAGE_BYTES) as u64) as usize * PAGE_BYTES;
            begin..(begin + PAGE_BYTES).min(len)
        };
        match damage {
            Damage::BitFlipped => {
                let (byte, bit) = (random.below(len as u64) as usize, random.below(8));
                bytes[byte] ^= 1 << bit;
                format!("bit {bit} of byte {byte}")
            }
            Damage::PageLost => {
                let page = page(random);
                bytes[page.clone()].fill(0);
                format!("{page:?}")
            }
            Damage::PageMisplaced => {
                let (from, to) = (page(random), page(random));
                let short = from.len().min(to.len());
                bytes.copy_within(from.start..from.start + short, to.start);
                format!("{from:?} at {to:?}")
            }
            Damage::PageStale => {
                let (page, before) = (page(random), self.before.read(path).unwrap_or_default());
                if let Some(stale) = before.get(page.clone()) {
                    bytes[page.clone()].copy_from_slice(stale);
                }
                format!("{page:?}")
            }
            Damage::CutOff => {
                bytes.truncate(random.below(len as u64) as usize);
                format!("after {} of {len} bytes", bytes.len())
            }
            Damage::Stale => {
                if let Some(before) = self.before.read(path) {
                    *bytes = before;
                }
                String::new()
            }
            Damage::Missing => String::new(),
        }
    }

    fn start(&self, disk: Disk) -> Notice {
        let simulation = Simulation::new(self.plan.seed);
        let node = simulation.node(disk.copy());
        let notice = match crash::boot(&simulation, &node, &self.plan, FOLDER) {
            Err(error) => Notice::Start(error),
            Ok(shards) => self.read(&simulation, &shards),
        };
        node.crash();
        match notice {
            Notice::Nobody => scrub(disk),
            noticed => noticed,
        }
    }

    fn read(&self, simulation: &Simulation, shards: &[Shard]) -> Notice {
        let (shard, options, told) = (shards[0].clone(), self.plan.bank, self.ledger.clone());
        let reading = async move { bank::check(&shard, options, &told).await };
        match simulation.block_on(shards[0].env(), STEPS_MAX, reading) {
            Some(Ok(violations)) if violations.is_empty() => Notice::Nobody,
            Some(Ok(violations)) => Notice::Wrong(violations),
            Some(Err(error)) => Notice::Read(format!("{error:?}")),
            None => Notice::Wrong(vec!["reading hangs".into()]),
        }
    }
}

/// Files that a start needs. Other tables are what a compaction had not finished.
fn needed(simulation: &Simulation, disk: &Disk, plan: &crash::Plan) -> Result<Vec<PathBuf>, String> {
    let node = simulation.node(disk.copy());
    let shards = crash::boot(simulation, &node, plan, FOLDER)?;
    let after = node.kill();
    drop(shards);
    let is_table = |path: &Path| path.extension().is_some_and(|extension| extension == "table");
    let files =
        disk.files().into_iter().filter(|(path, len)| *len > 0 && (!is_table(path) || after.read(path).is_some()));
    Ok(files.map(|(path, _)| path).collect())
}

/// What the scrubber says of a node's files.
fn scrub(disk: Disk) -> Notice {
    let simulation = Simulation::new(0);
    let env = simulation.node(disk).env();
    let cores = (0..2).map(|core| {
        let dir = Path::new(FOLDER).join(format!("shard-{core}"));
        let (log, home) = (dir.join("log"), dir.join("lsm"));
        inspect::Core { shard: ShardId(core), log, log_end: LogPosition::default(), home, replicas: Vec::new() }
    });
    let cores: Vec<_> = cores.collect();
    let own = env.clone();
    let scrubbing = async move { inspect::scrub_cores(own, &cores, None, Box::new(|_| Ok(()))).await };
    match simulation.block_on(&env, STEPS_MAX, scrubbing) {
        Some(Ok(scrubbed)) if scrubbed.damage.is_empty() => Notice::Nobody,
        Some(Ok(scrubbed)) => Notice::Scrub(format!("{:?}", scrubbed.damage)),
        Some(Err(error)) => Notice::Wrong(vec![format!("the scrubber failed: {error:?}")]),
        None => Notice::Wrong(vec!["the scrubber hangs".into()]),
    }
}
