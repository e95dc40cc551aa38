//! What happens in one life, and how it follows from a seed.

use super::{
    pick,
    rows::{CONVERTED, KEYLESS, MULTI, RAFT},
};
use crate::cluster::{Fault, Plan, Restart, commit_tests::small};
use distdb::base::generate::Random;
use std::time::Duration;

/// Offsets of a clock in seconds: within the minute that a cluster tolerates, and far beyond it.
const NEAR: [i64; 4] = [0, 5, 20, -20];
pub const FAR: i64 = 8 * 3600;

/// The script sets the clocks itself, since the check of past reads must know them.
const FAULTS: &[Fault] = &[
    Fault::PowerLost,
    Fault::PowerLostEverywhere,
    Fault::ProcessKilled,
    Fault::ProcessPaused,
    Fault::CutOff,
    Fault::CutOneWay,
    Fault::ReplicaMoves,
    Fault::PlannedRestart,
];

/// Each of these keeps acknowledged writes through a failover.
const MODES: [&str; 4] = [
    "replication = 'raft', rf = 3",
    "replication = 'leader', rf = 3, sync_followers = 1",
    "replication = 'multi', rf = 3",
    "replication = 'multi', rf = 4",
];

#[derive(Clone, Debug)]
pub struct Script {
    /// Without restarts the life begins as a cluster, and has only the last stage.
    pub plan: Plan,
    pub single: Stage,
    /// While the other nodes join.
    pub growing: Stage,
    pub cluster: Stage,
}

/// The two lists run side by side.
#[derive(Clone, Debug, Default)]
pub struct Stage {
    pub operations: Vec<Operation>,
    pub hazards: Vec<Hazard>,
}

#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Alter {
        table: &'static str,
        options: &'static str,
    },
    /// Changes the factor of a table on which transactions of this length overlap without a break.
    AlterBusy {
        millis: u64,
    },
    /// Leaves tablets that only hold history.
    CreateAndDrop {
        options: &'static str,
    },
}

/// One member's clock is off by so many seconds while something happens, and is then corrected.
#[derive(Clone, Copy, Debug)]
pub struct Hazard {
    pub offset: i64,
    pub event: Event,
}

#[derive(Clone, Copy, Debug)]
pub enum Event {
    TimePasses,
    Faults,
    /// The member is cut off, and writes to a multi-leader table that is dropped afterwards.
    IsolatedWrite,
}

impl Script {
    /// The script of a seed's first life, or of a later one.
    pub fn draw(seed: u64, generation: u64) -> Script {
        let random = &mut Random::new(seed, 200 + generation);
        let restarts = if random.one_in(4) { Vec::new() } else { Restart::draw(random, 1) };
        let (nodes, sync_latency) = (pick(random, &[3, 4]), Duration::from_millis(random.below(2)));
        let plan = Plan { seed, nodes, restarts, sync_latency, kinds: FAULTS, faults: 2, haste: 2, ..small(1) };
        let alone = Hazard { offset: pick(random, &[20, -20, FAR, FAR, -FAR]), event: Event::TimePasses };
        // A node without peers cannot tell that its clock is far off, and the others would hold its writes back.
        let joining = Hazard { offset: pick(random, &NEAR), event: pick(random, &[Event::TimePasses, Event::Faults]) };
        let hazards = vec![Hazard::draw(random), Hazard::draw(random)];
        let mut stage =
            |count: u32, hazards| Stage { operations: (0..count).map(|_| Operation::draw(random)).collect(), hazards };
        Script { plan, single: stage(2, vec![alone]), growing: stage(1, vec![joining]), cluster: stage(4, hazards) }
    }

    /// So many nodes, to which nothing happens.
    pub fn quiet(seed: u64, nodes: u32) -> Script {
        let restarts = if nodes == 1 { Restart::draw(&mut Random::new(seed, 11), 1) } else { Vec::new() };
        let plan = Plan { seed, nodes, restarts, sync_latency: Duration::ZERO, ..small(1) };
        Script { plan, single: Stage::default(), growing: Stage::default(), cluster: Stage::default() }
    }
}

impl Operation {
    fn draw(random: &mut Random) -> Operation {
        let factor = pick(random, &["rf = 1", "rf = 2", "rf = 4"]);
        match random.below(12) {
            0..5 => Operation::Alter { table: CONVERTED, options: pick(random, &MODES) },
            5..8 => Operation::Alter { table: pick(random, &[RAFT, KEYLESS]), options: factor },
            8 | 9 => Operation::Alter { table: MULTI, options: pick(random, &["rf = 3", "rf = 4"]) },
            10 => Operation::CreateAndDrop { options: factor },
            _ => Operation::AlterBusy { millis: pick(random, &[400, 2000, 7000]) },
        }
    }
}

impl Hazard {
    fn draw(random: &mut Random) -> Hazard {
        match random.below(5) {
            0 | 1 => Hazard { offset: pick(random, &NEAR), event: Event::Faults },
            2 | 3 => Hazard { offset: pick(random, &[5, 20, -20, FAR, -FAR]), event: Event::TimePasses },
            _ => Hazard { offset: pick(random, &[20, FAR, -FAR]), event: Event::IsolatedWrite },
        }
    }
}
