//! Row 5: delivers typed calls to tablets and cores, on this node or another.
//!
//! [`Router::call`] finds the core that serves a tablet. On the own core that is a direct call, to another core it goes through
//! bounded queues (`mailbox.rs`), and to another node it is encoded ([`codec`]) and sent over the [`Network`]. [`calls`] lists every
//! call with its reply type. The router executes tablet calls itself and hands the other families to a [`Dispatcher`].
//!
//! Invariants:
//! - Calls from one core to another take effect in the order in which they were sent: what a call changes before its first wait
//!   is changed when it leaves the queue.
//! - A call is repeated only if it is idempotent or certainly had no effect.
//!
//! Start with [`Router::call`], then `search.rs` for the leader search.

pub mod activity;
pub mod batch;
pub mod calls;
pub mod codec;
pub(crate) mod decisions;
pub mod direct;
mod handling;
mod lock_wait;
pub(crate) mod mailbox;
mod multi;
mod multi_get;
mod network;
pub mod own_rows;
pub mod past_catalog;
pub(crate) mod peer;
mod plan;
pub mod probe;
pub mod reads;
mod registry;
mod request;
mod route;
mod router;
pub mod row_change;
mod search;
pub(crate) mod slots;
mod status;
mod stream;
mod topology;
pub(crate) mod traffic;

pub use calls::{Heartbeat, Stop};
pub use handling::Handling;
pub use mailbox::{Mailbox, connect};
pub use multi::AntiEntropy;
pub use network::{Network, NodeOptions};
pub use plan::{FragmentRequest, Modify, ModifyKind, Reread, Summary};
pub use registry::{Registration, Registry};
pub use request::{Request, Response, Routed, ToTablet};
pub use route::Origin;
pub use router::{Dispatcher, Router};
pub(crate) use search::Location;
pub use search::{Interrupt, is_elsewhere};
pub use status::{ScratchStatistics, Status};
pub(crate) use stream::{Distant, Next};
