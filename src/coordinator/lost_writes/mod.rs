//! Rescues acknowledged writes that replication cannot deliver, or lists them in `system.divergent_ops`.
//!
//! These jobs write that table with SQL, so they are clients of `session`. Those of `jobs` need no session, and statements call them.

mod conflicts;
mod divergent;
mod salvage;

pub(super) use divergent::save_records;

use super::state::shared::Core;
use crate::env::TaskClass;
use std::rc::Rc;

/// Starts the jobs of a core; they run until it stops.
pub(super) fn start(core: &Rc<Core>) {
    let env = core.shard.env();
    env.spawn(TaskClass::Background, divergent::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, conflicts::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, salvage::run(Rc::downgrade(core))).detach();
}
