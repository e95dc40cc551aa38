//! Over QUIC, between two cores of this process.

use super::*;
use crate::env::{
    PeerSocket, QuicOptions, glommio,
    queue::{Receiver, Sender, bounded},
};

/// A cluster's authority.
pub(super) struct Cluster(authority::Pair);

impl Cluster {
    pub fn new(name: &str) -> Cluster {
        Cluster(authority::create(name, authority::Validity::days(crate::env::wall_seconds(), 1)).unwrap())
    }

    pub fn credentials(&self, node: &str) -> Credentials {
        self.credentials_for(node, authority::Validity::days(crate::env::wall_seconds(), 1))
    }

    pub fn credentials_for(&self, node: &str, validity: authority::Validity) -> Credentials {
        let pair = authority::issue(&self.0, node, &["127.0.0.1".into(), "localhost".into()], validity).unwrap();
        Credentials {
            authority: self.0.certificate.clone().into_bytes(),
            certificate: pair.certificate.into_bytes(),
            key: pair.key.into_bytes(),
        }
    }
}

/// What a test tells the other core.
pub(super) enum Order {
    /// Close in peace and end.
    Close,
    /// End without a word.
    Vanish,
}

/// A node on a core of its own, which obeys until it is told to end.
pub(super) struct Other {
    pub address: SocketAddr,
    orders: Sender<Order>,
    thread: glommio::ShardThread<()>,
}

impl Other {
    pub fn start(node: u32, address: &str, credentials: Credentials) -> Other {
        let (tell, told) = std::sync::mpsc::channel();
        let (orders, incoming) = bounded(1);
        let address = address.to_owned();
        let thread = glommio::start_shard(None, "other", move |env| async move {
            let other = Node::open(&env, node, &address, |options| {
                options.cluster = credentials.check(&options.name).unwrap();
                options.credentials = Some(credentials);
            });
            let other = other.await;
            tell.send(other.transport.local_addr().unwrap()).unwrap();
            obey(incoming, &other).await;
        });
        Other { address: told.recv().unwrap(), orders, thread: thread.unwrap() }
    }

    pub fn end(self, order: Order) {
        assert!(self.orders.try_send(order).is_ok());
        self.thread.join().unwrap();
    }
}

async fn obey(mut orders: Receiver<Order>, other: &Node) {
    let mut got = Vec::new();
    orders.recv_many(&mut got).await;
    if matches!(got.first(), Some(Order::Close)) {
        other.transport.close().await;
    }
}

/// Runs a test as node 1, with node 2 on another core.
fn with_two(change: fn(&mut Options), body: impl AsyncFnOnce(Env, Rc<Node>, Other) + Send + 'static) {
    let cluster = Cluster::new("main");
    let other = Other::start(2, "127.0.0.1:0", cluster.credentials("node2"));
    let credentials = cluster.credentials("node1");
    glommio::block_on(move |env| async move {
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| {
            options.credentials = Some(credentials);
            change(options);
        });
        let one = Rc::new(one.await);
        one.know(2, other.address);
        body(env, one.clone(), other).await;
        one.transport.close().await;
    });
}

#[test]
fn requests_are_answered_late_cancelled_and_streamed() {
    with_two(
        |_| {},
        async |env, one, other| {
            story(&env, &one).await;
            many(&env, one.clone(), 3000).await;
            let status = one.transport.status(NodeId(2));
            assert_eq!((status.len(), status[0].state, status[0].under_way), (1, LinkState::Connected, 0));
            assert!(status[0].round_trip.is_some_and(|time| time > Duration::ZERO) && status[0].peer.is_some());
            assert!(
                one.registry.encode().unwrap().contains("transport_call_seconds_count{shard=\"0\",peer=\"node2\"}")
            );
            other.end(Order::Close);
        },
    );
}

