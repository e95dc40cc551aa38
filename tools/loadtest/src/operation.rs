//! What a client may ask of a target and what comes back: the vocabulary between workloads and targets.

use crate::tpcc::Transaction;

/// One request. Rows are numbered; all their content follows from seed, number and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads one row.
    Read {
        id: u64,
    },
    /// Creates a row at version 0.
    Insert {
        id: u64,
    },
    /// Overwrites a row.
    Update {
        id: u64,
        version: u64,
    },
    /// Reads a row, then overwrites it.
    ReadUpdate {
        id: u64,
        version: u64,
    },
    /// Adds one to a counter. A counter is read as a row whose version is its count.
    Increment {
        id: u64,
    },
    /// Reads several rows. In every batch the numbers are distinct and ascending, so that two batches lock in the same order.
    ReadBatch {
        ids: Vec<u64>,
    },
    /// Creates several rows if `version` is 0, and overwrites them otherwise.
    WriteBatch {
        ids: Vec<u64>,
        version: u64,
    },
    /// Reads up to `rows` rows from `from` on, in order.
    Scan {
        from: u64,
        rows: u32,
    },
    /// Creates the rows `from..to` in one bulk statement.
    Load {
        from: u64,
        to: u64,
    },
    /// Deletes and returns the oldest job that no other client has locked.
    Claim,
    /// Groups the whole table of facts.
    Aggregate,
    /// Moves money between two accounts and notes it, in one transaction.
    Transfer {
        id: u64,
        source: u64,
        destination: u64,
        amount: i64,
    },
    /// Adds up all accounts.
    Sum,
    /// Reads up to `rows` accounts from `from` on.
    Accounts {
        from: u64,
        rows: u32,
    },
    /// Reads up to `rows` notes of transfers from `from` on.
    Transfers {
        from: u64,
        rows: u32,
    },
    Tpcc(Transaction),
    Script(crate::script::Call),
}

/// Operations are measured by kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Read,
    Insert,
    Update,
    ReadModifyWrite,
    Increment,
    Claim,
    Scan,
    Load,
    Aggregate,
    Transfer,
    Sum,
    NewOrder,
    Payment,
    OrderStatus,
    Delivery,
    StockLevel,
    /// The script at this position of the command line.
    Script(u16),
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Read => "read",
            Kind::Insert => "insert",
            Kind::Update => "update",
            Kind::ReadModifyWrite => "read-modify-write",
            Kind::Claim => "claim",
            Kind::Scan => "scan",
            Kind::Load => "load",
            Kind::Aggregate => "aggregate",
            Kind::Transfer => "transfer",
            Kind::Sum => "sum",
            Kind::NewOrder => "new-order",
            Kind::Payment => "payment",
            Kind::OrderStatus => "order-status",
            Kind::Delivery => "delivery",
            Kind::StockLevel => "stock-level",
            Kind::Increment => "increment",
            Kind::Script(_) => "script",
        }
    }
}

impl Operation {
    pub fn kind(&self) -> Kind {
        match self {
            Operation::Read { .. } | Operation::ReadBatch { .. } => Kind::Read,
            Operation::Insert { .. } | Operation::WriteBatch { version: 0, .. } => Kind::Insert,
            Operation::Update { .. } | Operation::WriteBatch { .. } => Kind::Update,
            Operation::Increment { .. } => Kind::Increment,
            Operation::ReadUpdate { .. } => Kind::ReadModifyWrite,
            Operation::Scan { .. } | Operation::Accounts { .. } | Operation::Transfers { .. } => Kind::Scan,
            Operation::Load { .. } => Kind::Load,
            Operation::Aggregate => Kind::Aggregate,
            Operation::Transfer { .. } => Kind::Transfer,
            Operation::Sum => Kind::Sum,
            Operation::Claim => Kind::Claim,
            Operation::Tpcc(transaction) => transaction.kind(),
            Operation::Script(call) => Kind::Script(call.script),
        }
    }
}

/// A row as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub id: u64,
    pub version: u64,
    pub payload: String,
}

/// One group of the table of facts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub c: i64,
    pub count: i64,
    pub sum_a: i64,
    pub max_b: i64,
}

/// A note of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub id: u64,
    pub source: u64,
    pub destination: u64,
    pub amount: i64,
}

/// What a target answered.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// A write was acknowledged; so many rows.
    Written(u64),
    Row(Option<Row>),
    Rows(Vec<Row>),
    Groups(Vec<Group>),
    Sum(i64),
    Accounts(Vec<(u64, i64)>),
    Transfers(Vec<Transfer>),
    /// The lines that an order was found with, and their number by the order's own row.
    Order {
        lines: u64,
        expected: u64,
    },
}

impl Answer {
    /// Rows that were read or written, for throughput in rows.
    pub fn rows(&self) -> u64 {
        match self {
            Answer::Written(rows) => *rows,
            Answer::Row(row) => u64::from(row.is_some()),
            Answer::Rows(rows) => rows.len() as u64,
            Answer::Groups(groups) => groups.iter().map(|group| group.count.max(0) as u64).sum(),
            Answer::Sum(_) => 1,
            Answer::Accounts(accounts) => accounts.len() as u64,
            Answer::Transfers(transfers) => transfers.len() as u64,
            Answer::Order { lines, .. } => *lines,
        }
    }
}

/// Whether a failed write took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The target said no, or was never asked.
    NotDone,
    /// The answer never came: it may be there or not.
    Unknown,
}

/// Why there is no answer.
#[derive(Clone, Debug)]
pub struct Failure {
    /// SQLSTATE, or a word: `connect`, `lost`, `timeout`, `answer`.
    pub kind: String,
    pub message: String,
    pub effect: Effect,
    /// The same request may succeed when repeated (SQLSTATE class 40).
    pub retry: bool,
    /// The session cannot be used any more.
    pub reconnect: bool,
}

impl Failure {
    pub fn new(kind: impl Into<String>, message: impl Into<String>) -> Failure {
        Failure { kind: kind.into(), message: message.into(), effect: Effect::NotDone, retry: false, reconnect: false }
    }

    pub fn unknown(mut self) -> Failure {
        self.effect = Effect::Unknown;
        self
    }

    /// The failure of one part of a write whose other parts may be stored.
    pub fn partial(self) -> Failure {
        Failure { retry: false, ..self.unknown() }
    }

    /// The outcome of a write whose parts succeed or fail independently.
    pub fn of_parts<T>(parts: Vec<Result<T, Failure>>) -> Result<(), Failure> {
        let is_refused = parts.iter().all(|part| part.as_ref().is_err_and(|it| it.effect == Effect::NotDone));
        match parts.into_iter().find_map(Result::err) {
            None => Ok(()),
            Some(failure) if is_refused => Err(failure),
            Some(failure) => Err(failure.partial()),
        }
    }

    /// Whether the server ran the request and rejected its data: a wrong value, a violated constraint or `RAISE`.
    pub fn is_about_data(&self) -> bool {
        ["22", "23", "P0"].into_iter().any(|class| self.kind.starts_with(class))
    }

    pub fn reconnect(mut self) -> Failure {
        self.reconnect = true;
        self
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.kind, self.message)
    }
}
