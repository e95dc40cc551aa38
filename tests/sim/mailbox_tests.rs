//! Calls between cores, and the queues under them, on each runtime.

use super::cores::open_cores;
use distdb::{
    base::{
        ids::ShardId,
        limits::{CALLS_PER_PEER_MAX, MAILBOX_REQUESTS_MAX},
    },
    env::{
        Env, IoBackend, TaskClass, backend,
        glommio::{block_on, start_shard},
        queue,
        sim::{Disk, Simulation},
    },
    error::{Effect, Result},
    rpc::calls::CancelWithKey,
    shard::Shard,
};
use futures_lite::future::poll_once;
use std::{
    cell::{Cell, RefCell},
    path::PathBuf,
    rc::Rc,
    sync::mpsc,
    time::Duration,
};

/// The handler panics at this number.
const POISON: u32 = u32::MAX;

/// A lost wake hangs a test, so it runs on a thread that is not waited for without end.
fn on_both_back_ends(test: impl Fn() + Copy + Send + 'static) {
    for choice in [IoBackend::Auto, IoBackend::Portable] {
        let (done, ended) = mpsc::channel();
        std::thread::spawn(move || {
            let _selection = backend::select(choice).ok().unwrap();
            test();
            done.send(()).unwrap();
        });
        assert_eq!(ended.recv_timeout(Duration::from_secs(300)), Ok(()), "{choice:?}");
    }
}

fn on_each_runtime<F: Future<Output = ()> + 'static>(test: fn(Env, PathBuf) -> F) {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::default());
    assert_eq!(simulation.block_on(&node.env(), 5_000_000, test(node.env(), "/data".into())), Some(()));
    on_both_back_ends(move || {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        block_on(move |env| test(env, path));
    });
}

/// Makes a core list the numbers that it is called with, and reply whether they are multiples of three.
fn listen(core: &Shard) -> Rc<RefCell<Vec<u32>>> {
    let heard = Rc::new(RefCell::new(Vec::new()));
    let list = heard.clone();
    core.on_cancel(Rc::new(move |number: u32, _: Option<&[u8]>, _: bool| {
        assert_ne!(number, POISON, "this panic is part of the test");
        list.borrow_mut().push(number);
        number.is_multiple_of(3)
    }));
    heard
}

async fn call(from: &Shard, number: u32) -> Result<bool> {
    from.router().call_core(ShardId(0), CancelWithKey { session: number, key: Vec::new() }).await
}

async fn close(cores: &[Shard]) {
    for core in cores {
        core.close().await.unwrap();
    }
}

#[test]
fn calls_beyond_the_bounds_wait_and_each_gets_its_own_reply_in_order() {
    const SENDERS: u32 = (MAILBOX_REQUESTS_MAX / CALLS_PER_PEER_MAX) as u32 + 1;
    const EACH: u32 = CALLS_PER_PEER_MAX as u32 + 10;
    on_each_runtime(|env, path| async move {
        let cores = open_cores(&env, path, SENDERS as u16 + 1).await;
        let heard = listen(&cores[0]);
        let mut calls = Vec::new();
        for number in 0..SENDERS * EACH {
            let mut calling = Box::pin(call(&cores[1 + (number / EACH) as usize], number));
            assert!(poll_once(&mut calling).await.is_none());
            calls.push((number, calling));
        }
        // The core serves all that were queued, although no caller takes its reply.
        while heard.borrow().len() < MAILBOX_REQUESTS_MAX {
            env.sleep(Duration::from_millis(5)).await;
        }
        let queued = (0..(SENDERS - 1) * EACH).filter(|number| number % EACH < CALLS_PER_PEER_MAX as u32);
        assert!(heard.borrow().iter().copied().eq(queued));
        for (number, calling) in calls {
            assert_eq!(calling.await.unwrap(), number.is_multiple_of(3));
        }
        let mut heard = heard.take();
        heard.sort_by_key(|number| number / EACH);
        assert!(heard.into_iter().eq(0..SENDERS * EACH));
        close(&cores).await;
    });
}

#[test]
fn abandoned_calls_free_their_slots_and_failures_reach_the_caller() {
    on_each_runtime(|env, path| async move {
        let cores = open_cores(&env, path, 2).await;
        let heard = listen(&cores[0]);
        // The last one finds no slot, and is never sent.
        for _ in 0..=CALLS_PER_PEER_MAX {
            assert!(poll_once(call(&cores[1], 3)).await.is_none());
        }
        assert!(!call(&cores[1], 1).await.unwrap());
        assert_eq!(heard.borrow().len(), CALLS_PER_PEER_MAX + 1);
        let failed = call(&cores[1], POISON).await.unwrap_err();
        assert_eq!((failed.state().as_str(), failed.effect()), ("XX000", Effect::Unknown));
        assert!(call(&cores[1], 3).await.unwrap());
        close(&cores[..1]).await;
        for _ in 0..=CALLS_PER_PEER_MAX {
            assert_eq!(call(&cores[1], 3).await.unwrap_err().state().as_str(), "57P01");
        }
        close(&cores[1..]).await;
    });
}

#[test]
fn a_queue_that_is_never_empty_lets_other_tasks_run() {
    on_each_runtime(|env, _| async move {
        let (sender, mut receiver) = queue::bounded(1);
        for class in [TaskClass::Query, TaskClass::Log, TaskClass::Background] {
            let has_run = Rc::new(Cell::new(false));
            let flag = has_run.clone();
            env.spawn(class, async move { flag.set(true) }).detach();
            let mut got = Vec::new();
            while !has_run.get() {
                sender.try_send(()).unwrap();
                assert!(receiver.yield_and_recv(&mut got).await);
                assert!(got.len() < 1_000_000, "{class:?} starves");
            }
        }
        sender.try_send(()).unwrap();
        drop(sender);
        assert!(receiver.yield_and_recv(&mut Vec::new()).await);
        assert!(!receiver.yield_and_recv(&mut Vec::new()).await);
    });
}

/// These cores have no timer that would hide a lost wake, and sleep whenever the queue is full or empty.
#[test]
fn neither_senders_nor_the_receiver_lose_a_wake() {
    const MESSAGES: u32 = 3000;
    on_both_back_ends(|| {
        let (sender, mut receiver) = queue::bounded::<(usize, u32)>(1);
        let threads = [(0, sender.clone()), (1, sender)].map(|(name, sender)| {
            let send_all = move |_| async move {
                for number in 0..MESSAGES {
                    sender.send((name, number)).await.unwrap();
                }
            };
            start_shard(None, "sender", send_all).unwrap()
        });
        let got = block_on(move |_| async move {
            let mut got = Vec::new();
            while receiver.yield_and_recv(&mut got).await {}
            got
        });
        for (name, thread) in threads.into_iter().enumerate() {
            thread.join().unwrap();
            assert!(got.iter().filter(|message| message.0 == name).map(|message| message.1).eq(0..MESSAGES));
        }
    });
}
