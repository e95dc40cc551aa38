//! Copies of simulated cores while the bank's clients are at work on them, made nodes again and compared with what the clients
//! were told.

use crate::{
    bank,
    crash::{self, FOLDER, Plan},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use distdb::node::backup::{
    files::{Copier, Segment, Tree},
    hold::{self, Core},
};
use distdb::{
    base::generate::Random,
    env::{
        TaskClass,
        sim::{Disk, Faults, Simulation},
    },
    error::Result,
    node::Progress,
    shard::Shard,
};
use std::{cell::RefCell, collections::BTreeSet, path::Path, rc::Rc, time::Duration};

const COPY: &str = "/copy";

fn plan(seed: u64) -> Plan {
    Plan {
        seed,
        shards: 3,
        bank: bank::Options { mix: bank::Mix::Anything, accounts: 12, clients: 3, transactions: 40, abandon: false },
        stop_at: None,
        stop_again_at: None,
        faults: Faults::default(),
        afterwards: 0,
        acknowledge_before_sync: false,
    }
}

/// Copies a core's files as `distdb restore` would lay them out here.
async fn copy(shard: &Shard, number: usize, core: &Core) -> Result<()> {
    let (env, to) = (shard.env().clone(), Path::new(COPY).join(format!("shard-{number}")));
    let manifest = STANDARD.decode(&core.manifest).expect("base64");
    let tree = Tree::begin(&env, &manifest, &core.tree, &to.join("lsm")).await?;
    let segments: Vec<Segment> = core.pieces.iter().map(Segment::from).collect();
    let mut copier = Copier { env, watch: Box::new(|_| Ok(())), progress: Progress::default() };
    copier.log(&segments, &to.join("log"), core.log, true).await?;
    copier.tree(tree).await
}

/// Takes the copy at some time in the clients' work: of one moment, or of one for each core.
async fn back_up(shard: Shard, at_once: bool, pause: Duration) -> Result<()> {
    let homes: Vec<_> = shard.router().cores().collect();
    let groups = if at_once { vec![homes] } else { homes.into_iter().map(|home| vec![home]).collect() };
    let (mut cores, mut orders) = (Vec::new(), Vec::new());
    for group in groups {
        let (more, held) = hold::at_once(&shard, group.into_iter()).await?;
        cores.extend(more);
        orders.extend(held);
        if !at_once {
            shard.env().sleep(pause).await;
        }
    }
    // The others work on meanwhile, and would like to have their files back.
    for (number, core) in cores.iter().enumerate() {
        shard.env().sleep(pause).await;
        copy(&shard, number, core).await?;
    }
    Ok(())
}

/// What is wrong with the copy.
fn run(seed: u64, at_once: bool) -> Vec<String> {
    let (plan, simulation, mut random) = (plan(seed), Simulation::new(seed), Random::new(seed, 99));
    let (ledger, node) = (bank::Ledger::default(), simulation.node(Disk::new()));
    let shards = crash::boot(&simulation, &node, &plan, FOLDER).expect("a new node");
    crash::open_accounts(&simulation, &shards, &plan).expect("accounts");
    let acknowledged: Rc<RefCell<BTreeSet<u64>>> = Rc::default();
    let (before, told, shard) = (acknowledged.clone(), ledger.clone(), shards[0].clone());
    let (wait, pause) = (random.below(60), Duration::from_millis(1 + random.below(20)));
    let copying = shards[0].env().spawn(TaskClass::Background, async move {
        shard.env().sleep(Duration::from_millis(wait)).await;
        *before.borrow_mut() = told.borrow().acknowledged();
        back_up(shard, at_once, pause).await
    });
    assert!(crash::work(&simulation, &shards, &plan, &ledger, 1), "clients hang");
    let copied = simulation.block_on(&node.env(), 2_000_000, copying).expect("the copy ends");
    copied.expect("no panic").expect("a copy");
    drop(shards);
    let node = simulation.node(node.crash());
    let shards = crash::boot(&simulation, &node, &plan, COPY);
    let expected = ledger.borrow().of_copy(&acknowledged.borrow());
    shards.map_or_else(|why| vec![why], |shards| crash::check(&simulation, &shards, &plan, &Rc::new(expected.into())))
}

#[test]
fn a_copy_under_load_is_of_one_moment() {
    for seed in 0..40 {
        assert_eq!(run(seed, true), [""; 0], "seed {seed}");
    }
}

/// The control: cores that are copied one after the other do not fit together, and that is seen.
#[test]
fn copies_of_several_moments_are_noticed() {
    assert!((0..40).any(|seed| !run(seed, false).is_empty()));
}
