//! What other nodes ask of this core, or of another one of this node by way of it.
//!
//! `docs/formats.md` says what each class of traffic carries.

use super::Shard;
use crate::{
    base::{batch::Batch, boxed::boxed, ids::ShardId, sqlstate::SqlState},
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::Change,
    env::TaskClass,
    error::{Effect, Error, Result},
    rpc::{
        FragmentRequest, Handling, Origin, Request, Response, Summary,
        calls::{self, ControlReply, ControlRequest, CoreReply, CoreRequest},
        codec::{self, Address},
        decisions,
    },
    transport::{self, Chunks, Class, Handler, Peer, Reply},
};
use bytes::Bytes;
use futures_lite::future;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Enough for most replies with one row.
const SHORT_ANSWER_BYTES: usize = 256;

/// Takes what comes in.
pub struct Server(pub Shard);

impl Handler for Server {
    fn request(&self, request: transport::Request, reply: Reply) {
        self.0.kv().note_peer(&request.from);
        if request.class == Class::Bulk {
            let shard = self.0.clone();
            let installing = Box::pin(async move {
                check_member(&shard, &request.from)?;
                install_snapshot_part(&shard, request.core, request.body).await
            });
            return reply.answer_with(TaskClass::Background, installing);
        }
        let serve = || match start(&self.0, request).unwrap_or_else(|error| Handling::Done(Err(error))) {
            Handling::Done(answer) => reply.send(encode(&answer)),
            Handling::Pending(work) => reply.answer_with(TaskClass::Query, async move { encode(&work.await) }),
        };
        // This is the connection's task, which must outlive a handler that panics. The dropped `Reply` tells the caller.
        if catch_unwind(AssertUnwindSafe(serve)).is_err() {
            tracing::error!("a request of another node failed inside the server");
        }
    }

    fn stream(&self, request: transport::Request, chunks: Chunks) {
        self.0.kv().note_peer(&request.from);
        let shard = self.0.clone();
        let env = shard.env().clone();
        env.spawn(TaskClass::Query, async move { stream(&shard, request, chunks).await }).detach();
    }

    fn message(&self, from: &Peer, core: ShardId, class: Class, body: Bytes) {
        // Who is heard of later will say it again.
        if check_member(&self.0, from).is_err() {
            return;
        }
        self.0.kv().note_peer(from);
        if matches!(class, Class::Control | Class::Entries) {
            self.0.router().deliver(core, body);
        } else if !body.is_empty()
            && let Ok(Request::Core(CoreRequest::AnnounceCommits(call))) = codec::decode::<Request>(&body, None)
        {
            decisions::receive(self.0.router(), core, call);
        }
    }
}

/// Reads a request. A node that has just started does not know the tables yet: whoever asks is to try again.
fn read<T: codec::Message>(shard: &Shard, bytes: &[u8]) -> Result<T> {
    let catalog = shard.catalog();
    codec::decode(bytes, Some(&catalog)).map_err(|error| match error.state() {
        SqlState::SERIALIZATION_FAILURE if catalog.is_first() => just_started().with_cause(error),
        _ => error,
    })
}

/// It does not know the other nodes, or the tables, yet.
fn just_started() -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, "the node has just started")
}

fn encode(answer: &Result<Response>) -> Result<Bytes> {
    let mut bytes = Vec::with_capacity(SHORT_ANSWER_BYTES);
    codec::encode(answer, None, &mut bytes).map_err(|error| error.with_effect(Effect::Unknown))?;
    Ok(Bytes::from(bytes))
}

/// Starts the calls for this core's tablets in the order of their arrival, as those of other cores are. Most end without a task.
fn start(shard: &Shard, mut asked: transport::Request) -> Result<Handling<Response>> {
    shard.router().network().ok_or_else(just_started)?;
    asked.body = codec::translate_older_join(asked.body)?;
    let address = codec::address(&asked.body)?;
    if address.is_forwarded {
        check_member(shard, &asked.from)?;
    }
    let request: Request = read(shard, &asked.body)?;
    let seldom_waits = request.seldom_waits();
    let is_for_tablets = seldom_waits
        || !matches!(request, Request::Core(_) | Request::Multi(_) | Request::Control(ControlRequest::Announce(_)));
    if !is_for_tablets || address.is_forwarded || asked.core != shard.id() || check_member(shard, &asked.from).is_err()
    {
        let shard = shard.clone();
        return Ok(Handling::Pending(Box::pin(async move { answer(&shard, &asked, address, request).await })));
    }
    // Before the read barrier, whose messages carry the timestamp to the other replicas.
    shard.sequencer().shared().saw(request.timestamp());
    let handling = shard.router().start_here(address.tablet, request);
    Ok(if seldom_waits { handling.advance() } else { handling })
}

