//! Rules that a simulator test leaves out, to show that its checker notices.
//!
//! Release builds have none of this behaviour: there [`Broken::is_selected`] is a constant, and the compiler removes the branches.

/// A deliberately broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// A leader installs a bulk load without logging its SSTables.
    UnshippedSstables,
    /// A bulk keeps a version from before its checks, and nothing asserts its order. Releases before 0.5 do that.
    EarlyBulkVersions,
    /// A load commits although a restart would replay older versions of its keys above it.
    ReplaysOverLoads,
    /// A write does not delete the long values that its row has no more.
    LeaksLongValues,
    /// A write refers to a long value in the tree although a pending commit replaces it.
    KeepsReplacedValues,
    /// An elected replica serves before it has written the SSTables that it was sent.
    ServesBeforeIngestion,
    /// A follower takes SSTables however many it has yet to write.
    UnboundedIngestion,
    /// A handover leaves out the rows that a running load has not installed yet.
    ForgottenLoads,
    /// A sample of the time map neither advances nor reads the clocks of the other nodes.
    UnsealedHistory,
    /// A snapshot that outlives its statement is not sealed.
    UnsealedSnapshots,
    /// The tablets of a node that has not answered a seal count as sealed.
    TrustsSilentNodes,
    /// Nodes keep old versions only for the newest sample of the time map.
    CollectsHistory,
    /// The readers of other nodes hold back only the system tables, not their databases.
    ForgetsDatabaseReaders,
    /// `VACUUM FULL` writes rows back without checking that they are unchanged.
    ErasesBlindly,
    /// Tablets that only hold history count for whether a node is safe to stop.
    NeedsUnusedTablets,
    /// A leader skips the read barrier of a transaction however long ago a quorum has heard from it.
    OutdatedConfirmation,
    /// A READ COMMITTED statement that has asked for no epoch reads at its node's clock.
    OldSnapshot,
    /// Writes that come with their prepare are accepted although the outcome has been asked for.
    LatePrepare,
    /// A resolver assumes that a lost tablet has not prepared, whatever its survivors have logged.
    IgnoresSurvivors,
    /// A lost tablet is rebuilt from the survivor with the shortest log.
    RebuildsFromOldestLog,
    /// A rebuilt tablet keeps its survivor's ownership row, although that has missed moves.
    KeepsStaleOwnership,
    /// Such a prepare names no other participants.
    PreparesAlone,
    /// A core decides a transaction that has participants elsewhere too.
    DecidesForOthers,
    /// A coordinator announces commits only to the tablets of its own core. Its confirmations must make up for that.
    LosesAnnouncements,
    /// A coordinator has commits forgotten without confirming them.
    ForgetsUnconfirmed,
    /// It does both.
    TrustsAnnouncements,
    /// A coordinator keeps its copies of rows whose statements were rolled back.
    KeepsUndoneRows,
    /// A coordinator defers a row without holding its table.
    DefersWithoutLock,
    /// A deferred row stays at the coordinator while later statements run.
    HidesDeferredRow,
    /// A leader keeps its own aborts in the list that it may forget. What calls expect must protect the transactions.
    ForgetsAborts,
    /// A leader ignores what calls expect.
    IgnoresExpected,
    /// Both of these.
    TrustsMemory,
    /// A leader grants an advisory lock while the lease of its previous holder may still run.
    IgnoredLeases,
    /// A tablet acknowledges commits before they are durable.
    AcknowledgesBeforeSync,
    /// A tablet accepts writes to a partition during its move to another tablet, and after it.
    WritesAnywhere,
    /// A move or conversion switches while READ COMMITTED sessions use its tables.
    SwitchesWithoutPause,
    /// Partitions stay in their tablets when the cluster gets more cores.
    SkipsSpreading,
    /// Replicas are balanced by their number alone.
    IgnoresUsage,
    /// A cancellation looks for its job before it has the catalog's lock.
    CancelsUnlocked,
    /// A hot partition is split although its load moves on through the keys.
    SplitsMovingLoad,
    /// A local index is made global however much it is written.
    IgnoresIndexWrites,
    /// A leader serves reads whatever schema they were planned with.
    TrustsReadSchemas,
    /// A leader refuses a read that was planned before its table got another index.
    ForgetsReadableVersions,
    /// A request is not sent again with its catalog when the receiver has another version.
    KeepsCatalogBack,
    /// A node that learns of a newer catalog keeps the plan of its statement, unless a table has changed.
    KeepsFirstPlan,
    /// A tablet neither checks nor takes explicit row locks.
    IgnoresRowLocks,
    /// A serializable transaction commits although the rows that it has read have changed.
    SkipsReadValidation,
    /// A leader hands over without its open transactions.
    BareHandover,
    /// `distdb recover` drops the log entries that a survivor does not know as committed.
    RecoversWithoutLogTail,
    /// `distdb recover` leaves sequences where the survivors have them.
    RecoversOldSequences,
    /// A successor takes over open transactions without their writes.
    ForgetsOpenTransactions,
    /// A leader takes itself for a majority.
    TrustsLeadership,
    /// A node takes itself for the only member of its cluster.
    IgnoresPeers,
    /// The oracle is always at its ceiling. Its polls of the clocks must make up for that.
    SparesEpochs,
    /// It also polls only its own node.
    PollsNoPeers,
    /// The system tablet's leader draws from an ordered sequence without a read barrier.
    DrawsUnconfirmed,
    /// The planner moves replicas as if no node had a zone.
    IgnoresZones,
    /// A query by keys combines rows that have changed after its snapshot.
    IgnoresNewerRows,
    /// A pipeline uses all rows that it has read ahead, and reads them without its own writes.
    IgnoresPipelineOrder,
    /// A batch of writes does not undo the statements after the first that has failed.
    KeepsBatchAfterConflict,
    /// Under READ COMMITTED, a read in a batch uses a snapshot from before the locks of earlier statements.
    ReadsBeforeLocks,
    /// The plan cache keeps its plans when the catalog changes.
    KeepsCachedPlans,
    /// A follower serves a read before it has applied the closed timestamp.
    IgnoresFollowerLag,
    /// A tablet gives the changes up to a timestamp that it has not closed.
    ReadsUnclosedChanges,
    /// An exported snapshot holds the cluster's horizon only until its exporter ends.
    ForgetsImporters,
    /// A multi-leader replica counts an operation for all earlier ones of its origin.
    DropsGaps,
    /// A multi-leader replica purges tombstones by age alone.
    PurgesEarly,
    /// A multi-leader replica now and then applies a mutation twice.
    AppliesTwice,
    /// A multi-leader replica merges a record that it has rebuilt from a delta without comparing its digest.
    TrustsDeltas,
    /// Multi-leader records are copied from one replica without a comparison with the others.
    CopiesWithoutVote,
    /// A multi-leader replica keeps the copies of a withdrawn move unless the job tells it to remove them.
    KeepsWithdrawnCopies,
    /// A multi-leader replica computes a batch without the records of the commit that is being synced.
    IgnoresSyncingRecords,
    /// A node removes a replica that was replaced while it was away, with the writes that only this replica has.
    DiscardsEvictedReplicas,
    /// A schema change does not record the storages that it retires, so late writes to them are not listed.
    ForgetsRetiredStorages,
    /// A table changes its replication without the writes since the last round of its copy.
    SkipsLastChanges,
    /// A multi-leader table changes its replication while hints are stored.
    SwitchesBeforeHints,
    /// An origin stamps a write without reading the clocks of its quorum.
    StampsAlone,
    /// A last-write-wins record does not name the writes that it has replaced, so overwrites look like conflicts.
    ForgetsReplacedWrites,
    /// A multi-leader replica merges late writes whatever constraints the table has got meanwhile.
    TrustsLateWrites,
    /// A schema change moves onto a newer catalog without comparing the footprints.
    IgnoresFootprints,
    /// Every schema change draws its ids from the first slot, whichever it has locked.
    SharesIdSlot,
    /// A scan does not wait for the prepared transactions that have keys in its range.
    ScansPastPrepared,
    /// A probe is answered at once although a commit in its range is pending.
    ProbesPastCommits,
    /// Each of a statement's probes may move to a later snapshot.
    ProbesMoveApart,
    /// An autocommit change reads the row in the tree although a commit of it is pending.
    IgnoresPendingVersion,
    /// A claim takes a row that has changed since its snapshot.
    ClaimsTakenRows,
    /// An autocommit change that writes nothing replies before the version that it has read is durable.
    RepliesBeforeDurable,
    /// A large change rechecks the versions that its snapshot shows, and writes over the newer ones.
    RechecksOldVersions,
    /// A batch of new rows ignores the locks and pending commits of its keys.
    InsertsPastOthers,
    /// A change stream takes the copies and sweeps of moves for changes.
    StreamsStrayVersions,
    /// A change stream reads no change journal.
    StreamsNetChanges,
}

impl Broken {
    /// Whether a test has chosen to break this rule. Integration tests link the library without `cfg(test)`, so debug assertions
    /// also mark a test build. A Cargo feature would compile the library once more.
    #[inline]
    pub fn is_selected(self, selected: Option<Broken>) -> bool {
        cfg!(any(test, debug_assertions)) && selected == Some(self)
    }
}
