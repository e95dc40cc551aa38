//! `distdb recover`: makes a new cluster of the data directories that have survived the loss of a majority.
//!
//! 1. The newest replica of each tablet is replayed in memory (`replicas.rs`), and in-doubt transactions are resolved
//!    (`transactions.rs`). The operator confirms the plan (`plan.rs`).
//! 2. The rows are merged into a new single node, in a workspace within the first directory (`rows.rs`, `claims.rs`, `hints.rs`).
//! 3. That node is verified, and grows into a cluster in which the other survivors are members without replicas (`build.rs`).
//! 4. Each directory exchanges its files for those of its workspace (`switch.rs`).
//!
//! Rows are rewritten because the survivors' tablets may be from different moments, so their ownership rows, fences and
//! partition map need not agree.
//!
//! Invariants: no original file is ever changed or deleted, and none moves before all workspaces are durable. A run that is
//! interrupted before that starts over; a later one is resumed.

mod build;
mod claims;
mod hints;
mod plan;
mod replicas;
mod report;
mod rows;
mod survivor;
mod switch;
mod transactions;

pub use report::Report;
pub use switch::refuse_unfinished;

use super::{Progress, inspect::Folders};
use crate::{
    base::sqlstate::SqlState,
    env::{self, Env, lock},
    error::{Error, Result},
    txn::Broken,
};
use std::collections::BTreeSet;

/// The person or program that runs a recovery.
pub trait Operator {
    /// Shows the lines of the plan. An error ends the recovery with nothing changed.
    fn confirm(&self, plan: &[String]) -> Result<()>;
    /// Shows how far a phase is.
    fn progress(&self, phase: &'static str, progress: Progress);
}

/// Locks the directories, and recovers them.
pub fn recover(directories: Vec<Folders>, operator: impl Operator + Send + 'static) -> Result<Report> {
    let (mut seen, mut locks) = (BTreeSet::new(), Vec::new());
    for Folders { data, logs } in &directories {
        let unreadable = |error| Error::io(format!("cannot read the directory {}", data.display()), error);
        for directory in [data, logs] {
            if !seen.insert(env::folder::resolved(directory).map_err(unreadable)?) {
                return Err(refused(format!("{} is given twice", directory.display()), "Name each survivor once."));
            }
        }
        // Locking would leave a file in a directory that is no node's.
        let names = env::folder::names(data).map_err(unreadable)?.unwrap_or_default();
        if !names.iter().any(|name| name == super::folder::FILE_NAME || name == switch::MARKER) {
            let hint = "Give only the data directories that have survived. Each has a file NODE.";
            return Err(refused(format!("there is no node data in {}", data.display()), hint));
        }
        locks.push(lock::acquire(data).map_err(|error| match error.state() {
            SqlState::LOCK_FILE_EXISTS => error.with_hint("Stop all nodes of the cluster before a recovery."),
            _ => error,
        })?);
    }
    // Checking an index may need the time zone rules that the nodes use.
    crate::config::time_zones::load();
    let recovered = env::glommio::block_on(move |env| async move {
        Box::pin(Recovery { env: &env, operator: &operator, broken: None }.run(&directories)).await
    });
    drop(locks);
    recovered
}

/// One run of the command.
pub struct Recovery<'a> {
    pub env: &'a Env,
    pub operator: &'a dyn Operator,
    /// The rule that a test breaks.
    pub broken: Option<Broken>,
}

impl Recovery<'_> {
    /// Recovers directories that no node uses, or finishes an earlier run. The first directory gets all rows.
    pub async fn run(&self, directories: &[Folders]) -> Result<Report> {
        let env = self.env;
        if let Some(report) = Box::pin(switch::resume(env, directories)).await? {
            return Ok(report);
        }
        let survivors = survivor::read_all(env, directories).await?;
        let plan = Box::pin(plan::make(self, survivors)).await?;
        switch::remove_workspaces(env, directories).await?;
        plan.check_space(env).await?;
        self.operator.confirm(&plan.lines())?;
        match Box::pin(build::run(self, plan)).await {
            Ok(report) => Box::pin(switch::run(env, directories, &report)).await.map(|()| report),
            Err(error) => {
                // The next run removes what stays.
                let _ = switch::remove_workspaces(env, directories).await;
                Err(error.with_detail("The recovery has stopped, and the original files are unchanged."))
            }
        }
    }
}

fn refused(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint)
}
