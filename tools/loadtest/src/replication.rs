//! The replication options of the tester's tables, and what each mode promises about an acknowledged write.

use std::time::Duration;

/// The most by which the tester assumes the clocks of the nodes to differ.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(500);

/// The columns of `system.tables` that a report names.
pub const OPTIONS: [&str; 6] =
    ["replication", "replication_factor", "conflict", "write_quorum", "read_quorum", "sync_followers"];

/// A value of the table option `replication`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Every acknowledged write stays
    Raft,
    /// A failover may move acknowledged writes to system.divergent_ops, unless there are synchronous followers
    Leader,
    /// Every acknowledged write reaches every replica in the end, and the last one wins
    Multi,
}

/// A session setting that replaces a quorum of a multi-leader table. Altering the table would affect the other generators.
pub type QuorumSetting = (&'static str, &'static str);
/// For loading, so that the first read finds every row.
pub const WRITE_ALL: QuorumSetting = ("distdb.write_quorum", "all");
/// For reading what earlier runs have left on any replica.
pub const READ_ALL: QuorumSetting = ("distdb.read_quorum", "all");
/// For verification: each node reads its own replica, so that a quorum cannot hide one that lacks rows.
pub const READ_ONE: QuorumSetting = ("distdb.read_quorum", "one");

/// The flags that choose how the tables are replicated. Without any, the tables have no options, as PostgreSQL needs.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Replication {
    /// Replication mode of the tables (distdb only); records then lie in the namespace "loadtest"
    #[arg(long = "replication", value_enum)]
    pub mode: Option<Mode>,
    /// Replicas that must sync a write, with --replication multi: one, quorum, all or a number [default: quorum]
    #[arg(long, value_name = "W", value_parser = quorum)]
    pub write_quorum: Option<String>,
    /// Replicas that a read asks, likewise [default: quorum]
    #[arg(long, value_name = "R", value_parser = quorum)]
    pub read_quorum: Option<String>,
    /// Followers that must sync a write, with --replication leader [default: 0]
    #[arg(long, value_name = "N")]
    pub sync_followers: Option<u8>,
}

impl Replication {
    /// Fails for a flag of another mode.
    pub fn check(&self) -> Result<(), String> {
        if !self.is_multi() && (self.write_quorum.is_some() || self.read_quorum.is_some()) {
            return Err("--write-quorum and --read-quorum need --replication multi".into());
        }
        if self.mode != Some(Mode::Leader) && self.sync_followers.is_some() {
            return Err("--sync-followers needs --replication leader".into());
        }
        Ok(())
    }

    pub fn is_multi(&self) -> bool {
        self.mode == Some(Mode::Multi)
    }

    /// Whether a failover may take acknowledged writes out of the table.
    pub fn may_diverge(&self) -> bool {
        self.mode == Some(Mode::Leader) && self.sync_followers.unwrap_or(0) == 0
    }

    /// How long after a write has ended the next must begin to be certain to replace it.
    pub fn ordering_margin(&self) -> Duration {
        if self.is_multi() { CLOCK_OFFSET_MAX } else { Duration::ZERO }
    }

    /// The end of a CREATE TABLE. A multi-leader table is loaded on all replicas, so that the first read finds every row.
    pub fn with_clause(&self) -> String {
        match self.mode {
            None => String::new(),
            Some(Mode::Raft) => " WITH (replication = 'raft')".into(),
            Some(Mode::Leader) => {
                format!(" WITH (replication = 'leader', sync_followers = {})", self.sync_followers.unwrap_or(0))
            }
            Some(Mode::Multi) => " WITH (replication = 'multi', write_quorum = 'all', sloppy = false)".into(),
        }
    }

    /// The write quorum and the read quorum of a run on a multi-leader table.
    pub fn quorums(&self) -> [String; 2] {
        [&self.write_quorum, &self.read_quorum].map(|it| it.as_deref().unwrap_or("quorum").into())
    }

    /// The statement that gives a loaded table the quorums of the run.
    pub fn before_run(&self, table: &str) -> Option<String> {
        let [write, read] = self.quorums();
        self.is_multi().then(|| format!("ALTER TABLE {table} SET (write_quorum = '{write}', read_quorum = '{read}')"))
    }
}

fn quorum(text: &str) -> Result<String, String> {
    let is_valid = matches!(text, "one" | "quorum" | "all") || matches!(text.as_bytes(), [b'1'..=b'9']);
    is_valid.then(|| text.into()).ok_or_else(|| "give one, quorum, all, or a number from 1 to 9".into())
}
