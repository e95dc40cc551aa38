//! The legacy encoding of batched reads.

use crate::rpc::codec::form::record;
use crate::{
    rpc::calls::SequenceRun,
    storage::lsm::{CommittedVersion, VersionCursor, VersionPage, VersionQuery, VersionSource},
    tablet::{
        raft::FollowerTerm,
        reads::{BatchView, TabletKeys, TabletValues},
        versions::WrittenStorages,
    },
    txn::latest::KeyVersion,
};

record!(BatchView { snapshot, is_latest, catalog });
record!(SequenceRun { first, count, increment });
record!(FollowerTerm { node, incarnation, term });
record!(TabletKeys { tablet, follower, keys });
record!(TabletValues { term, at, values });
record!(KeyVersion { value, changed });
record!(VersionQuery { since, until, sources });
record!(VersionSource { prefix, with_previous });
record!(VersionCursor { key, at });
record!(VersionPage { versions, next, steps });
record!(CommittedVersion { key, at, value, previous });
record!(WrittenStorages { tablet, storages });
