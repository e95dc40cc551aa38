//! The workloads: what is asked of every engine, and how much better than the others distdb is meant to be at it.
//!
//! Start at [`WORKLOADS`]. They run in this order: those that need an empty folder first; the last of them leaves the rows
//! that the others work on, and those that only read come before those that write.

/// One kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Read a row.
    Read,
    /// Read [`Workload::rows`] rows by their keys.
    ReadMany,
    /// Write a new version of a row that is there.
    Update,
    /// Write a row that is not there.
    Insert,
    /// Read up to [`Workload::rows`] rows in key order.
    Scan,
    /// Read a row, then write a new version of it.
    ReadUpdate,
}

/// How rows are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Each once, in the order of their keys.
    InOrder,
    /// Each once, in no order.
    Shuffled,
    /// Any, each as likely as the others.
    Uniform,
    /// Few of them most of the time (zipfian, 0.99).
    Zipfian,
    /// Mostly those written last.
    Latest,
    /// None that is there.
    Missing,
}

/// How much memory engines get: caches and memtables in the proportions that distdb gives them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    /// All rows are ten times the memtable.
    Fill,
    /// The cache holds twice what there is.
    Hot,
    /// All rows are four times the cache, and engines read past the page cache where they can.
    Cold,
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// When it has its place in the log.
    Logged,
    /// When the device has it.
    Synced,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub name: &'static str,
    /// For `--help`.
    pub about: &'static str,
    /// Kinds of requests and how often each comes, in percent.
    pub operations: &'static [(Operation, u32)],
    pub choice: Choice,
    /// Rows of one write, scan or batch of reads.
    pub rows: usize,
    /// Requests under way at once; one for each core if it does not matter.
    pub clients: Option<usize>,
    pub memory: Memory,
    pub durability: Durability,
    /// Operations per second wanted, as a multiple of what the better of RocksDB and fjall does.
    pub wanted: Option<f64>,
    /// The same beside LMDB.
    pub wanted_of_lmdb: Option<f64>,
}

/// What most have in common: as many clients as cores, which read what is in memory.
const READING: Workload = Workload {
    name: "",
    about: "",
    operations: &[(Operation::Read, 100)],
    choice: Choice::Uniform,
    rows: 1,
    clients: None,
    memory: Memory::Hot,
    durability: Durability::Logged,
    wanted: None,
    wanted_of_lmdb: None,
};

const FILLING: Workload =
    Workload { operations: &[(Operation::Insert, 100)], choice: Choice::Shuffled, memory: Memory::Fill, ..READING };

const SYNCED: Workload =
    Workload { operations: &[(Operation::Update, 100)], durability: Durability::Synced, ..READING };

/// Reads and writes half and half, as YCSB's workload A has them.
const HALF_UPDATES: &[(Operation, u32)] = &[(Operation::Read, 50), (Operation::Update, 50)];

/// The workload that leaves the rows which others work on.
pub const LOADING: &str = "fill-random-100";

