//! One HTTP connection: drives hyper, reads bodies, runs handlers and enforces the time limits.
//!
//! hyper drops the future of a request when its client disconnects. A handler must not stop at an arbitrary point, such as between
//! the two phases of a commit, so the connection owns the handler's future and finishes it after hyper has returned.
//!
//! hyper's own timers need clocks that cross threads. The connection keeps one deadline instead.

use super::{
    budget::Reservation,
    context::{Context, LocalFuture},
    request::{Disconnect, Request},
    response::{Payload, Response},
    serve::Options,
    stream::Stream,
};
use crate::{base::sqlstate::SqlState, env::Socket, error::Error};
use bytes::Bytes;
use futures_lite::{AsyncReadExt, future::or};
use http_body_util::BodyExt;
use hyper::{
    StatusCode,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderValue},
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
/// A body gets one more second for so many bytes.
const BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// How long the rest of a refused body is read and discarded. Closing at once would reset the connection, and a client that is
/// still sending would never see the response.
const LINGER_MAX: Duration = Duration::from_secs(5);

struct Connection<'a> {
    context: &'a Rc<Context>,
    options: &'a Options,
    /// When the client is given up. `None` while the client waits for the node.
    deadline: Cell<Option<Duration>>,
    handler: RefCell<Option<LocalFuture<crate::Result<Response>>>>,
    disconnect: Disconnect,
    has_unread_body: Cell<bool>,
}

/// Serves a connection until it ends.
pub(super) async fn serve(context: &Rc<Context>, options: &Options, mut socket: Socket) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let (deadline, handler, disconnect, has_unread_body) = Default::default();
    let connection = &Connection { context, options, deadline, handler, disconnect, has_unread_body };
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

impl Connection<'_> {
    async fn exchange(&self, request: hyper::Request<Incoming>) -> hyper::Response<Payload> {
        self.has_unread_body.set(!request.body().is_end_stream());
        let mut response = self.respond(request).await.unwrap_or_else(|refusal| refusal);
        if self.has_unread_body.get() {
            response = response.with_header(CONNECTION, HeaderValue::from_static("close"));
        }
        // A response that holds memory must be read sooner than the next request must come.
        let is_large = response.body_bytes() > BYTES_PER_SECOND_MIN;
        let time = if is_large { self.options.idle_time_max } else { self.options.keep_alive_max };
        self.allow(time, response.body_bytes());
        response.into_hyper()
    }

    /// The handler's response, or the refusal of a request that reaches none.
    async fn respond(&self, request: hyper::Request<Incoming>) -> Result<Response, Response> {
        let (head, body) = request.into_parts();
        let route = self.context.table.find(&head)?;
        let (body, memory) = self.read_body(body).await?;
        self.has_unread_body.set(false);
        self.deadline.set(None);
        let request = Request::new(self.context, route.path, head, (body, memory), self.disconnect.clone());
        self.handler.replace(Some(route.start(request, self.context.enter())));
        let outcome = poll_fn(|task| match self.handler.borrow_mut().as_mut() {
            Some(handler) => handler.as_mut().poll(task),
            None => Poll::Pending,
        });
        let outcome = outcome.await;
        self.handler.take();
        Ok(outcome?)
    }

    async fn read_body(&self, mut body: Incoming) -> Result<(Bytes, Reservation), Response> {
        let Context { env, budget, .. } = &**self.context;
        if body.is_end_stream() {
            return Ok((Bytes::new(), budget.reservation()));
        }
        let announced = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        check_size(announced.unwrap_or(0))?;
        self.deadline.set(None);
        // A handler makes one copy of what it parses.
        let mut memory = budget.reserve(env, 2 * announced.unwrap_or(0)).await?;
        self.allow(self.options.idle_time_max, announced.unwrap_or(BODY_BYTES_MAX));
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
            check_size(bytes.len() + data.len())?;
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

fn check_size(body_bytes: usize) -> Result<(), Response> {
    if body_bytes <= BODY_BYTES_MAX {
        return Ok(());
    }
    let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the body of the request is too large")
        .with_hint(format!("Send at most {} MiB.", BODY_BYTES_MAX >> 20));
    Err(Response::error(StatusCode::PAYLOAD_TOO_LARGE, &error))
}
