//! etcd, to compare with: its key-value calls (gRPC, version 3) over one HTTP/2 connection for each client.
//!
//! A key is the data set's prefix and the row's number in eight bytes, and a value is that of a record. A write is one Put, which
//! etcd answers after a majority of its members has synced it. A batch is one Txn, and an increment a read and a compare-and-set.

use super::{records, statements};
use crate::{
    operation::{Answer, Effect, Failure, Operation, Row},
    workload::{Plan, Workload},
};
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use std::sync::Arc;
use tokio::net::TcpStream;

/// Before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// etcd's default for `--max-txn-ops`.
pub const BATCH_MAX: u32 = 128;
/// Values of [`Compare::target`].
const COMPARE_VERSION: i32 = 0;
const COMPARE_VALUE: i32 = 3;

#[derive(Clone, PartialEq, Message)]
struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// A request for keys from one up to another, or to delete them.
#[derive(Clone, PartialEq, Message)]
struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
    /// 0: all. To delete, it means nothing.
    #[prost(int64, tag = "3")]
    limit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Found {
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
}

#[derive(Clone, PartialEq, Message)]
struct Pair {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<Step>,
}

/// A test for equality. A key that does not exist has version 0.
#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, optional, tag = "4")]
    version: Option<i64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    value: Option<Bytes>,
}

/// Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
struct Step {
    #[prost(message, optional, tag = "1")]
    range: Option<Range>,
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResult {
    #[prost(bool, tag = "2")]
    succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    steps: Vec<StepResult>,
}

#[derive(Clone, PartialEq, Message)]
struct StepResult {
    #[prost(message, optional, tag = "1")]
    found: Option<Found>,
}

/// A member of a cluster.
pub struct Etcd {
    address: String,
}

#[derive(Clone)]
pub struct Connection {
    requests: h2::client::SendRequest<Bytes>,
    address: String,
}

#[derive(Clone)]
pub struct Session {
    connection: Connection,
    plan: Arc<Plan>,
}

impl Etcd {
    pub fn new(address: &str) -> Result<Etcd, String> {
        match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
                Ok(Etcd { address: address.to_string() })
            }
            _ => Err(format!("etcd://{address}: give etcd://host:port")),
        }
    }

    pub fn name(&self) -> String {
        format!("etcd {}", self.address)
    }

    pub async fn clean_up(&self, plan: &Plan) -> Result<(), Failure> {
        let (prefix, end) = bounds(plan);
        self.open().await?.call("DeleteRange", &Range { key: prefix.into(), range_end: end.into(), limit: 0 }).await
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        Ok(Session { connection: self.open().await?, plan: plan.clone() })
    }

    pub async fn open(&self) -> Result<Connection, Failure> {
        let refused = |cause: String| Failure::new("connect", cause).reconnect();
        let stream = TcpStream::connect(&self.address).await.map_err(|cause| refused(cause.to_string()))?;
        stream.set_nodelay(true).map_err(|cause| refused(cause.to_string()))?;
        let (requests, connection) = h2::client::handshake(stream).await.map_err(|cause| refused(cause.to_string()))?;
        tokio::spawn(connection); // its error also reaches the client's next request
        Ok(Connection { requests, address: self.address.clone() })
    }
}

impl Session {
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match *operation {
            Operation::Read { id } => self.get(id).await.map(Answer::Row),
            Operation::Insert { id } => self.put(id, 0).await,
            Operation::Update { id, version } => self.put(id, version).await,
            Operation::ReadUpdate { id, version } => {
                let row = self.get(id).await?;
                self.put(id, version).await.map(|_| Answer::Row(row))
            }
            Operation::Increment { id } => self.increment(id).await,
            Operation::Scan { from, rows } => {
                let range =
                    Range { key: self.key(from), range_end: bounds(&self.plan).1.into(), limit: i64::from(rows) };
                let found: Found = self.connection.call("Range", &range).await?;
                self.rows(found.pairs)
            }
            Operation::ReadBatch { ref ids } => {
                let success = ids.iter().map(|id| Step { range: Some(only(self.key(*id))), put: None }).collect();
                let result: TxnResult = self.connection.call("Txn", &Txn { compare: Vec::new(), success }).await?;
                self.rows(result.steps.into_iter().filter_map(|step| step.found).flat_map(|found| found.pairs))
            }
            Operation::WriteBatch { ref ids, version } => self.put_all(ids, version).await,
            Operation::Load { from, to } => {
                let step = statements::insert_rows(&self.plan).min(BATCH_MAX.into());
                for first in (from..to).step_by(step as usize) {
                    self.put_all(&Vec::from_iter(first..(first + step).min(to)), 0).await.map_err(Failure::partial)?;
                }
                Ok(Answer::Written(to - from))
            }
            _ => Err(Failure::new("options", "etcd is not asked for this")),
        }
    }

    fn key(&self, id: u64) -> Bytes {
        [bounds(&self.plan).0, &id.to_be_bytes()].concat().into()
    }

    fn pair(&self, id: u64, version: u64) -> Put {
        Put { key: self.key(id), value: records::value(&self.plan.content, id, version).into() }
    }

    fn rows(&self, pairs: impl IntoIterator<Item = Pair>) -> Result<Answer, Failure> {
        let row = |pair: Pair| {
            let id = pair.key.strip_prefix(bounds(&self.plan).0).and_then(|id| id.try_into().ok());
            let id = id.ok_or_else(|| Failure::new("answer", "a key that the load tester did not write"))?;
            records::row(u64::from_be_bytes(id), &pair.value)
        };
        pairs.into_iter().map(row).collect::<Result<_, _>>().map(Answer::Rows)
    }

    async fn get(&mut self, id: u64) -> Result<Option<Row>, Failure> {
        let found = self.connection.get(self.key(id)).await.map_err(|it| Failure { effect: Effect::NotDone, ..it })?;
        found.map(|value| records::row(id, &value)).transpose()
    }

    async fn put(&mut self, id: u64, version: u64) -> Result<Answer, Failure> {
        self.connection.call("Put", &self.pair(id, version)).await.map(|()| Answer::Written(1))
    }

    async fn put_all(&mut self, ids: &[u64], version: u64) -> Result<Answer, Failure> {
        let success = ids.iter().map(|id| Step { range: None, put: Some(self.pair(*id, version)) }).collect();
        self.connection
            .call("Txn", &Txn { compare: Vec::new(), success })
            .await
            .map(|()| Answer::Written(ids.len() as u64))
    }

    async fn increment(&mut self, id: u64) -> Result<Answer, Failure> {
        let count =
            self.get(id).await?.ok_or_else(|| Failure::new("answer", format!("counter {id} is missing")))?.version;
        let (old, new) = (self.pair(id, count), self.pair(id, count + 1));
        match self.connection.compare_and_set(old.key, Some(old.value), new.value).await? {
            true => Ok(Answer::Written(1)),
            false => Err(Failure { retry: true, ..Failure::new("conflict", "another client changed the counter") }),
        }
    }
}

