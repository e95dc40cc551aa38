//! Authenticates the requests of one connection, and enforces the level of their routes.
//!
//! There are no cookies, and browsers get no Basic challenge. So a browser has no credentials that it would add to the request of
//! another site.

use super::{
    context::Context,
    parameters::shorten,
    response::Response,
    table::{Level, Route},
};
use crate::{
    base::sqlstate::SqlState,
    coordinator::{AuditKind, Coordinator, Principal, TlsInfo},
    error::{Error, Result},
    server::auth::{Login, Proof, Remote, Stranger},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::{
    HeaderMap, Method, StatusCode,
    header::{AUTHORIZATION, HOST, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
    http::{request::Parts, uri::Authority},
};
use std::cell::RefCell;
use subtle::ConstantTimeEq;

/// The route that takes a password in its body.
pub(super) const LOGIN_PATH: &str = "/login";

/// What a connection knows of its client.
pub(super) struct Guard {
    pub remote: Remote,
    pub tls: Option<TlsInfo>,
    /// The `Authorization` header that was last accepted here. Showing it again needs no turn of the throttle.
    proven: RefCell<Option<(Vec<u8>, Login)>>,
    stranger: RefCell<Option<Stranger>>,
}

impl Guard {
    pub fn new(remote: Remote, tls: Option<TlsInfo>, stranger: Stranger) -> Guard {
        Guard { remote, tls, proven: RefCell::new(None), stranger: RefCell::new(Some(stranger)) }
    }

    /// Whether no request has shown credentials so far.
    pub fn is_stranger(&self) -> bool {
        self.stranger.borrow().is_some()
    }

    /// The login of the current request, unless it has the control token.
    pub fn login(&self) -> Option<Login> {
        self.proven.borrow().as_ref().map(|(_, login)| login.clone())
    }

    /// Who makes a request that its route accepts. `None`: the route is open, and the client is not known.
    pub async fn admit(&self, context: &Context, route: &Route, head: &Parts) -> Result<Option<Principal>, Response> {
        let coordinator = context.coordinator_for_logins();
        let is_required = context.authenticator.security.is_required(coordinator.as_ref().ok());
        let checked = route.access.check(&head.headers, is_required, self.tls.is_some());
        checked.map_err(|error| Response::error(StatusCode::FORBIDDEN, &error))?;
        let (header, is_login) =
            (head.headers.get(AUTHORIZATION), route.method == Method::POST && route.path == LOGIN_PATH);
        if !is_required && (header.is_none() || is_login) {
            return Ok(Some(Principal::trusted()));
        }
        if self.tls.is_none() && !self.remote.is_local {
            return refuse_plain(route, head, header.is_some() || is_login).map_or(Ok(None), Err);
        }
        let principal = match header.filter(|_| !is_login) {
            Some(header) => self.authenticate(context, coordinator.as_ref(), header.as_bytes(), is_required).await,
            None if route.level == Level::Open => return Ok(None),
            None => Err(no_credentials()),
        };
        let principal = match principal {
            Ok(principal) => principal,
            Err(error) if route.level == Level::Open && error.state() == SqlState::CANNOT_CONNECT_NOW => {
                return Ok(None);
            }
            Err(error) => return Err(refusal(error, &head.headers)),
        };
        if is_required {
            self.stranger.take();
        }
        // Without a coordinator, only the administrator gets here.
        if let (Level::Administrator, Ok(coordinator)) = (route.level, &coordinator) {
            let action =
                format!("{} {}", route.method, shorten(head.uri.path_and_query().map_or("", |it| it.as_str())));
            coordinator.access().check_administrator(&principal, &action)?;
            // The beginning of a backup or restore stands for its many pages.
            if route.method != Method::GET
                && !["/backup/read", "/backup/changes", "/restore/write"].contains(&route.path)
            {
                coordinator.access().audit(&principal, AuditKind::Action, &action);
            }
        }
        Ok(Some(principal))
    }

    async fn authenticate(
        &self,
        context: &Context,
        coordinator: Result<&Coordinator, &Error>,
        header: &[u8],
        is_required: bool,
    ) -> Result<Principal> {
        let authenticator = &context.authenticator;
        if let (Some((proven, login)), Ok(coordinator)) = (&*self.proven.borrow(), coordinator)
            && bool::from(proven.ct_eq(header))
            && authenticator.is_current(coordinator, login)
        {
            return Ok(login.principal.clone());
        }
        self.proven.take();
        let (scheme, value) = header.split_at(header.iter().position(|byte| *byte == b' ').unwrap_or(0));
        let value = value.trim_ascii();
        let decoded;
        let proof = if scheme.eq_ignore_ascii_case(b"bearer") {
            if authenticator.security.is_control_token(value) {
                return Ok(Principal::trusted().at(&self.remote.name));
            }
            Proof::Token(value)
        } else {
            decoded = STANDARD.decode(value).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"));
            let pair = decoded.as_deref().and_then(|bytes| str::from_utf8(bytes).ok()?.split_once(':'));
            pair.map(|(user, password)| Proof::Password { user, password }).ok_or_else(bad_header)?
        };
        // That needs no catalog, so it works on a node that is starting.
        if !is_required && !proof.may_name_other_role() {
            return Ok(Principal::trusted());
        }
        let coordinator = coordinator.map_err(|error| if is_required { not_serving(error) } else { error.clone() })?;
        let login = Box::pin(authenticator.log_in(coordinator, &self.remote, proof)).await?;
        self.proven.replace(Some((header.to_vec(), login.clone())));
        Ok(login.principal)
    }
}

/// The answer to plain HTTP from another machine, unless the route is open to it.
fn refuse_plain(route: &Route, head: &Parts, has_credentials: bool) -> Option<Response> {
    const HINT: &str = "Use https:// with the same host and port.";
    if has_credentials {
        let message = "credentials are not accepted over plain HTTP from another machine";
        let error = Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(HINT);
        return Some(Response::error(StatusCode::FORBIDDEN, &error));
    }
    let host = head.headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    if let Some(host) = host.filter(|_| route.path == "/")
        && let Ok(location) = HeaderValue::try_from(format!("https://{host}/"))
    {
        let response = Response::new("text/plain; charset=utf-8", HINT).with_status(StatusCode::TEMPORARY_REDIRECT);
        return Some(response.with_header(LOCATION, location));
    }
    // No challenge: it would have the client send its password unencrypted.
    (route.level != Level::Open)
        .then(|| no_credentials().with_hint(format!("{HINT} Then send a user and password.")).into())
}

/// The response for a failed login: 401 with a challenge, or 429.
pub(super) fn refusal(error: Error, headers: &HeaderMap) -> Response {
    match error.state() {
        SqlState::TOO_MANY_CONNECTIONS => Response::error(StatusCode::TOO_MANY_REQUESTS, &error)
            .with_header(RETRY_AFTER, HeaderValue::from_static("1")),
        SqlState::INVALID_PASSWORD | SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            let challenge = match headers.contains_key("sec-fetch-site") {
                true => r#"Bearer realm="distdb""#,
                false => r#"Basic realm="distdb", charset="UTF-8""#,
            };
            Response::from(error).with_header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
        }
        _ => error.into(),
    }
}

pub(super) fn no_credentials() -> Error {
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, "this node requires credentials")
        .with_hint("Send a user and password (curl -u USER), or a bearer token from POST /login.")
}

fn bad_header() -> Error {
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, "the Authorization header is not valid")
        .with_hint("Send `Basic` with user:password in base64, or `Bearer` with a token from POST /login.")
}

/// The coordinator's error says what the node waits for, which is not for strangers.
pub(super) fn not_serving(_: &Error) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is not serving, and cannot check passwords yet").with_hint(
        "Try again when /ready says so. Until then the node accepts the token in control.token of its data directory.",
    )
}
