//! The commands' HTTP client: one request a connection, bounded in size and time. hyper speaks the protocol, and the calling
//! thread polls it.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "times a request of a command"))]

use super::{
    endpoint::Endpoint,
    stream::{self, Stream},
};
use crate::{Error, Result, base::sqlstate::SqlState};
use bytes::Bytes;
use futures_lite::future::or;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request,
    client::conn::http1,
    header::{ACCEPT, AUTHORIZATION, CONNECTION, HOST, HeaderValue},
    rt::ReadBufCursor,
};
use serde_json::Value;
use std::{
    future::pending,
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// What changes a cluster may have to wait for a new leader.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// For a request that carries or fetches rows.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest one is a piece of a backup.
const ANSWER_BYTES_MAX: usize = 128 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Status code and body.
pub struct Answer {
    pub status: u16,
    pub body: String,
}

impl Answer {
    /// The node's SQLSTATE, if the body has one.
    fn state(&self) -> Option<SqlState> {
        SqlState::from_text(serde_json::from_str::<Value>(&self.body).ok()?["error"]["code"].as_str()?)
    }

    /// The error that the body describes, under a SQLSTATE that gives exit status 1.
    pub fn error(&self) -> Error {
        self.error_as(SqlState::INVALID_PARAMETER_VALUE)
    }

    fn error_as(&self, state: SqlState) -> Error {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        let word = |name: &str| body["error"][name].as_str().filter(|word| !word.is_empty()).map(str::to_string);
        let message = word("message").unwrap_or_else(|| format!("the node answered {}", self.status));
        let mut error = Error::new(state, message);
        if let Some(detail) = word("detail") {
            error = error.with_detail(detail);
        }
        match word("hint") {
            Some(hint) => error.with_hint(hint),
            None => error,
        }
    }
}

/// Fetches `path`. Fails with 08006 when nobody answers there, and with the node's error if it refuses the credentials.
pub fn get(address: &Endpoint, path: &str) -> Result<Answer> {
    exchange(address, path, None, TIMEOUT)
}

/// Has a node carry out the command behind `path`; what it refuses comes back as the error it is.
pub fn post(address: &Endpoint, path: &str) -> Result<Value> {
    let answer = exchange(address, path, Some(Vec::new()), COMMAND_TIMEOUT)?;
    match answer.status {
        200 => Ok(serde_json::from_str(&answer.body).unwrap_or_default()),
        _ => Err(answer.error()),
    }
}

/// As [`post`] with a body. An error keeps the node's SQLSTATE, so that the caller can decide whether to retry.
pub fn post_bytes(address: &Endpoint, path: &str, body: Vec<u8>) -> Result<Value> {
    let answer = exchange(address, path, Some(body), TRANSFER_TIMEOUT)?;
    match answer.status {
        200 => Ok(serde_json::from_str(&answer.body).unwrap_or_default()),
        _ => Err(answer.error_as(answer.state().unwrap_or(SqlState::INVALID_PARAMETER_VALUE))),
    }
}

/// A POST if there is a `body`, and otherwise a GET.
fn exchange(address: &Endpoint, path: &str, body: Option<Vec<u8>>, timeout: Duration) -> Result<Answer> {
    let authorization = address.identity(path)?.header();
    let answer = talk(address, authorization, path, body, timeout).map_err(|cause| failed(address, path, &cause))?;
    match answer.status {
        // A command that goes on without credentials makes do with the routes that are open.
        401 if !address.is_anonymous() => Err(address.refused(answer.error())),
        403 | 429 => Err(answer.error()),
        _ => Ok(answer),
    }
}

/// `GET /login`, before a request for `path`.
pub fn ask_login(address: &Endpoint, authorization: Option<&HeaderValue>, path: &str) -> Result<Answer> {
    talk(address, authorization, "/login", None, TIMEOUT).map_err(|cause| failed(address, path, &cause))
}

fn failed(address: &Endpoint, path: &str, cause: &Failure) -> Error {
    if let Some(cause) = cause.downcast_ref::<io::Error>() {
        if let Some(error) = stream::untrusted(address, cause) {
            return error;
        }
        if let Some(rustls::Error::InvalidMessage(_)) = cause.get_ref().and_then(|inner| inner.downcast_ref()) {
            return stream::no_tls(address);
        }
    }
    let scheme = if address.tls.is_some() { "https" } else { "http" };
    Error::new(SqlState::CONNECTION_FAILURE, format!("no answer from {scheme}://{address}{path}: {cause}")).with_hint(
        match address.is_local {
            true => {
                "Is a node running there? Start one with `distdb start`, or select another with --host and --http-port."
            }
            false => {
                "Is a node running there, with --listen and a password? Select another with --host and --http-port."
            }
        },
    )
}

/// False only if a connection is refused: a busy node may be slow to accept one.
pub fn is_listening(address: &Endpoint) -> bool {
    !TcpStream::connect_timeout(&address.socket, TIMEOUT)
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

fn connect(address: &Endpoint) -> io::Result<Stream> {
    let tcp = TcpStream::connect_timeout(&address.socket, TIMEOUT)?;
    let Some(config) = &address.tls else { return Ok(Stream::plain(tcp)) };
    tcp.set_nodelay(true)?;
    tcp.set_read_timeout(Some(TIMEOUT))?;
    Stream::tls(tcp, config, &address.host)
}

fn talk(
    address: &Endpoint,
    authorization: Option<&HeaderValue>,
    path: &str,
    body: Option<Vec<u8>>,
    timeout: Duration,
) -> Result<Answer, Failure> {
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let request = Request::builder().method(method).uri(path).header(HOST, address.to_string());
    let request = request.header(ACCEPT, "*/*").header(CONNECTION, "close").header("x-distdb-command", "1");
    let mut request = request.body(Full::new(Bytes::from(body.unwrap_or_default())))?;
    request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value.clone())));
    let stream = connect(address)?;
    let tcp = stream.tcp().try_clone()?;
    tcp.set_write_timeout(Some(timeout))?;
    tcp.set_nonblocking(true)?;
    block_on(&tcp, timeout, async {
        let (mut sender, connection) = http1::handshake(Socket(stream)).await?;
        let asking = async {
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
            Ok(Answer { status: head.status.as_u16(), body: String::from_utf8_lossy(&body).into_owned() })
        };
        // The end of the body may still be on its way to `asking` when the connection has ended.
        let driving = async {
            connection.await?;
            pending().await
        };
        or(asking, driving).await
    })
}