impl Connection {
    pub async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, Failure> {
        let mut found: Found = self.call("Range", &only(key)).await?;
        Ok(found.pairs.pop().map(|pair| pair.value))
    }

    pub async fn delete(&mut self, key: Bytes) -> Result<(), Failure> {
        self.call("DeleteRange", &only(key)).await
    }

    /// Writes the value if the key holds `old`, and returns whether it did.
    pub async fn compare_and_set(&mut self, key: Bytes, old: Option<Bytes>, value: Bytes) -> Result<bool, Failure> {
        let (target, version) = if old.is_some() { (COMPARE_VALUE, None) } else { (COMPARE_VERSION, Some(0)) };
        let compare = vec![Compare { target, key: key.clone(), version, value: old }];
        let success = vec![Step { range: None, put: Some(Put { key, value }) }];
        self.call("Txn", &Txn { compare, success }).await.map(|result: TxnResult| result.succeeded)
    }

    /// One call of the key-value service; gives the message that answers.
    async fn call<T: Message + Default>(&mut self, method: &str, message: &impl Message) -> Result<T, Failure> {
        let lost = |cause: h2::Error| Failure::new("lost", cause.to_string()).unknown().reconnect();
        let request = http::Request::post(format!("http://{}/etcdserverpb.KV/{method}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(());
        let request = request.map_err(|cause| Failure::new("options", cause.to_string()))?;
        std::future::poll_fn(|context| self.requests.poll_ready(context)).await.map_err(lost)?;
        let (answer, mut body) = self.requests.send_request(request, false).map_err(lost)?;
        body.send_data(framed(message), true).map_err(lost)?;
        let (head, mut body) = answer.await.map_err(lost)?.into_parts();
        let mut bytes = BytesMut::new();
        while let Some(chunk) = body.data().await {
            let chunk = chunk.map_err(lost)?;
            body.flow_control().release_capacity(chunk.len()).map_err(lost)?;
            bytes.extend_from_slice(&chunk);
        }
        // An answer without a body has its trailers in the head.
        let trailers = body.trailers().await.map_err(lost)?.unwrap_or(head.headers);
        let text = |name: &'static str| trailers.get(name).and_then(|value: &http::HeaderValue| value.to_str().ok());
        match text("grpc-status") {
            Some("0") if bytes.len() >= PREFIX_BYTES => T::decode(bytes.split_off(PREFIX_BYTES).freeze())
                .map_err(|cause| Failure::new("answer", cause.to_string()).unknown()),
            status => {
                let (status, message) = (status.unwrap_or("none"), text("grpc-message").unwrap_or_default());
                // Whatever it says, it may have been passed on to the leader.
                Err(Failure::new(format!("grpc {status}"), message).unknown())
            }
        }
    }
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    bytes.extend_from_slice(&message.encode_to_vec());
    bytes.freeze()
}

/// The prefix of the data set's keys, and the first key after them.
fn bounds(plan: &Plan) -> (&'static [u8], &'static [u8]) {
    match plan.workload {
        Workload::Counter => (b"loadtest-counters/", b"loadtest-counters0"),
        _ => (b"loadtest/", b"loadtest0"),
    }
}

fn only(key: Bytes) -> Range {
    Range { key, ..Range::default() }
}