#[test]
fn messages_arrive_in_order() {
    let cluster = Cluster::new("main");
    let (two_credentials, credentials) = (cluster.credentials("node2"), cluster.credentials("node1"));
    glommio::block_on(move |env| async move {
        let two = Node::open(&env, 2, "127.0.0.1:0", |options| options.credentials = Some(two_credentials)).await;
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| options.credentials = Some(credentials)).await;
        one.know(2, two.transport.local_addr().unwrap());
        let bodies: Vec<Bytes> = (0..1000u32).map(|number| Bytes::from(number.to_string())).collect();
        for body in &bodies {
            assert!(one.transport.send(NodeId(2), ShardId(0), Class::Control, body.clone()));
        }
        let all = || (two.handler.messages.borrow().len() == bodies.len()).then_some(());
        two.handler.changed.until(all).await;
        assert!(*two.handler.messages.borrow() == bodies);
        one.transport.close().await;
        two.transport.close().await;
    });
}

/// Who does not read gets only so much; others on the same stream go on.
#[test]
fn a_slow_reader_holds_up_nobody_and_costs_little() {
    let cluster = Cluster::new("main");
    let (two_credentials, credentials) = (cluster.credentials("node2"), cluster.credentials("node1"));
    glommio::block_on(move |env| async move {
        let two = Node::open(&env, 2, "127.0.0.1:0", |options| options.credentials = Some(two_credentials)).await;
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| options.credentials = Some(credentials)).await;
        one.know(2, two.transport.local_addr().unwrap());
        let mut slow = one.stream(2, 1_000_000).await.unwrap();
        assert_eq!(slow.next().await.unwrap().unwrap().len(), 10_000);
        // All that the window allows has been sent when no more is.
        let full = || (two.handler.chunk_bytes.get() + 10_000 > limits::CHUNK_WINDOW_BYTES).then_some(());
        two.handler.changed.until(full).await;
        for _ in 0..20 {
            assert_eq!(read_all(one.stream(2, 100).await.unwrap()).await.unwrap(), 1_000_000);
        }
        let others = 20 * 1_000_000;
        assert!(two.handler.chunk_bytes.get() - others <= limits::CHUNK_WINDOW_BYTES, "more than the window");
        for _ in 0..200 {
            slow.next().await.unwrap().unwrap();
        }
        assert!(two.handler.chunk_bytes.get() - others > limits::CHUNK_WINDOW_BYTES, "reading moves the window");
        drop(slow);
        two.handler.until_cancelled(1).await;
        one.transport.close().await;
        two.transport.close().await;
    });
}

/// More requests than may be under way wait for their turn, and none is lost.
#[test]
fn callers_wait_for_their_turn() {
    with_two(
        |_| {},
        async |env, one, other| {
            many(&env, one.clone(), 4 * limits::CALLS_PER_LINK_MAX as u64 + 5000).await;
            // One of them is longer than all of them may be together.
            let calls: Vec<_> = (0..100)
                .map(|number| {
                    let bytes = if number == 50 { limits::CALL_BYTES_PER_LINK_MAX + 1 } else { 1 << 20 };
                    let (one, large) = (one.clone(), Bytes::from(vec![7; bytes]));
                    env.spawn(TaskClass::Query, async move {
                        let answer = one.transport.call(NodeId(2), ShardId(0), Class::Bulk, large.clone(), LONG).await;
                        assert!(answer.unwrap() == large);
                    })
                })
                .collect();
            for call in calls {
                call.await.unwrap();
            }
            other.end(Order::Close);
        },
    );
}

#[test]
fn a_peer_that_restarts_is_met_again() {
    let cluster = Cluster::new("main");
    let (first, second) = (cluster.credentials("node2"), cluster.credentials("node2"));
    let credentials = cluster.credentials("node1");
    glommio::block_on(move |env| async move {
        let other = Other::start(2, "127.0.0.1:0", first);
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| options.credentials = Some(credentials)).await;
        one.know(2, other.address);
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        let (address, before) = (other.address, one.transport.status(NodeId(2))[0].peer.clone());
        other.end(Order::Close);
        let lost = one.call(2, "echo").await.unwrap_err();
        assert_eq!(lost.state(), SqlState::CONNECTION_FAILURE);
        let other = Other::start(2, &address.to_string(), second);
        assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
        assert_ne!(one.transport.status(NodeId(2))[0].peer, before);
        assert_eq!((one.counted("connects"), one.counted("connections_lost"), one.counted("restarts")), (2, 1, 1));
        one.transport.close().await;
        other.end(Order::Close);
    });
}

