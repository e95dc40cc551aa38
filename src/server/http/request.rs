//! A request as its handler sees it.

use super::{
    budget::Reservation,
    context::{Answers, Context},
    guard::{Guard, no_credentials},
    parameters::{Parameters, invalid, percent_decode, shorten, utf8},
};
use crate::{
    base::sqlstate::SqlState,
    coordinator::{Coordinator, Principal, Privileges, TableName},
    env::{Env, signal::Signal},
    error::{Error, Result},
    server::auth::Authenticator,
};
use bytes::Bytes;
use hyper::{HeaderMap, Uri, http::request::Parts};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Map;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The deepest nesting of arrays and objects in a body.
const JSON_DEPTH_MAX: usize = 100;
/// Memory that the arrays and objects of one body may take once they are parsed.
const JSON_TREE_BYTES_MAX: usize = 64 << 20;

/// A request whose body has been read.
pub(super) struct Request {
    context: Rc<Context>,
    /// The path of its route, with the names of the parameters.
    template: &'static str,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
    memory: RefCell<Reservation>,
    guard: Rc<Guard>,
    principal: Option<Principal>,
    disconnect: Disconnect,
}

impl Request {
    pub fn new(
        context: &Rc<Context>,
        template: &'static str,
        head: Parts,
        (body, memory): (Bytes, Reservation),
        (guard, principal): (Rc<Guard>, Option<Principal>),
        disconnect: Disconnect,
    ) -> Request {
        let (context, memory) = (context.clone(), RefCell::new(memory));
        Request { context, template, uri: head.uri, headers: head.headers, body, memory, guard, principal, disconnect }
    }

    pub fn env(&self) -> &Env {
        &self.context.env
    }

    pub fn answers(&self) -> &Answers {
        &self.context.answers
    }

    /// The coordinator of this core; 57P03 while the node starts or stops.
    pub fn coordinator(&self) -> Result<Coordinator> {
        (self.context.answers.coordinator)()
    }

    /// Who makes the request; 28000 if it has reached an open route without the credentials that the node requires.
    pub fn principal(&self) -> Result<&Principal> {
        self.principal.as_ref().ok_or_else(no_credentials)
    }

    /// The coordinator, if the principal may read a table; otherwise 42501.
    pub async fn reader_of(&self, table: &TableName) -> Result<Coordinator> {
        let coordinator = self.coordinator()?;
        coordinator.access().check_table(self.principal()?, table, Privileges::SELECT).await?;
        Ok(coordinator)
    }

    /// As [`Request::coordinator`], but also while the node stops.
    pub fn coordinator_for_logins(&self) -> Result<Coordinator> {
        self.context.coordinator_for_logins()
    }

    pub fn authenticator(&self) -> &Authenticator {
        &self.context.authenticator
    }

    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// This core's value of type `T`, which lasts until the node stops.
    pub fn state<T: Default + 'static>(&self) -> Rc<T> {
        self.context.state()
    }

    /// A reservation of this core's memory, for a large response. It takes over the charge for the request's body.
    pub fn reservation(&self) -> Reservation {
        self.memory.replace(self.context.budget.reservation()).for_next_use()
    }

    /// A reservation of `bytes`. It waits for a while if other requests hold too much.
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation> {
        self.context.budget.reserve(self.env(), bytes).await
    }

    /// Resolves when the client has closed the connection.
    pub async fn disconnected(&self) {
        while !self.disconnect.0.is_set.get() {
            self.disconnect.0.signal.wait().await;
        }
    }

    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    pub fn body(&self) -> &[u8] {
        &self.body
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// The percent-decoded segment `{name}` of the path. It is empty if the route has no such segment.
    pub fn path_bytes(&self, name: &str) -> Result<Vec<u8>> {
        let mut segments = self.template.split('/').zip(self.uri.path().split('/'));
        let is_named = |pattern: &str| pattern.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) == Some(name);
        percent_decode(segments.find(|(pattern, _)| is_named(pattern)).map_or("", |(_, segment)| segment))
    }

    /// The same as text; 22021 if it is not UTF-8.
    pub fn path_text(&self, name: &str) -> Result<String> {
        utf8(name, self.path_bytes(name)?)
    }

    /// The parameters of the query string, for a route that reads its body with [`Request::json`].
    pub fn query(&self) -> Result<Parameters> {
        Parameters::new(self.uri.query().unwrap_or_default(), Map::new())
    }

    /// The parameters of the query string and of a JSON object in the body.
    pub fn parameters(&self) -> Result<Parameters> {
        let body = if self.body.is_empty() { Map::new() } else { self.json()? };
        Parameters::new(self.uri.query().unwrap_or_default(), body)
    }

    /// Reserves the memory for parsing the body, or a JSON text that one of its strings holds.
    pub fn charge_json(&self, json: &[u8]) -> Result<()> {
        self.memory.borrow_mut().grow_to(2 * json.len() + tree_bytes(json)?)
    }

    /// The body, which must be a JSON object (08P01) that fits `T` (22023). An empty body counts as `{}`. `T` should have
    /// `#[serde(deny_unknown_fields)]`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        let json: &[u8] = match self.body.trim_ascii() {
            [] => b"{}",
            json @ [b'{', ..] => json,
            _ => return Err(bad_json("It must begin with {.")),
        };
        self.charge_json(json)?;
        serde_json::from_slice(json).map_err(|cause| match serde_json::from_slice::<IgnoredAny>(json) {
            Ok(_) if cause.is_data() => {
                let message = format!("a parameter in the body is not valid: {}", shorten(&cause.to_string()));
                invalid(message, "/openapi.json lists the parameters of each route.")
            }
            Ok(_) => bad_json(&cause.to_string()),
            Err(syntax) => bad_json(&syntax.to_string()),
        })
    }
}

/// An upper estimate of the memory that the arrays and objects of a JSON text take once parsed, which can be a hundred times
/// its length. Fails if that is too much, or if they nest too deeply.
fn tree_bytes(json: &[u8]) -> Result<usize> {
    let (mut bytes, mut depth, mut at) = (0, 0_usize, 0);
    while let Some(&byte) = json.get(at) {
        at += 1;
        match byte {
            b'"' => {
                while let Some(skipped) = json.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
                    at += skipped + 1;
                    if json[at - 1] == b'"' {
                        break;
                    }
                    at += 1;
                }
            }
            b'{' => (bytes, depth) = (bytes + 640, depth + 1),
            b'[' => (bytes, depth) = (bytes + 128, depth + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' | b':' => bytes += 64,
            _ => {}
        }
        if depth > JSON_DEPTH_MAX {
            return Err(bad_json(&format!("Arrays and objects may nest {JSON_DEPTH_MAX} deep.")));
        }
        if bytes > JSON_TREE_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the body has too many JSON values")
                .with_hint("Split the request, or send a large document as a string."));
        }
    }
    Ok(bytes)
}

fn bad_json(detail: &str) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "the body is not a JSON object")
        .with_detail(shorten(detail))
        .with_hint(r#"Send UTF-8 text such as {"name": "value"}."#)
}

/// Whether the client of a connection has gone. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Disconnect(Rc<DisconnectState>);

#[derive(Default)]
struct DisconnectState {
    is_set: Cell<bool>,
    signal: Signal,
}

impl Disconnect {
    pub fn set(&self) {
        self.0.is_set.set(true);
        self.0.signal.set();
    }
}
