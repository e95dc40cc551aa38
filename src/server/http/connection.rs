//! One HTTP connection: drives hyper, reads bodies, runs handlers and enforces the time limits.
//!
//! hyper drops the future of a request when its client disconnects. A handler must not stop at an arbitrary point, such as between
//! the two phases of a commit, so the connection owns the handler's future and finishes it after hyper has returned.
//!
//! hyper's own timers need clocks that cross threads. The connection keeps one deadline instead.

use super::{
    budget::Reservation,
    context::{Context, LocalFuture},
    guard::Guard,
    request::{Disconnect, Request},
    response::{Payload, Response},
    serve::Options,
    stream::{Peekable, Stream},
};
use crate::{
    base::sqlstate::SqlState,
    env::Socket,
    error::Error,
    server::{
        auth::{Remote, Stranger},
        tls,
    },
};
use bytes::Bytes;
use futures_lite::{AsyncReadExt, future::or};
use http_body_util::BodyExt;
use hyper::{
    Method, StatusCode,
    body::{Body, Incoming},
    header::{CONNECTION, CONTENT_RANGE, HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    future::poll_fn,
    rc::Rc,
    task::Poll,
    time::Duration,
};

/// Bytes of a request's head. It holds the longest URL that hyper takes.
const HEAD_BYTES_MAX: usize = 80 << 10;
const HEADERS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 64 << 20;
/// It holds the longest row with its key.
const RESTORE_BODY_BYTES_MAX: usize = crate::base::limits::ROW_BYTES_MAX + (1 << 20);
/// The body of a request without credentials, on a node that has some.
const OPEN_BODY_BYTES_MAX: usize = 16 << 10;
/// The first byte of a TLS handshake. No HTTP method begins with it.
const TLS_HANDSHAKE: u8 = 22;
/// A body gets one more second for so many bytes.
const BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// How long the rest of a refused body is read and discarded. Closing at once would reset the connection, and a client that is
/// still sending would never see the response.
const LINGER_MAX: Duration = Duration::from_secs(5);

struct Connection<'a> {
    context: &'a Rc<Context>,
    options: &'a Options,
    guard: Rc<Guard>,
    /// When the client is given up. `None` while the client waits for the node.
    deadline: Cell<Option<Duration>>,
    handler: RefCell<Option<LocalFuture<crate::Result<Response>>>>,
    disconnect: Disconnect,
    has_unread_body: Cell<bool>,
}

/// Serves a connection until it ends.
pub(super) async fn serve(
    context: &Rc<Context>,
    options: &Options,
    socket: Socket,
    (remote, stranger): (Remote, Stranger),
) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let Some(Ok(mut socket)) = context.env.timeout(options.idle_time_max, negotiate(context, socket)).await else {
        return;
    };
    let guard = Rc::new(Guard::new(remote, socket.tls_info(), stranger));
    let (deadline, handler, disconnect, has_unread_body) = Default::default();
    let connection = &Connection { context, options, guard, deadline, handler, disconnect, has_unread_body };
    connection.allow(options.idle_time_max, 0);
    let service = service_fn(|request| async move { Ok::<_, Infallible>(connection.exchange(request).await) });
    let mut builder = http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX).half_close(false);
    let serving = async {
        if let Err(error) = builder.serve_connection(Stream::new(&mut socket), service).await {
            tracing::debug!(%error, "an HTTP connection failed");
        }
    };
    or(serving, connection.expired()).await;
    if let Some(handler) = connection.handler.take() {
        drop(socket);
        connection.disconnect.set();
        drop(handler.await);
    } else if connection.has_unread_body.get() {
        let mut discarded = vec![0; HEAD_BYTES_MAX];
        let discarding = async {
            while let Ok(1..) = socket.read(&mut discarded).await {
                context.env.yield_if_needed().await;
            }
        };
        context.env.timeout(LINGER_MAX, discarding).await;
    }
}

/// Runs the TLS handshake if the node has a certificate and the client begins one.
async fn negotiate(context: &Context, socket: Socket) -> std::io::Result<tls::Stream<Peekable<Socket>>> {
    let (security, mut socket) = (&context.authenticator.security, Peekable::new(socket));
    // A password that was just set brings a certificate with it.
    security.is_required(context.coordinator_for_logins().as_ref().ok());
    let Some(certificate) = security.tls() else { return Ok(tls::Stream::Plain(socket)) };
    let (first, mut stream) = (socket.peek().await?, tls::Stream::Plain(socket));
    if first == TLS_HANDSHAKE {
        stream.start_tls(&certificate).await?;
    }
    Ok(stream)
}