/// Whoever connects is there: nobody waits any longer before asking it something.
#[test]
fn a_peer_that_comes_by_itself_is_asked_at_once() {
    let cluster = Cluster::new("main");
    let (two_credentials, credentials) = (cluster.credentials("node2"), cluster.credentials("node1"));
    let address = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let text = address.to_string();
    glommio::block_on(move |env| async move {
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| {
            options.credentials = Some(credentials);
            options.connect_timeout = Duration::from_secs(2);
            (options.back_off, options.back_off_max) = (100 * LONG, 100 * LONG);
        });
        let one = one.await;
        one.know(2, address);
        assert_eq!(one.call(2, "echo").await.unwrap_err().effect(), Effect::NotDone);
        assert_eq!(one.transport.status(NodeId(2))[0].state, LinkState::BackingOff);
        let two = Node::open(&env, 2, &text, |options| options.credentials = Some(two_credentials));
        let two = two.await;
        two.know(1, one.transport.local_addr().unwrap());
        assert_eq!(two.call(1, "echo").await.unwrap(), "echo");
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        one.transport.close().await;
        two.transport.close().await;
    });
}

/// The other side is gone without a word: silence tells, and what was asked may have been done.
#[test]
fn a_half_open_connection_is_noticed() {
    let impatient = |options: &mut Options| {
        // Long enough for a peer that only has to wait for a busy machine.
        (options.keep_alive, options.idle_timeout) = (Duration::from_millis(100), Duration::from_secs(3));
    };
    with_two(impatient, async |_, one, other| {
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        let asked = one.call(2, "never");
        let vanishes = async {
            assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
            other.end(Order::Vanish);
        };
        let (lost, ()) = futures_lite::future::zip(asked, vanishes).await;
        let lost = lost.unwrap_err();
        assert_eq!((lost.state(), lost.effect()), (SqlState::CONNECTION_FAILURE, Effect::Unknown), "{lost}");
        assert_eq!(one.transport.status(NodeId(2))[0].state, LinkState::BackingOff);
        let early = one.call(2, "echo").await.unwrap_err();
        assert_eq!((early.state(), early.effect()), (SqlState::CONNECTION_FAILURE, Effect::NotDone), "{early}");
    });
}

#[test]
fn a_lost_connection_keeps_its_reason() {
    let cluster = Cluster::new("main");
    let (two_credentials, credentials) = (cluster.credentials("node2"), cluster.credentials("node1"));
    glommio::block_on(move |env| async move {
        let two = Node::open(&env, 2, "127.0.0.1:0", |options| options.credentials = Some(two_credentials)).await;
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| options.credentials = Some(credentials)).await;
        one.know(2, two.transport.local_addr().unwrap());
        let closes = async {
            assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
            // Without ending the streams first.
            two.transport.0.carrier.close(&two.transport.0).await;
        };
        let lost = futures_lite::future::zip(one.call(2, "never"), closes).await.0.unwrap_err();
        assert!(lost.message().ends_with("the peer closed it: the node is being stopped"), "{lost}");
        one.transport.close().await;
    });
}

/// Nobody listens there: what waits is bounded, fails with the attempt, and was not done.
#[test]
fn nothing_piles_up_for_a_peer_that_is_not_there() {
    let credentials = Cluster::new("main").credentials("node1");
    glommio::block_on(move |env| async move {
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| {
            options.credentials = Some(credentials);
            options.connect_timeout = Duration::from_millis(200);
        });
        let one = one.await;
        one.know(2, "127.0.0.1:9".parse().unwrap());
        let body = Bytes::from(vec![0; 100_000]);
        let sent = (0..100).filter(|_| one.transport.send(NodeId(2), ShardId(0), Class::Control, body.clone())).count();
        // With the last one there are too many.
        assert_eq!(sent, limits::MESSAGE_QUEUE_BYTES_MAX / 100_000 + 1);
        assert_eq!(one.counted("messages_dropped"), 100 - sent as u64);
        let lost = one.call(2, "echo").await.unwrap_err();
        assert_eq!((lost.state(), lost.effect()), (SqlState::CONNECTION_FAILURE, Effect::NotDone), "{lost}");
        assert!(!one.transport.send(NodeId(2), ShardId(0), Class::Control, body));
        one.transport.close().await;
    });
}

