//! What a handler returns, and how errors become statuses.

use super::budget::Reservation;
use crate::{
    base::sqlstate::SqlState,
    error::{Effect, Error, Result},
};
use bytes::Bytes;
use hyper::{
    StatusCode,
    body::{Body, Frame, SizeHint},
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

pub(super) const JSON_TYPE: &str = "application/json";
/// hyper copies what it is given, so a large body is handed over in pieces.
const FRAME_BYTES_MAX: usize = 64 << 10;

/// A complete response. It is boxed because it also travels as the error of a `Result`.
pub(super) struct Response(Box<hyper::Response<Payload>>);

impl Response {
    /// A response with status 200 that must not be cached.
    pub fn new(content_type: &'static str, body: impl Into<Bytes>) -> Response {
        Response(Box::new(hyper::Response::new(Payload { bytes: body.into(), memory: None })))
            .with_header(CONTENT_TYPE, HeaderValue::from_static(content_type))
            .with_header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
            .with_header(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"))
    }

    /// Status 200 with a JSON body.
    pub fn json(body: &impl Serialize) -> Result<Response> {
        let mut bytes =
            serde_json::to_vec(body).map_err(|cause| Error::internal("cannot encode a response").with_cause(cause))?;
        bytes.push(b'\n');
        Ok(Response::new(JSON_TYPE, bytes))
    }

    /// An error under another status than that of its SQLSTATE.
    pub fn error(status: StatusCode, error: &Error) -> Response {
        Response::of_error_object(status, &error_object(status, error))
    }

    /// An error with its `position` in a SQL text, and the notices that came before it.
    pub fn sql_error(error: Error, notices: Option<Value>) -> Response {
        let error = for_client(error);
        let status = status_of(error.state());
        let mut object = error_object(status, &error);
        object["position"] = error.position().into();
        if let Some(notices) = notices {
            object["notices"] = notices;
        }
        Response::of_error_object(status, &object)
    }

    fn of_error_object(status: StatusCode, object: &Value) -> Response {
        Response::new(JSON_TYPE, format!("{{\"error\":{object}}}\n")).with_status(status)
    }

    pub fn with_status(mut self, status: StatusCode) -> Response {
        *self.0.status_mut() = status;
        self
    }

    /// Sets a header, replacing its former value.
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Response {
        self.0.headers_mut().insert(name, value);
        self
    }

    /// Keeps `memory` reserved until the body has been sent.
    pub fn with_memory(mut self, memory: Reservation) -> Response {
        self.0.body_mut().memory = Some(memory);
        self
    }

    pub fn body_bytes(&self) -> usize {
        self.0.body().bytes.len()
    }

    pub fn into_hyper(self) -> hyper::Response<Payload> {
        *self.0
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        let error = for_client(error);
        Response::error(status_of(error.state()), &error)
    }
}

/// A lost connection between nodes (08006) is not the client's mistake, which its class would say.
fn for_client(error: Error) -> Error {
    if error.state() != SqlState::CONNECTION_FAILURE {
        return error;
    }
    let (state, hint) = match error.effect() {
        Effect::NotDone => (SqlState::CANNOT_CONNECT_NOW, "Send the request again."),
        Effect::Unknown => (SqlState::STATEMENT_COMPLETION_UNKNOWN, "Check whether the request has taken effect."),
    };
    let lost = Error::new(state, "a part of the cluster was lost while the request ran");
    lost.with_detail(error.message()).with_hint(hint).with_effect(error.effect())
}

fn error_object(status: StatusCode, error: &Error) -> Value {
    json!({
        "status": status.as_u16(),
        "code": error.state().as_str(),
        "message": error.message(),
        "detail": error.detail(),
        "hint": error.hint(),
        "effect": if error.effect() == Effect::NotDone { "not_done" } else { "unknown" },
    })
}

fn status_of(state: SqlState) -> StatusCode {
    match (state.as_str(), state.as_str().get(..2).unwrap_or_default()) {
        (_, "28") => StatusCode::UNAUTHORIZED,
        ("42501", _) => StatusCode::FORBIDDEN,
        ("02000" | "42P01" | "42704", _) => StatusCode::NOT_FOUND,
        ("40001" | "40P01" | "42P07", _) | (_, "23" | "25" | "55") => StatusCode::CONFLICT,
        ("57P01" | "57P03", _) | (_, "53") => StatusCode::SERVICE_UNAVAILABLE,
        ("40003" | "57014", _) => StatusCode::GATEWAY_TIMEOUT,
        (_, "XX" | "58") => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// The body of a response.
pub(super) struct Payload {
    bytes: Bytes,
    memory: Option<Reservation>,
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let count = self.bytes.len().min(FRAME_BYTES_MAX);
        if count == self.bytes.len() {
            drop(self.memory.take());
        }
        Poll::Ready((count > 0).then(|| Ok(Frame::data(self.bytes.split_to(count)))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes.len() as u64)
    }
}
