//! One side of a connection, fed with frames of any kind in any order: no panic, and only so much held.

use super::{
    super::{
        answerer::Answerer,
        caller::{Ask, Caller},
        carrier::Conversation,
        frame::{Cancel, Chunk, Credit, Failure, Hello, Open, Request as RequestFrame, Response},
        metrics::Metrics,
        outbox::Outboxes,
    },
    *,
};
use crate::env::sim::{Disk, Random, Simulation};

fn any_frame(random: &mut Random) -> Option<Body> {
    // Ids of a caller have a place in the low bits; the first is in place 0.
    let id = random.below(6) << 16 | random.below(3);
    let body = Bytes::from(vec![b"nedfx"[random.below(5) as usize]; random.below(3) as usize * 40_000 + 1]);
    Some(match random.below(11) {
        0 => Body::Hello(Hello::default()),
        1 => Body::Open(Open { class: random.below(9) as u32 }),
        2 | 3 => {
            let time_to_live_us = random.next() >> random.below(64);
            let core = random.below(70_000) as u32;
            Body::Request(RequestFrame { id: random.below(500), core, time_to_live_us, body, credit: 0 })
        }
        4 => Body::Response(Response { id, body, chunks: random.below(3) }),
        5 => Body::Failure(Failure { id, state: "x".into(), ..Failure::default() }),
        6 | 7 => Body::Chunk(Chunk { id, number: random.below(4), body }),
        8 => Body::Credit(Credit { id: random.below(500), bytes: random.next() }),
        9 => Body::Cancel(Cancel { id: random.below(500) }),
        _ => return None,
    })
}

#[test]
fn frames_of_any_kind_in_any_order_break_nothing() {
    let (mut violations, mut fine) = (0, 0);
    for seed in 0..300 {
        let simulation = Simulation::new(seed);
        let env = simulation.node(Disk::new()).env();
        let inner = env.clone();
        let ended = simulation.block_on(&env, 100_000, async move {
            let mut random = Random::new(seed, 9);
            let metrics = Metrics::new(&Registry::new().shard(0), "peer");
            let handler = Obedient { env: RefCell::new(Some(inner.clone())), ..Obedient::default() };
            let (name, affiliation) = ("peer".into(), Affiliation::default());
            let from = Peer {
                node: NodeId(9),
                name,
                core: ShardId(0),
                boot: 1,
                folder: 0,
                cores: 1,
                affiliation,
                build: Default::default(),
            };
            let out = Rc::<Outboxes>::default();
            let caller = Rc::new(Caller::new(inner.clone(), "peer".into(), out.clone()));
            let answerer = Answerer::new(inner.clone(), from, Rc::new(Shared(Rc::new(handler))), out);
            let conversation = Conversation::new(caller.clone());
            conversation.answer_by(Rc::new(answerer));
            let ask = |credit| {
                let (class, body) = (Class::Bulk, Bytes::new());
                assert!(caller.try_permit(class, &body));
                let ask = Ask { core: ShardId(0), class, body, began: inner.now(), time_to_live: LONG, credit };
                caller.clone().ask(ask).unwrap()
            };
            let (mut stream, asked) = (ask(limits::CHUNK_WINDOW_BYTES), ask(0));
            let call = inner.spawn(TaskClass::Query, async move { asked.answer().await.is_ok() });
            let (mut violations, mut fine) = (0, 0);
            for _ in 0..100 {
                match conversation.receive(Class::Bulk, any_frame(&mut random), &metrics) {
                    Ok(()) => fine += 1,
                    Err(_) => violations += 1,
                }
                inner.yield_if_needed().await;
            }
            conversation.close(&failure::closing());
            call.await.unwrap();
            while let Ok(Some(_)) = stream.next().await {}
            (violations, fine)
        });
        let (more_violations, more_fine) = ended.unwrap_or_else(|| panic!("seed {seed} did not end"));
        violations += more_violations;
        fine += more_fine;
    }
    assert!(violations > 1000 && fine > 1000, "{violations} violations, {fine} fine");
}
