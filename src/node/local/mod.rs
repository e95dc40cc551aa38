//! Shard-local calls: reads and writes of any table on the core that owns the rows.
//!
//! [`Node::owner_of_row`] names the core of a row, and [`Node::run_on`] runs a closure there. The closure opens a [`LocalTable`].
//! Its calls apply all constraints, defaults, indexes and triggers. A call that may need rows of another core fails with 55000, gives
//! the reason, and changes nothing.
//!
//! ```
//! use distdb::local::{LocalScan, LocalTable};
//!
//! # let folder = std::env::temp_dir().join(format!("distdb-local-{}", std::process::id()));
//! let node = distdb::Node::start(distdb::Config::embedded(&folder))?;
//! node.client()?.execute_script(
//!     "CREATE TABLE accounts (owner text, name text, balance bigint CHECK (balance >= 0),
//!      PRIMARY KEY (owner, name)) PARTITION BY HASH (owner)",
//! )?;
//! let owner = node.owner_of_row("accounts", &["Ann".into()])?.expect("a single node owns all rows");
//! let rows = node.run_on(owner, |core| async move {
//!     let accounts = LocalTable::open(&core, "accounts").await?;
//!     let (cash, savings) = (["Ann".into(), "cash".into()], ["Ann".into(), "savings".into()]);
//!     accounts.put(&cash, &[("balance", 100.into())]).await?;
//!
//!     let mut transaction = accounts.begin(&["Ann".into()]).await?;
//!     if let Some(row) = transaction.get_for_update(&accounts, &cash).await? {
//!         transaction.insert(&accounts, &savings, &[("balance", row.get("balance")?)]).await?;
//!         transaction.update(&accounts, &cash, &[("balance", 0.into())]).await?;
//!     }
//!     transaction.commit().await?;
//!     accounts.scan(LocalScan::new(&["Ann".into()], 10)).await
//! })??;
//! assert_eq!(rows[1].get::<i64>("balance")?, 100);
//! # node.stop()?;
//! # std::fs::remove_dir_all(&folder).ok();
//! # Ok::<(), distdb::Error>(())
//! ```
//!
//! "Shard-local calls" in the manual's `docs/library.md` has the rules and the errors.
//!
//! [`Node::owner_of_row`]: super::Node::owner_of_row
//! [`Node::run_on`]: super::Node::run_on

// Gets, and whole rows of tables without rules, go straight to the tablet (`direct.rs`). All other calls are prepared statements
// (`statement.rs`, `session.rs`). `reach.rs` decides only what is refused: no result depends on it for its correctness.
mod direct;
mod reach;
mod routines;
mod row;
mod scan;
mod session;
mod shape;
mod statement;
mod table;
mod transaction;
mod values;

#[doc(inline)]
pub use crate::base::ids::ShardId;
pub use row::LocalRow;
pub use scan::LocalScan;
pub use table::LocalTable;
pub use transaction::LocalTransaction;

use crate::{base::sqlstate::SqlState, error::Error};

/// The error for a call that does not stay on this core.
#[cold]
fn refusal(reason: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, reason)
        .with_hint("Use SQL or the calls of Node, which reach every core.")
}
