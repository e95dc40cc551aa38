//! How many small requests go between two cores over the transport (QUIC, TLS, deadlines, credit), and how many over plain TCP?
//!
//! `cargo bench --bench transport`. Requests and answers have 200 bytes, with 1, 16 and 256 in flight. TCP runs in two ways: see
//! [`Framing`]. All take turns in one process and the median of the ratios counts, so that it means something on any machine.
//! Under `cargo test --bench transport` it runs a few of each.

use bytes::Bytes;
use distdb::{
    base::ids::{NodeId, ShardId},
    env::{Env, Socket, Task, TaskClass, glommio, queue},
    observe::metrics::Registry,
    transport::{
        Chunks, Class, Credentials, Handler, Options, Peer, PeerAddress, Reply, Request, Transport, authority,
    },
};
use futures_lite::{AsyncReadExt, AsyncWriteExt, io::split};
use prost::Message;
use std::{
    cell::{Cell, LazyCell, RefCell},
    future::poll_fn,
    net::SocketAddr,
    rc::Rc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

/// As in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const BODY_BYTES: usize = 200;
const IN_FLIGHT: [usize; 3] = [1, 16, 256];
const WAYS: [&str; 3] = ["transport", "TCP, protobuf", "TCP, bare"];
const TURNS: usize = 21;
const TIME_TO_LIVE: Duration = Duration::from_secs(10);
const LENGTH_BYTES: usize = 4;

fn main() {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let time = if measured { Duration::from_millis(300) } else { Duration::from_millis(1) };
    let now = distdb::env::wall_seconds();
    let root = authority::create("bench", authority::Validity::days(now, 1)).expect("an authority");
    let credentials = |node: &str| {
        let pair = authority::issue(&root, node, &[], authority::Validity::days(now, 1)).expect("a certificate");
        Credentials {
            authority: root.certificate.clone().into_bytes(),
            certificate: pair.certificate.into_bytes(),
            key: pair.key.into_bytes(),
        }
    };
    let (server, client) = (credentials("node2"), credentials("node1"));
    let cpus = distdb::env::cpu::available();
    let cpu = |number: usize| cpus.as_ref().ok().and_then(|cpus| cpus.get(number).copied());
    let (tell, told) = std::sync::mpsc::channel();
    let (stop, stopped) = queue::bounded::<()>(1);
    let answering =
        glommio::start_shard(cpu(1), "answers", move |env| async move { answer(env, server, tell, stopped).await });
    let addresses = told.recv().expect("addresses");
    let asking =
        glommio::start_shard(cpu(0), "asks", move |env| async move { ask(env, client, addresses, time).await });
    let lines = asking.expect("a core").join().expect("an end");
    stop.try_send(()).expect("the other core waits");
    answering.expect("a core").join().expect("an end");
    for line in lines {
        println!("{line}");
    }
}

struct Echo;

impl Handler for Echo {
    fn request(&self, request: Request, reply: Reply) {
        reply.send(Ok(request.body));
    }

    fn stream(&self, _: Request, chunks: Chunks) {
        chunks.finish(Ok(()));
    }

    fn message(&self, _: &Peer, _: ShardId, _: Class, _: Bytes) {}
}

async fn open(env: &Env, node: u32, credentials: Credentials) -> Transport {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let name = format!("node{node}");
    let metrics = Registry::new().shard(0);
    let mut options = Options::new((NodeId(node), &name), ShardId(0), "bench", address, metrics);
    options.credentials = Some(credentials);
    Transport::open(env.clone(), options, Rc::new(Echo)).await.expect("a port")
}

/// The other core: echoes both ways until it is told to stop.
async fn answer(
    env: Env,
    credentials: Credentials,
    tell: std::sync::mpsc::Sender<(SocketAddr, SocketAddr)>,
    mut stopped: queue::Receiver<()>,
) {
    let transport = open(&env, 2, credentials).await;
    let listener = env.listen(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a port");
    let tcp = listener.local_addr().expect("an address");
    tell.send((transport.local_addr().expect("an address"), tcp)).expect("somebody waits");
    let mut echoes = Vec::new();
    for framing in Framing::ALL {
        echoes.push(Mux::start(&env, listener.accept().await.expect("a connection"), framing, true));
    }
    stopped.recv_many(&mut Vec::new()).await;
    drop(echoes);
    transport.close().await;
}

async fn ask(env: Env, credentials: Credentials, (quic, tcp): (SocketAddr, SocketAddr), time: Duration) -> Vec<String> {
    let transport = open(&env, 1, credentials).await;
    transport.set_peer(NodeId(2), PeerAddress { name: "node2".into(), cores: vec![quic] });
    let mut muxes = Vec::new();
    for framing in Framing::ALL {
        muxes.push(Mux::start(&env, env.connect(tcp).await.expect("a connection"), framing, false));
    }
    let body = Bytes::from(vec![7; BODY_BYTES]);
    let mut lines =
        vec![format!("in flight  {:<13} {:>9} {:>7} {:>7}  transport's share", "", "per s", "p50 us", "p99 us")];
    for in_flight in IN_FLIGHT {
        let mut rates: [Vec<Rate>; WAYS.len()] = Default::default();
        for _ in 0..TURNS {
            let (transport, asked) = (transport.clone(), body.clone());
            let call = async move || {
                let call = transport.call(NodeId(2), ShardId(0), Class::Operations, asked.clone(), TIME_TO_LIVE);
                call.await.expect("an answer").len()
            };
            rates[0].push(rate(&env, in_flight, time, call).await);
            for (rates, (mux, _)) in rates[1..].iter_mut().zip(&muxes) {
                let (mux, body) = (mux.clone(), body.clone());
                rates.push(rate(&env, in_flight, time, async move || mux.call(&body).await).await);
            }
        }
        lines.extend(WAYS.iter().zip(&rates).map(|(way, its)| line(in_flight, way, its, &rates[0])));
    }
    drop(muxes);
    transport.close().await;
    lines
}

/// The medians of a way's turns.
fn line(in_flight: usize, way: &str, rates: &[Rate], transport: &[Rate]) -> String {
    let median = |of: &dyn Fn(usize) -> f64| {
        let mut values: Vec<f64> = (0..TURNS).map(of).collect();
        values.sort_by(f64::total_cmp);
        values[TURNS / 2]
    };
    format!(
        "{in_flight:>9}  {way:<13} {:>9.0} {:>7.0} {:>7.0}  {:>3.0} %",
        median(&|turn| rates[turn].per_second),
        median(&|turn| rates[turn].p50 as f64),
        median(&|turn| rates[turn].p99 as f64),
        median(&|turn| 100.0 * transport[turn].per_second / rates[turn].per_second),
    )
}

struct Rate {
    per_second: f64,
    p50: u128,
    p99: u128,
}

/// Keeps so many calls in flight for so long.
async fn rate(env: &Env, in_flight: usize, time: Duration, call: impl AsyncFn() -> usize + Clone + 'static) -> Rate {
    let begin = Instant::now();
    let tasks: Vec<Task<Vec<Duration>>> = (0..in_flight)
        .map(|_| {
            let call = call.clone();
            env.spawn(TaskClass::Replication, async move {
                let mut times = Vec::new();
                while times.is_empty() || begin.elapsed() < time {
                    let asked = Instant::now();
                    assert_eq!(call().await, BODY_BYTES);
                    times.push(asked.elapsed());
                }
                times
            })
        })
        .collect();
    let mut times = Vec::new();
    for task in tasks {
        times.push(task.await.expect("a task"));
    }
    let elapsed = begin.elapsed();
    let mut times = times.concat();
    times.sort_unstable();
    let at = |share: usize| times[(times.len() - 1) * share / 100].as_micros();
    Rate { per_second: times.len() as f64 / elapsed.as_secs_f64(), p50: at(50), p99: at(99) }
}

/// What follows the length of a frame over TCP.
#[derive(Clone, Copy, Default)]
enum Framing {
    /// The same RPC: a protobuf message, of which the body can be kept.
    #[default]
    Protobuf,
    /// The limit: a number and bytes that nobody looks at.
    Bare,
}

impl Framing {
    const ALL: [Framing; 2] = [Framing::Protobuf, Framing::Bare];
}

#[derive(Message)]
struct Frame {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(bytes = "bytes", tag = "2")]
    body: Bytes,
}

/// Requests by number over one TCP connection: a buffer that one task empties, and one that reads.
#[derive(Default)]
struct Mux {
    framing: Framing,
    out: RefCell<Vec<u8>>,
    filled: Cell<Option<Waker>>,
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<usize>>,
}

#[derive(Default)]
struct Slot {
    answer: Option<usize>,
    waker: Option<Waker>,
}

impl Mux {
    fn start(env: &Env, stream: Socket, framing: Framing, echo: bool) -> (Rc<Mux>, Task<()>) {
        stream.set_nodelay(true).expect("a socket");
        let mux = Rc::new(Mux { framing, ..Mux::default() });
        (mux.clone(), env.spawn(TaskClass::Replication, mux.serve(env.clone(), stream, echo)))
    }

    fn put(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut out = self.out.borrow_mut();
        out.extend_from_slice(&[0; LENGTH_BYTES]);
        let start = out.len();
        write(&mut out);
        let len = (out.len() - start) as u32;
        out[start - LENGTH_BYTES..start].copy_from_slice(&len.to_le_bytes());
        if let Some(waker) = self.filled.take() {
            waker.wake();
        }
    }

    async fn call(&self, body: &Bytes) -> usize {
        let number = self.free.borrow_mut().pop().unwrap_or_else(|| {
            self.slots.borrow_mut().push(Slot::default());
            self.slots.borrow().len() - 1
        });
        self.put(|out| match self.framing {
            Framing::Protobuf => Frame { number: number as u32, body: body.clone() }.encode_raw(out),
            Framing::Bare => {
                out.extend_from_slice(&(number as u32).to_le_bytes());
                out.extend_from_slice(body);
            }
        });
        let answer = poll_fn(|context| {
            let slot = &mut self.slots.borrow_mut()[number];
            match slot.answer.take() {
                Some(len) => Poll::Ready(len),
                None => {
                    slot.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        });
        let answer = answer.await;
        self.free.borrow_mut().push(number);
        answer
    }

    async fn serve(self: Rc<Mux>, env: Env, stream: Socket, echo: bool) {
        let (mut reader, mut writer) = split(stream);
        let this = self.clone();
        let writing = env.spawn(TaskClass::Replication, async move {
            loop {
                let batch = poll_fn(|context| {
                    if this.out.borrow().is_empty() {
                        this.filled.set(Some(context.waker().clone()));
                        return Poll::Pending;
                    }
                    Poll::Ready(this.out.take())
                });
                if writer.write_all(&batch.await).await.is_err() {
                    return;
                }
            }
        });
        let (mut buffer, mut filled) = (vec![0; 256 << 10], 0);
        while let Ok(count @ 1..) = reader.read(&mut buffer[filled..]).await {
            filled += count;
            let taken = self.take_frames(&buffer[..filled], echo);
            buffer.copy_within(taken..filled, 0);
            filled -= taken;
            env.yield_if_needed().await;
        }
        drop(writing);
    }

    /// Gives how many bytes were whole frames.
    fn take_frames(&self, bytes: &[u8], echo: bool) -> usize {
        let (mut at, shared) = (0, LazyCell::new(|| Bytes::copy_from_slice(bytes)));
        let word = |at: usize| bytes[at..].first_chunk().copied().map(u32::from_le_bytes);
        while let Some(len) = word(at) {
            let frame = at + LENGTH_BYTES..at + LENGTH_BYTES + len as usize;
            let Some(contents) = bytes.get(frame.clone()) else { break };
            at = frame.end;
            match self.framing {
                Framing::Protobuf => match Frame::decode(shared.slice(frame)).expect("a frame") {
                    frame if echo => self.put(|out| frame.encode_raw(out)),
                    frame => self.answered(frame.number, frame.body.len()),
                },
                Framing::Bare if echo => self.put(|out| out.extend_from_slice(contents)),
                Framing::Bare => self.answered(word(frame.start).expect("a number"), contents.len() - size_of::<u32>()),
            }
        }
        at
    }

    fn answered(&self, number: u32, len: usize) {
        let slot = &mut self.slots.borrow_mut()[number as usize];
        slot.answer = Some(len);
        slot.waker.iter().for_each(Waker::wake_by_ref);
    }
}
