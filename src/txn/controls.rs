//! Rules that a simulator test leaves out, to show that its checker notices.

/// A deliberately broken rule of bulk loads or commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// A leader installs a bulk load without logging its SSTables.
    UnshippedSstables,
    /// An elected replica serves before it has written the SSTables that it was sent.
    ServesBeforeIngestion,
    /// A follower takes SSTables however many it has yet to write.
    UnboundedIngestion,
    /// A handover leaves out the rows that a running load has not installed yet.
    ForgottenLoads,
    /// A leader skips the read barrier of a transaction however long ago a quorum has heard from it.
    OutdatedConfirmation,
    /// A READ COMMITTED statement that has asked for no epoch reads at its node's clock.
    OldSnapshot,
    /// Writes that come with their prepare are accepted although the outcome has been asked for.
    LatePrepare,
    /// Such a prepare names no other participants.
    PreparesAlone,
    /// A core decides a transaction that has participants elsewhere too.
    DecidesForOthers,
    /// A leader keeps its own aborts in the list that it may forget. What calls expect must protect the transactions.
    ForgetsAborts,
    /// A leader ignores what calls expect, as if an older build had sent them.
    IgnoresExpected,
    /// Both of these.
    TrustsMemory,
    /// A leader grants an advisory lock while the lease of its previous holder may still run.
    IgnoredLeases,
}
