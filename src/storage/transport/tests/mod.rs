//! What both carriers must do alike, and a handler that does what it is asked.

mod faults;
mod real;
mod refusals;
mod roles;

use super::{event::Event, *};
use crate::{base::sqlstate::SqlState, env::TaskClass, error::Effect, observe::metrics::Registry};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

const LONG: Duration = Duration::from_secs(60);

/// Does what the first byte of a request says.
#[derive(Default)]
struct Obedient {
    env: RefCell<Option<Env>>,
    /// How often each body was asked for.
    asked: RefCell<BTreeMap<Bytes, u32>>,
    messages: RefCell<Vec<Bytes>>,
    cancelled: Cell<u64>,
    chunk_bytes: Cell<u64>,
    changed: Event,
}

impl Obedient {
    fn start(&self, work: impl Future<Output = ()> + 'static) {
        let env = self.env.borrow().clone().expect("an env");
        env.spawn(TaskClass::Query, work).detach();
    }

    async fn until_cancelled(&self, count: u64) {
        self.changed.until(|| (self.cancelled.get() >= count).then_some(())).await;
    }
}

/// The handler as the transport wants it.
struct Shared(Rc<Obedient>);

impl Handler for Shared {
    fn request(&self, request: Request, reply: Reply) {
        *self.0.asked.borrow_mut().entry(request.body.clone()).or_default() += 1;
        match request.body.first() {
            // Never answered.
            Some(b'n') => {
                let this = self.0.clone();
                self.0.start(async move {
                    reply.cancelled().await;
                    this.cancelled.set(this.cancelled.get() + 1);
                    this.changed.notify();
                });
            }
            Some(b'd') => drop(reply),
            Some(b'f') => reply.send(Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, "no").with_hint("Wait."))),
            // How many were cancelled, once there is one.
            Some(b'c') => {
                let this = self.0.clone();
                reply.answer_with(TaskClass::Query, async move {
                    this.until_cancelled(1).await;
                    Ok(Bytes::from(this.cancelled.get().to_string()))
                });
            }
            Some(b'w') => reply.send(Ok(Bytes::from(format!("{} {}", request.core, request.from.name)))),
            Some(b'l') => reply.send(Ok(Bytes::from(vec![0; limits::FRAME_BODY_BYTES_MAX + 1]))),
            _ => reply.send(Ok(request.body)),
        }
    }

    fn stream(&self, request: Request, mut chunks: Chunks) {
        let this = self.0.clone();
        self.0.start(async move {
            let count: u64 = std::str::from_utf8(&request.body).unwrap().parse().unwrap();
            for number in 0..count {
                if chunks.send(Bytes::from(vec![number as u8; 10_000])).await.is_err() {
                    this.cancelled.set(this.cancelled.get() + 1);
                    this.changed.notify();
                    return;
                }
                this.chunk_bytes.set(this.chunk_bytes.get() + 10_000);
                this.changed.notify();
            }
            let end = if count == 13 { Err(Error::new(SqlState::DATA_CORRUPTED, "bad luck")) } else { Ok(()) };
            chunks.finish(end);
        });
    }

    fn message(&self, _: &Peer, _: ShardId, _: Class, body: Bytes) {
        self.0.messages.borrow_mut().push(body);
        self.0.changed.notify();
    }
}

/// A transport and its handler.
struct Node {
    transport: Transport,
    handler: Rc<Obedient>,
    registry: Registry,
}

fn name(node: u32) -> String {
    format!("node{node}")
}

fn options(node: u32, address: &str, registry: &Registry) -> Options {
    let address = address.parse().unwrap();
    Options::new((NodeId(node), &name(node)), ShardId(0), "main", address, registry.shard(0))
}

impl Node {
    async fn open(env: &Env, node: u32, address: &str, change: impl FnOnce(&mut Options)) -> Node {
        let registry = Registry::new();
        let mut options = options(node, address, &registry);
        change(&mut options);
        let handler = Rc::new(Obedient { env: RefCell::new(Some(env.clone())), ..Obedient::default() });
        let transport = Transport::open(env.clone(), options, Rc::new(Shared(handler.clone()))).await.unwrap();
        Node { transport, handler, registry }
    }

    fn know(&self, node: u32, address: SocketAddr) {
        self.transport.set_peer(NodeId(node), PeerAddress { name: name(node), cores: vec![address] });
    }

