//! The legacy encoding of batched reads.

use crate::rpc::codec::form::record;
use crate::{
    rpc::calls::SequenceRun,
    tablet::{
        raft::FollowerTerm,
        reads::{BatchView, TabletKeys, TabletValues},
    },
    txn::latest::KeyVersion,
};

record!(BatchView { snapshot, is_latest, catalog });
record!(SequenceRun { first, count, increment });
record!(FollowerTerm { node, incarnation, term });
record!(TabletKeys { tablet, follower, keys });
record!(TabletValues { term, at, values });
record!(KeyVersion { value, changed });