/// All of them, in the order in which they run.
pub const WORKLOADS: &[Workload] = &[
    Workload {
        name: "fill-sequential",
        about: "write all rows in key order, one by one",
        choice: Choice::InOrder,
        ..FILLING
    },
    Workload { name: "fill-random", about: "write all rows in random order, one by one", wanted: Some(1.5), ..FILLING },
    Workload {
        name: LOADING,
        about: "the same in batches of 100; the rows are kept for what follows",
        rows: 100,
        wanted: Some(1.5),
        ..FILLING
    },
    Workload {
        name: "read-random",
        about: "read rows; all are in the cache",
        wanted: Some(2.0),
        wanted_of_lmdb: Some(0.8),
        ..READING
    },
    Workload {
        name: "read-100",
        about: "the same, 100 rows with each request",
        rows: 100,
        operations: &[(Operation::ReadMany, 100)],
        ..READING
    },
    Workload {
        name: "read-missing",
        about: "read keys that are not there",
        choice: Choice::Missing,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "scan-100",
        about: "read 100 rows in key order from a random one on",
        operations: &[(Operation::Scan, 100)],
        rows: 100,
        wanted: Some(2.0),
        wanted_of_lmdb: Some(0.5),
        ..READING
    },
    Workload {
        name: "ycsb-c",
        about: "YCSB C: read, some rows far more often than others",
        choice: Choice::Zipfian,
        wanted: Some(1.5),
        wanted_of_lmdb: Some(0.8),
        ..READING
    },
    Workload {
        name: "read-cold",
        about: "read rows that are four times the cache, 64 reads at once, direct I/O",
        clients: Some(64),
        memory: Memory::Cold,
        wanted: Some(1.2),
        ..READING
    },
    Workload {
        name: "ycsb-b",
        about: "YCSB B: 95 % read, 5 % update",
        operations: &[(Operation::Read, 95), (Operation::Update, 5)],
        choice: Choice::Zipfian,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "ycsb-e",
        about: "YCSB E: 95 % scan of 1 to 100 rows, 5 % insert",
        operations: &[(Operation::Scan, 95), (Operation::Insert, 5)],
        choice: Choice::Zipfian,
        rows: 100,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "ycsb-d",
        about: "YCSB D: 95 % read of what was written last, 5 % insert",
        operations: &[(Operation::Read, 95), (Operation::Insert, 5)],
        choice: Choice::Latest,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "ycsb-a",
        about: "YCSB A: 50 % read, 50 % update",
        operations: HALF_UPDATES,
        choice: Choice::Zipfian,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "ycsb-f",
        about: "YCSB F: 50 % read, 50 % read and update",
        operations: &[(Operation::Read, 50), (Operation::ReadUpdate, 50)],
        choice: Choice::Zipfian,
        wanted: Some(1.5),
        ..READING
    },
    Workload {
        name: "overwrite",
        about: "write new versions of random rows, one by one",
        operations: &[(Operation::Update, 100)],
        memory: Memory::Fill,
        ..READING
    },
    Workload {
        name: "sync-1",
        about: "one writer, each write on the device before the next",
        clients: Some(1),
        wanted: Some(1.0),
        ..SYNCED
    },
    Workload { name: "sync-16", about: "the same with 16 writers", clients: Some(16), wanted: Some(1.3), ..SYNCED },
    Workload { name: "sync-64", about: "the same with 64 writers", clients: Some(64), wanted: Some(1.5), ..SYNCED },
];

/// Reads every row once, so that caches are filled before the clock starts.
pub const WARMING: &Workload =
    &Workload { name: "warming", about: "read every row once", choice: Choice::Shuffled, ..READING };

impl Workload {
    /// The workload of this name.
    pub fn named(name: &str) -> Option<&'static Workload> {
        WORKLOADS.iter().find(|workload| workload.name == name)
    }

    /// Whether it begins with an empty folder and ends with all rows in it.
    pub fn fills(&self) -> bool {
        self.is_once() && self.writes()
    }

    /// Whether it ends with the last row, not when the time is up.
    pub fn is_once(&self) -> bool {
        matches!(self.choice, Choice::InOrder | Choice::Shuffled)
    }

    /// Whether it changes anything.
    pub fn writes(&self) -> bool {
        self.operations
            .iter()
            .any(|(operation, _)| !matches!(operation, Operation::Read | Operation::ReadMany | Operation::Scan))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_readers_come_before_writers() {
        for workload in WORKLOADS {
            assert_eq!(workload.operations.iter().map(|(_, share)| share).sum::<u32>(), 100, "{}", workload.name);
        }
        let after_loading = WORKLOADS.iter().skip_while(|workload| workload.name != LOADING).skip(1);
        assert!(after_loading.clone().all(|workload| !workload.fills()));
        assert!(after_loading.map(|workload| workload.writes()).is_sorted());
    }
}