    async fn call(&self, node: u32, body: &'static str) -> Result<Bytes> {
        self.call_for(node, body, LONG).await
    }

    async fn call_for(&self, node: u32, body: &'static str, time: Duration) -> Result<Bytes> {
        let body = Bytes::from_static(body.as_bytes());
        self.transport.call(NodeId(node), ShardId(0), Class::Operations, body, time).await
    }

    /// Calls until it works: back-off makes some fail at once.
    async fn call_again(&self, env: &Env, node: u32, body: &'static str) -> Bytes {
        loop {
            match self.call_for(node, body, Duration::from_secs(1)).await {
                Ok(answer) => return answer,
                Err(_) => env.sleep(Duration::from_millis(5)).await,
            }
        }
    }

    async fn stream(&self, node: u32, count: u32) -> Result<Answer> {
        let body = Bytes::from(count.to_string());
        self.transport.stream(NodeId(node), ShardId(0), Class::Operations, body, LONG).await
    }

    /// A counter of node 2.
    fn counted(&self, metric: &str) -> u64 {
        self.registry.shard(0).counter(&format!("transport_{metric}"), "", &[("peer", &name(2))]).get()
    }
}

async fn read_all(mut answer: Answer) -> Result<u64> {
    let mut bytes = 0;
    while let Some(chunk) = answer.next().await? {
        bytes += chunk.len() as u64;
    }
    Ok(bytes)
}

/// Node 1 asks node 2, which obeys.
async fn story(env: &Env, one: &Node) {
    assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
    assert_eq!(one.call(2, "who").await.unwrap(), "0 node1");
    let failed = one.call(2, "fail").await.unwrap_err();
    assert_eq!((failed.state(), failed.message(), failed.hint()), (SqlState::LOCK_NOT_AVAILABLE, "no", Some("Wait.")));
    let dropped = one.call(2, "drop").await.unwrap_err();
    assert_eq!((dropped.state(), dropped.effect()), (SqlState::INTERNAL_ERROR, Effect::Unknown));
    assert_eq!(one.call(2, "large").await.unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    let large = Bytes::from(vec![0; limits::FRAME_BODY_BYTES_MAX + 1]);
    let refused = one.transport.call(NodeId(2), ShardId(0), Class::Bulk, large.clone(), LONG).await.unwrap_err();
    assert_eq!((refused.state(), refused.effect()), (SqlState::PROGRAM_LIMIT_EXCEEDED, Effect::NotDone));
    assert!(!one.transport.send(NodeId(2), ShardId(0), Class::Bulk, large));
    assert!(one.call(3, "echo").await.unwrap_err().message().contains("its address is not known"));
    let nowhere = one.transport.call(NodeId(2), ShardId(1), Class::Bulk, Bytes::new(), LONG).await.unwrap_err();
    assert!(nowhere.message().contains("it has no core 1"), "{nowhere}");
    // A deadline, and a cancelled call: node 2 hears of both.
    let late = one.call_for(2, "never", Duration::from_millis(20)).await.unwrap_err();
    assert_eq!((late.state(), late.effect()), (SqlState::CONNECTION_FAILURE, Effect::Unknown));
    assert_eq!(one.call(2, "cancelled?").await.unwrap(), "1");
    assert!(env.timeout(Duration::from_millis(5), one.call(2, "never")).await.is_none());
    assert_eq!(read_all(one.stream(2, 200).await.unwrap()).await.unwrap(), 2_000_000);
    assert_eq!(read_all(one.stream(2, 0).await.unwrap()).await.unwrap(), 0);
    assert_eq!(read_all(one.stream(2, 13).await.unwrap()).await.unwrap_err().state(), SqlState::DATA_CORRUPTED);
}

/// Many requests at once, each with its own answer.
async fn many(env: &Env, one: Rc<Node>, count: u64) {
    let calls: Vec<_> = (0..count)
        .map(|number| {
            let one = one.clone();
            env.spawn(TaskClass::Query, async move {
                let body = Bytes::from(format!("echo {number} {}", "x".repeat((number % 500) as usize)));
                let class = Class::ALL[number as usize % Class::ALL.len()];
                let answer = one.transport.call(NodeId(2), ShardId(0), class, body.clone(), LONG).await;
                assert_eq!(answer.unwrap(), body);
            })
        })
        .collect();
    for call in calls {
        call.await.unwrap();
    }
}