/// Any other call. What is rare is boxed: every request would have to have room for it.
async fn answer(shard: &Shard, asked: &transport::Request, address: Address, request: Request) -> Result<Response> {
    let (router, Address { tablet, is_forwarded }) = (shard.router(), address);
    if is_forwarded {
        shard.sequencer().shared().saw(request.timestamp());
        return boxed(router.send(tablet, Origin::OtherNode, request, None)).await;
    }
    let is_own = |change: &Change| matches!(change, Change::Join(joining) if joining.member.name == *asked.from.name);
    let to_system = |request| Box::pin(router.send(CLUSTER_SYSTEM_TABLET, Origin::ThisNode, request, None));
    let is_behind =
        |version: u64| asked.from.affiliation.cluster == router.topology().id && version < router.topology().version;
    match (check_member(shard, &asked.from), &request) {
        (Ok(()), Request::Control(ControlRequest::Announce(call))) => {
            let known = call.heartbeat.topology;
            let answer = router.send_to_core(asked.core, tablet, request).await;
            // A sender that asks the wrong core may have missed that the system tablet has moved.
            let newer = Some(router.topology()).filter(|topology| topology.version > known);
            answer.or_else(|error| newer.map(|newer| Response::Control(ControlReply::Announce(newer))).ok_or(error))
        }
        (Ok(()), _) => {
            shard.sequencer().shared().saw(request.timestamp());
            router.send_to_core(asked.core, tablet, request).await
        }
        // A node that is no member does not know where the system tablet is.
        (Err(_), Request::Control(ControlRequest::ChangeTopology(call))) if is_own(&call.change) => {
            to_system(request).await
        }
        (Err(_), Request::Control(ControlRequest::Announce(_))) => to_system(request).await,
        // So a node learns at once that it was removed, even if it knows no replica of the system tablet any more.
        (Err(_), Request::Core(CoreRequest::Ping(call))) if is_behind(call.topology) => {
            Ok(Response::Core(CoreReply::Ping(Some(router.topology()))))
        }
        (Err(_), Request::Core(CoreRequest::PingWithClock(call))) if is_behind(call.topology) => {
            Ok(Response::Core(CoreReply::PingWithClock((Some(router.topology()), shard.env().wall_micros()))))
        }
        (Err(stranger), _) => Err(stranger),
    }
}

/// Hands a part of a tablet snapshot to a core of this node.
async fn install_snapshot_part(shard: &Shard, core: ShardId, part: Bytes) -> Result<Bytes> {
    match shard.tablets().raft() {
        Some(replicas) if core == shard.id() => replicas.take_part(part).await,
        _ => shard.router().call_core(core, calls::InstallSnapshotPart { part: part.to_vec() }).await.map(Bytes::from),
    }
}

/// A certificate alone makes no member: it may be of a node that has left.
fn check_member(shard: &Shard, peer: &Peer) -> Result<()> {
    if shard.router().network().ok_or_else(just_started)?.is_member(peer) {
        return Ok(());
    }
    // It may be one that this node has not heard of yet.
    let message = format!("node \"{}\" is no member of the cluster, as far as this node knows", peer.name);
    Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message))
}

async fn stream(shard: &Shard, request: transport::Request, mut chunks: Chunks) {
    // A fragment may work for long, or wait for a lock, without having anything to send.
    let abandoned = chunks.abandoned();
    let end = future::or(async { Err(abandoned.await) }, run(shard, &request, &mut chunks)).await;
    let sent = send::<Result<Box<Summary>>>(&mut chunks, &end).await;
    chunks.finish(sent);
}

async fn run(shard: &Shard, request: &transport::Request, chunks: &mut Chunks) -> Result<Box<Summary>> {
    check_member(shard, &request.from)?;
    let Address { tablet, is_forwarded } = codec::address(&request.body)?;
    let fragment: FragmentRequest = match read(shard, &request.body) {
        // The sender may have received a schema change first, and would use up its attempts before it arrives here.
        Err(error) if error.is_stale_catalog() && !error.has_outdated_sender() => {
            boxed(shard.control().try_refresh_catalog()).await;
            read(shard, &request.body)?
        }
        outcome => outcome?,
    };
    shard.sequencer().shared().saw(fragment.time());
    let context = fragment.context.clone();
    let mut stream = match is_forwarded {
        true => shard.fragments().start_forwarded(tablet, fragment).await?,
        false => shard.fragments().start_on(request.core, tablet, fragment).await?,
    };
    // The reader has work of its own to begin.
    chunks.send(Bytes::from_static(&[0; 4])).await?;
    while let Some(batch) = stream.next().await? {
        // As a batch and encoded, for as long as the reader takes.
        let _held = shard.scratch().budget().hold_result(2 * batch.bytes());
        send::<Batch>(chunks, &batch).await?;
    }
    let mut summary = stream.summary();
    // What another core has said of settings is kept for a reader here, and there is none.
    summary.setting_changes.extend(context.take_setting_changes());
    Ok(Box::new(summary))
}

async fn send<T: codec::Message>(chunks: &mut Chunks, part: &T) -> Result<()> {
    let mut bytes = vec![0; 4];
    codec::encode(part, None, &mut bytes)?;
    let length = (bytes.len() - 4) as u32;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    chunks.send(Bytes::from(bytes)).await
}
