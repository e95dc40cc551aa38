//! Names for the things the system counts, as types, so that a shard number cannot stand where a table number is meant.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// A node of the cluster.
    NodeId(u32)
);
id!(
    /// One core's shard within a node, counted from 0.
    ShardId(u16)
);
id!(
    /// One log of records, the tree it fills and the transactions over it: what is replicated, moved, and takes part in a
    /// commit. It holds one or more partitions. Those of a node that replicates nothing are its cores' *home* tablets.
    TabletId(u32)
);
id!(
    /// A partition of a keyspace, counted from 0. It stands in every stored key ("bucket").
    PartitionId(u16)
);
id!(
    /// A keyspace: a partition map shared by tables of equal options.
    KeyspaceId(u32)
);
id!(
    /// A database. Also its `oid` in the PostgreSQL catalog.
    DatabaseId(u32)
);
id!(
    /// A role. Also its `oid`.
    RoleId(u32)
);
id!(
    /// A schema (namespace). Also its `oid`.
    SchemaId(u32)
);
id!(
    /// A table as users know it; constant for the life of the table. Also its `oid`.
    TableId(u32)
);
id!(
    /// Where a table's rows lie in the key space. TRUNCATE and rewrites give a table a new one; never used twice.
    StorageId(u32)
);
id!(
    /// An index within a storage: 0 is the primary key, which holds the rows themselves.
    IndexId(u16)
);
id!(
    /// A column within a table: its position in stored rows. Constant; a dropped column's place is not reused.
    ColumnId(u16)
);
id!(
    /// A transaction, unique on this node for ever: the timestamp it drew from the sequencer when it began.
    TransactionId(u64)
);

impl RoleId {
    /// Stands for every role in a grant.
    pub const PUBLIC: RoleId = RoleId(0);
    /// The superuser that cannot be dropped. It owns what has no other owner.
    pub const ADMINISTRATOR: RoleId = RoleId(10);
    /// `pg_read_all_data`: its members may read every table.
    pub const READ_ALL_DATA: RoleId = RoleId(6181);
    /// `pg_write_all_data`: its members may insert, update and delete in every table.
    pub const WRITE_ALL_DATA: RoleId = RoleId(6182);
    /// `pg_signal_backend`: its members may stop the sessions of all but superusers.
    pub const SIGNAL_BACKEND: RoleId = RoleId(4200);
    /// `pg_monitor`: a member of the next three.
    pub const MONITOR: RoleId = RoleId(3373);
    /// `pg_read_all_settings`. No setting is hidden from other roles.
    pub const READ_ALL_SETTINGS: RoleId = RoleId(3374);
    /// `pg_read_all_stats`: its members see the sessions and statements of all roles.
    pub const READ_ALL_STATS: RoleId = RoleId(3375);
    /// `pg_stat_scan_tables`. No function needs it.
    pub const STAT_SCAN_TABLES: RoleId = RoleId(3377);
    /// `pg_maintain`: its members have MAINTAIN on every table.
    pub const MAINTAIN: RoleId = RoleId(6337);
    /// The predefined roles that take members.
    pub const GRANTABLE: [RoleId; 8] = [
        RoleId::SIGNAL_BACKEND,
        RoleId::READ_ALL_DATA,
        RoleId::WRITE_ALL_DATA,
        RoleId::MONITOR,
        RoleId::READ_ALL_SETTINGS,
        RoleId::READ_ALL_STATS,
        RoleId::STAT_SCAN_TABLES,
        RoleId::MAINTAIN,
    ];
    /// `pg_database_owner`.
    pub const DATABASE_OWNER: RoleId = RoleId(6171);
    /// No role has this id, so it has no privileges, not even those of PUBLIC.
    pub const NOBODY: RoleId = RoleId(u32::MAX);
}

/// A cluster, whatever it is called: no other one has the same number. 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl ClusterId {
    /// Whether both are known, and are two.
    pub fn differs(self, other: ClusterId) -> bool {
        self.0 != 0 && other.0 != 0 && self != other
    }
}

/// The address of a follower has the top bit set, then its core, then so many bits of its tablet's id.
const FOLLOWER_MARK: u32 = 1 << 31;
const FOLLOWED_BITS: u32 = 21;
const _: () = assert!(super::limits::SHARDS_MAX << FOLLOWED_BITS <= FOLLOWER_MARK as usize);

impl TabletId {
    /// The first that is not some core's home tablet.
    pub const FIRST_REPLICATED: TabletId = TabletId(1 << 16);

    /// The tablets of a new cluster: the system tablet, and then so many others.
    #[doc(hidden)]
    pub fn of_new_cluster(others: u32) -> impl Iterator<Item = TabletId> {
        (0..=others).map(|number| TabletId(TabletId::FIRST_REPLICATED.0 + number))
    }

    /// The tablet of a core that nobody else has.
    pub const fn home(shard: ShardId) -> TabletId {
        TabletId(shard.0 as u32)
    }

    /// The address of the tablet's follower on a core of this node, which serves reads. It never leaves the node.
    pub fn follower_on(self, core: ShardId) -> Option<TabletId> {
        (self.0 >> FOLLOWED_BITS == 0).then(|| TabletId(FOLLOWER_MARK | (u32::from(core.0) << FOLLOWED_BITS) | self.0))
    }

    /// The tablet and the core in the address of a follower; `None` for a tablet's own id.
    #[inline]
    pub fn as_follower(self) -> Option<(TabletId, ShardId)> {
        let rest = self.0.checked_sub(FOLLOWER_MARK)?;
        Some((TabletId(rest % (1 << FOLLOWED_BITS)), ShardId((rest >> FOLLOWED_BITS) as u16)))
    }
}

/// The oids of temporary objects. Each session numbers its own, so they mean nothing outside of it.
pub const TEMPORARY_OIDS: std::ops::Range<u32> = (7 << 26)..(8 << 26);

impl TableId {
    /// Whether it is a table of one session, which the shared catalog does not have.
    #[inline]
    #[doc(hidden)]
    pub fn is_temporary(self) -> bool {
        TEMPORARY_OIDS.contains(&self.0)
    }
}

impl StorageId {
    /// The change journals of transactions. A key lasts only until the horizon has passed its commit.
    #[doc(hidden)]
    pub const JOURNAL: StorageId = StorageId(4);

    /// The first storage of temporary tables.
    #[doc(hidden)]
    pub const FIRST_TEMPORARY: StorageId = StorageId(1 << 31);

    /// Whether it holds the rows of a temporary table.
    #[inline]
    #[doc(hidden)]
    pub fn is_temporary(self) -> bool {
        self >= StorageId::FIRST_TEMPORARY
    }
}

impl IndexId {
    /// The primary key: the rows themselves.
    pub const PRIMARY: IndexId = IndexId(0);
}

/// A core of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Seat {
    pub node: NodeId,
    pub core: ShardId,
}