/// Refuses a request that must not run unless a header's condition holds, since no route checks one. A read may ignore
/// `If-None-Match`, because the whole answer is right too.
fn check_conditions(head: &Parts) -> crate::Result<()> {
    let has = |name: &hyper::header::HeaderName| head.headers.contains_key(name);
    let is_read = head.method == Method::GET || head.method == Method::HEAD;
    let of_writes = || [IF_NONE_MATCH, CONTENT_RANGE].into_iter().find(|name| !is_read && has(name));
    let Some(name) = [IF_MATCH, IF_UNMODIFIED_SINCE].into_iter().find(has).or_else(of_writes) else { return Ok(()) };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("the header {name} is not supported"))
        .with_hint("To change a record under a condition, read and write it in one transaction (POST /transactions)."))
}

impl Connection<'_> {
    async fn exchange(&self, request: hyper::Request<Incoming>) -> hyper::Response<Payload> {
        self.has_unread_body.set(!request.body().is_end_stream());
        let mut response = self.respond(request).await.unwrap_or_else(|refusal| refusal);
        if self.has_unread_body.get() {
            response = response.with_header(CONNECTION, HeaderValue::from_static("close"));
        }
        // A response that holds memory must be read sooner than the next request must come.
        let is_large = response.body_bytes() > BYTES_PER_SECOND_MIN;
        let is_stranger = self.guard.is_stranger() && self.context.authenticator.security.is_required(None);
        let time = if is_large || is_stranger { self.options.idle_time_max } else { self.options.keep_alive_max };
        self.allow(time, response.body_bytes());
        response.into_hyper()
    }

    /// The handler's response, or the refusal of a request that reaches none.
    async fn respond(&self, request: hyper::Request<Incoming>) -> Result<Response, Response> {
        let (head, body) = request.into_parts();
        let route = self.context.table.find(&head)?;
        let principal = self.guard.admit(self.context, route, &head).await?;
        check_conditions(&head)?;
        let bytes_max = match principal {
            None => OPEN_BODY_BYTES_MAX,
            Some(_) if route.path == "/restore/write" => RESTORE_BODY_BYTES_MAX,
            Some(_) => BODY_BYTES_MAX,
        };
        let (body, memory) = self.read_body(body, bytes_max).await?;
        self.has_unread_body.set(false);
        self.deadline.set(None);
        let request = Request::new(
            self.context,
            route.path,
            head,
            (body, memory),
            (self.guard.clone(), principal),
            self.disconnect.clone(),
        );
        self.handler.replace(Some(route.start(request, self.context.enter())));
        let outcome = poll_fn(|task| match self.handler.borrow_mut().as_mut() {
            Some(handler) => handler.as_mut().poll(task),
            None => Poll::Pending,
        });
        let outcome = outcome.await;
        self.handler.take();
        Ok(outcome?)
    }

    async fn read_body(&self, mut body: Incoming, bytes_max: usize) -> Result<(Bytes, Reservation), Response> {
        let Context { env, budget, .. } = &**self.context;
        if body.is_end_stream() {
            return Ok((Bytes::new(), budget.reservation()));
        }
        let announced = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        check_size(announced.unwrap_or(0), bytes_max)?;
        self.deadline.set(None);
        // A handler makes one copy of what it parses.
        let mut memory = budget.reserve(env, 2 * announced.unwrap_or(0)).await?;
        self.allow(self.options.idle_time_max, announced.unwrap_or(bytes_max));
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|cause| {
                Error::new(SqlState::PROTOCOL_VIOLATION, "the body of the request cannot be read")
                    .with_detail(cause.to_string())
            })?;
            let Ok(data) = frame.into_data() else { continue };
            if Some(data.len()) == announced {
                return Ok((data, memory));
            }
            check_size(bytes.len() + data.len(), bytes_max)?;
            memory.grow_to(2 * (bytes.len() + data.len()))?;
            bytes.reserve(announced.unwrap_or(0).saturating_sub(bytes.len()));
            bytes.extend_from_slice(&data);
            env.yield_if_needed().await;
        }
        Ok((bytes.into(), memory))
    }

    /// Gives the client `time` from now, and more to transfer `bytes`.
    fn allow(&self, time: Duration, bytes: usize) {
        let transfer = Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64);
        self.deadline.set(Some(self.context.env.now() + time + transfer));
    }

    /// Resolves when the deadline has passed. It wakes only now and then, so that a request sets no timer.
    async fn expired(&self) {
        let (env, period) = (&self.context.env, self.options.idle_time_max);
        loop {
            let left = self.deadline.get().map_or(period, |deadline| deadline.saturating_sub(env.now()));
            if left.is_zero() {
                return;
            }
            env.sleep(left.min(period)).await;
        }
    }
}

fn check_size(body_bytes: usize, bytes_max: usize) -> Result<(), Response> {
    if body_bytes <= bytes_max {
        return Ok(());
    }
    let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the body of the request is too large").with_hint(
        match bytes_max >> 20 {
            0 => format!("Send at most {} KiB without credentials.", bytes_max >> 10),
            mib => format!("Send at most {mib} MiB."),
        },
    );
    Err(Response::error(StatusCode::PAYLOAD_TOO_LARGE, &error))
}
