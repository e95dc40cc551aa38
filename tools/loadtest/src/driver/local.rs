//! Clients that are tasks on the cores of an embedded node. Each calls its own shard, for rows of that shard.

use super::{Clients, Request, Shared};
use crate::{
    operation::Failure,
    target::{
        embedded::local::{Core, Session},
        timed_out,
    },
};
use distdb::env::TaskClass;
use std::{rc::Rc, sync::Arc, time::Instant};

/// Deals the clients out to the cores.
pub(super) fn start(shared: &Arc<Shared>, cores: Vec<Core>) -> Vec<Clients> {
    let (count, clients) = (cores.len(), shared.options.clients);
    let start_core = |(index, core): (usize, Core)| {
        let tasks = Vec::from_iter((0..clients * shared.plan.pipeline).filter(|task| task % clients % count == index));
        let shared = shared.clone();
        tokio::task::spawn_blocking(move || core.run(move |session| run_tasks(shared, Rc::new(session), tasks)))
    };
    cores.into_iter().take(clients).enumerate().map(start_core).collect()
}

async fn run_tasks(shared: Arc<Shared>, session: Rc<Session>, tasks: Vec<usize>) -> Result<(), Failure> {
    let spawn = |task| session.env().spawn(TaskClass::Query, client(shared.clone(), session.clone(), task));
    let running: Vec<_> = tasks.into_iter().map(spawn).collect();
    for task in running {
        task.await.ok_or_else(|| Failure::new("panic", "a client has panicked"))?;
    }
    Ok(())
}

async fn client(shared: Arc<Shared>, session: Rc<Session>, task: usize) {
    let (env, mut rng, limit) = (session.env(), shared.random_source(task), shared.options.timeout);
    let number = task % shared.options.clients;
    while let Some(intended) = shared.pace(|time| env.sleep(time)).await {
        let Some(operation) = shared.plan.next_of(&*session, &mut rng, number) else { return };
        shared.statistics.outages_with(0).iter().for_each(|it| it.due(task, intended));
        shared.statistics.record_sent();
        let (start, mut tried) = (Instant::now(), 1);
        let result = loop {
            match env.timeout(limit, session.execute(&operation)).await.unwrap_or_else(|| Err(timed_out(limit))) {
                Err(failure) if shared.grant_retry(&failure, tried) => tried += 1,
                result => break result,
            }
        };
        shared.record(Request { task, node: 0, intended, start }, &operation, &result);
        // A read from memory never waits, and would keep the core from all other work.
        env.yield_if_needed().await;
    }
}
