//! What the leader of a tablet does next, so that its replicas come to be where they shall be.
//!
//! ```text
//! a wanted replica is no member        → it becomes a learner, which gets everything and decides nothing
//! all wanted ones have everything      → they decide, the others go: one change, of all at once
//! the group is as wanted               → the picture is told, and those that went are removed with their data
//! another one should lead              → it is asked to
//! ```

use super::{Place, Tablet};
use crate::base::ids::NodeId;

/// How a group stands, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Who decides, and who only listens, as committed.
    pub voters: Vec<(NodeId, u32)>,
    pub learners: Vec<(NodeId, u32)>,
    /// Of both, the others that answer and have nearly everything.
    pub complete: Vec<(NodeId, u32)>,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is nothing to do, or something to wait for.
    Wait,
    Learn(Place),
    Switch {
        come: Vec<(NodeId, u32)>,
        go: Vec<(NodeId, u32)>,
    },
    Settle,
    HandOver(Place),
}

/// The next step of a leader whose replica is `own`.
pub fn next_step(tablet: &Tablet, standing: &Standing, own: (NodeId, u32)) -> Step {
    let Standing { voters, learners, complete } = standing;
    let wanted = || tablet.wanted.iter().map(Place::id);
    let missing = tablet.wanted.iter().find(|place| !voters.contains(&place.id()) && !learners.contains(&place.id()));
    if let Some(place) = missing {
        return Step::Learn(*place);
    }
    let come: Vec<_> = wanted().filter(|id| learners.contains(id)).collect();
    let go: Vec<_> = voters.iter().chain(learners).copied().filter(|id| wanted().all(|wanted| wanted != *id)).collect();
    if !come.is_empty() || !go.is_empty() {
        return match come.iter().all(|id| complete.contains(id)) {
            true => Step::Switch { come, go },
            false => Step::Wait,
        };
    }
    if tablet.is_moving() {
        return Step::Settle;
    }
    match tablet.wanted.first() {
        Some(first) if first.id() != own && complete.contains(&first.id()) => Step::HandOver(*first),
        _ => Step::Wait,
    }
}