/// A peer with a good certificate that sends nonsense loses its connection; others do not notice.
#[test]
fn who_breaks_the_protocol_loses_the_connection() {
    let cluster = Cluster::new("main");
    let (two_credentials, credentials) = (cluster.credentials("node2"), cluster.credentials("node1"));
    let bad_credentials = cluster.credentials("node3");
    glommio::block_on(move |env| async move {
        let two = Node::open(&env, 2, "127.0.0.1:0", |options| options.credentials = Some(two_credentials)).await;
        let one = Node::open(&env, 1, "127.0.0.1:0", |options| options.credentials = Some(credentials)).await;
        let address = two.transport.local_addr().unwrap();
        one.know(2, address);
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        let registry = Registry::new();
        let (none, to) = (Affiliation::default(), (NodeId(2), ShardId(0)));
        let hello = handshake::hello(&options(3, "127.0.0.1:0", &registry), 1, &none, to);
        let hello = frame::encode(Body::Hello(hello));
        let open = frame::encode(Body::Open(frame::Open::default()));
        let twice = frame::encode(Body::Request(frame::Request { id: 5, body: "n".into(), ..Default::default() }));
        let twice = Bytes::from([twice.clone(), twice].concat());
        for nonsense in [Bytes::from_static(&[255; 64]), Bytes::from_static(&[2, 0, 0, 0, 255, 255]), open, twice] {
            let connection = raw_connection(&env, &bad_credentials, address).await;
            let (mut send, _receive) = connection.open_bi().await.unwrap();
            send.write_all(&hello).await.unwrap();
            send.write_all(&nonsense).await.unwrap();
            match connection.closed().await {
                quinn::ConnectionError::ApplicationClosed(close) => assert_eq!(u64::from(close.error_code), 1),
                other => panic!("{other}"),
            }
        }
        // With the name of another than its certificate is for.
        let liar = handshake::hello(&options(1, "127.0.0.1:0", &registry), 1, &none, to);
        let connection = raw_connection(&env, &bad_credentials, address).await;
        let (mut send, _receive) = connection.open_bi().await.unwrap();
        send.write_all(&frame::encode(Body::Hello(liar))).await.unwrap();
        let refused = connection.closed().await.to_string();
        assert!(refused.contains("it says to be node \"node1\", but its certificate is for [\"node3\"]"), "{refused}");
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        one.transport.close().await;
        two.transport.close().await;
    });
}

async fn raw_connection(env: &Env, credentials: &Credentials, to: SocketAddr) -> quinn::Connection {
    let tls = credentials.tls_for(crate::transport::Role::Member, "node3", 0).unwrap();
    let quic = QuicOptions { endpoint: quinn::EndpointConfig::default(), server: None, mtu_max: 1452 };
    let PeerSocket::Quic(endpoint) = env.bind_peers("127.0.0.1:0".parse().unwrap(), Some(quic)).await.unwrap() else {
        panic!("not QUIC");
    };
    let config = quinn::ClientConfig::new(tls.client.clone());
    let name = tls.server_name("node2").unwrap();
    endpoint.connect_with(config, to, &name).unwrap().await.unwrap()
}

/// A close lets what is under way end, and refuses what comes later.
#[test]
fn a_close_is_graceful() {
    with_two(
        |_| {},
        async |env, one, other| {
            let asked = |body: &'static str| {
                let one = one.clone();
                env.spawn(TaskClass::Query, async move { one.call(2, body).await })
            };
            // The one is answered when the other is cancelled.
            let (waiting, never) = (asked("cancelled?"), asked("never"));
            assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
            let ending = std::thread::spawn(move || other.end(Order::Close));
            let refused = loop {
                match one.call(2, "echo").await {
                    Ok(answer) => assert_eq!(answer, "echo"),
                    Err(error) => break error,
                }
            };
            assert_eq!((refused.state(), refused.effect()), (SqlState::ADMIN_SHUTDOWN, Effect::NotDone), "{refused}");
            never.cancel().await;
            assert_eq!(waiting.await.unwrap().unwrap(), "1");
            ending.join().unwrap();
        },
    );
}