/// Polls `work` whenever it has woken itself or `stream` has something to read.
fn block_on<T>(
    stream: &TcpStream,
    timeout: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let woken = Arc::new(Woken::default());
    let (mut work, waker, began) = (pin!(work), Waker::from(woken.clone()), Instant::now());
    loop {
        if let Poll::Ready(outcome) = work.as_mut().poll(&mut Context::from_waker(&waker)) {
            return outcome;
        }
        let left = timeout.saturating_sub(began.elapsed());
        if left.is_zero() {
            return Err(io::Error::from(ErrorKind::TimedOut).into());
        }
        if !woken.0.swap(false, Ordering::Relaxed) {
            stream.set_read_timeout(Some(left))?;
            stream.set_nonblocking(false)?;
            // After a timeout the next turn fails, and a broken connection fails hyper's next read.
            let _ = stream.peek(&mut [0]);
            stream.set_nonblocking(true)?;
        }
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A socket for hyper. It needs no waker, because writes block and [`block_on`] watches for something to read.
struct Socket(Stream);

impl Socket {
    fn blocking<T>(&mut self, write: impl FnOnce(&mut Stream) -> io::Result<T>) -> io::Result<T> {
        self.0.tcp().set_nonblocking(false)?;
        let written = write(&mut self.0);
        self.0.tcp().set_nonblocking(true)?;
        written.map_err(|cause| if cause.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { cause })
    }
}

fn unless_blocked<T>(outcome: io::Result<T>) -> Poll<io::Result<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        outcome => Poll::Ready(outcome),
    }
}

impl hyper::rt::Read for Socket {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, mut into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        let mut buffer = [0; 8 << 10];
        let room = into.remaining().min(buffer.len());
        unless_blocked(self.0.read(&mut buffer[..room])).map_ok(|count| into.put_slice(&buffer[..count]))
    }
}

impl hyper::rt::Write for Socket {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.blocking(|stream| stream.write(bytes)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.blocking(Stream::flush))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The node may have closed first, which does not spoil its answer.
        let _ = self.0.tcp().shutdown(Shutdown::Write);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// What a request gets from a server that sends `reply` and then closes, or stays silent if there is none.
    fn ask(reply: Option<&'static str>) -> Result<(u16, String), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
            match reply {
                Some(reply) => stream.write_all(reply.as_bytes()).unwrap(),
                None => drop(stream.read_to_end(&mut Vec::new())),
            }
        });
        let answer = talk(
            &Endpoint::local(address),
            None,
            "/",
            None,
            Duration::from_millis(if reply.is_some() { 60_000 } else { 200 }),
        );
        server.join().unwrap();
        answer.map(|answer| (answer.status, answer.body))
    }

    #[test]
    fn only_a_whole_response_is_an_answer() {
        let plain = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\n\r\nno";
        assert_eq!(ask(Some(plain)).unwrap(), (503, "no".into()));
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n";
        assert_eq!(ask(Some(chunked)).unwrap(), (200, "abcd".into()));
        for broken in [None, Some(""), Some("SSH-2.0"), Some("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na")] {
            assert!(ask(broken).is_err(), "{broken:?}");
        }
    }
}
