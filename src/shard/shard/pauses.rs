//! Passes [`calls::PauseSessions`] on to the cores of a node, so that a job needs one remote call for each node.

use super::Shard;
use crate::{
    base::join::join_all,
    cluster::proto::Proto,
    error::Result,
    rpc::{
        activity::{PauseReport, PauseRequest},
        calls,
    },
};
use std::rc::Rc;

/// Answers for the sessions of one core.
pub(super) type PauseHandler = Rc<dyn Fn(PauseRequest) -> PauseReport>;

/// A core without a handler has no sessions yet.
pub(super) async fn answer(shard: &Shard, handler: Option<PauseHandler>, request: PauseRequest) -> Result<PauseReport> {
    let mut all = handler.map(|handler| handler(request.clone())).unwrap_or_default();
    let call = || calls::PauseSessions { request: Proto(PauseRequest { is_relayed: true, ..request.clone() }) };
    let others = shard.router().cores().filter(|core| *core != shard.id() && !request.is_relayed);
    for reply in join_all(others.map(|core| Box::pin(shard.router().call_core(core, call()))).collect()).await {
        all.add(reply?.0);
    }
    Ok(all)
}
