//! What each path answers.

use super::{
    api,
    command::{Command, has_local_host, is_meant},
    partitions::{ROUTES, Route},
};
use crate::{coordinator::Coordinator, error::Result, observe::metrics::to_prometheus_text};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    HeaderMap, Method, Response, StatusCode,
    header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER, VARY},
    http::request::Parts,
};
use serde_json::{Value, json};
use std::{future::Future, pin::Pin};

/// What the node has to say for itself. It may have to ask its other cores.
pub struct Answers {
    /// Facts for `/health`, a JSON object; the node is alive if it can say them.
    pub health: Box<dyn Fn() -> LocalFuture<Value>>,
    /// Whether statements are served, or why not.
    pub ready: Box<dyn Fn() -> LocalFuture<std::result::Result<(), String>>>,
    /// The metrics as OpenMetrics text.
    pub metrics: Box<dyn Fn() -> LocalFuture<String>>,
    /// Where what is in the cluster, a JSON object.
    pub cluster: Box<dyn Fn() -> Value>,
    /// Carries a command out.
    pub run: Box<dyn Fn(Command) -> LocalFuture<Result<Value>>>,
    /// The coordinator of this core, or why it does not serve.
    pub coordinator: Box<dyn Fn() -> Result<Coordinator>>,
}

/// A boxed future of this core.
pub type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// The paths that exist, for the answer to one that does not.
const PATHS: [&str; 4] = ["/health", "/ready", "/metrics", "/cluster"];
/// The two formats of `/metrics`.
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Answers a request.
pub(super) async fn answer(answers: &Answers, request: &Parts, body: &[u8]) -> Response<Full<Bytes>> {
    let (method, path) = (&request.method, request.uri.path());
    if let Some(route) = Route::of(path) {
        return api::answer(answers, route, request, body).await;
    }
    if method == Method::POST
        && let Some(command) = Command::parse(path, request.uri.query().unwrap_or_default())
    {
        return match is_meant(&request.headers) {
            true => run(answers, command).await,
            false => error(
                StatusCode::FORBIDDEN,
                "this request is accepted only from the `distdb` command",
                "See `distdb --help`.",
            ),
        };
    }
    if !PATHS.contains(&path) {
        let hint = format!("There are {}, {}.", PATHS.join(", "), ROUTES.map(|(path, _)| path).join(", "));
        return error(StatusCode::NOT_FOUND, &format!("there is no {}", shorten(path)), &hint);
    }
    if method != Method::GET && method != Method::HEAD {
        let message = format!("{path} does not take {}", shorten(method.as_str()));
        let mut response = error(StatusCode::METHOD_NOT_ALLOWED, &message, "Use GET.");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match path {
        "/health" => health(answers).await,
        "/ready" => ready(answers).await,
        "/cluster" if has_local_host(&request.headers) => respond_json(StatusCode::OK, &(answers.cluster)()),
        "/cluster" => {
            let hint = "Use localhost or an IP address in the URL.";
            error(StatusCode::FORBIDDEN, "/cluster is not served under this host name", hint)
        }
        _ => metrics(answers, &request.headers).await,
    }
}

async fn metrics(answers: &Answers, headers: &HeaderMap) -> Response<Full<Bytes>> {
    let text = (answers.metrics)().await;
    let mut response = match prefers_open_metrics(headers) {
        true => respond(StatusCode::OK, OPEN_METRICS_TYPE, text),
        false => respond(StatusCode::OK, PROMETHEUS_TYPE, to_prometheus_text(&text)),
    };
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

/// Whether `Accept` names OpenMetrics and ranks it no lower than plain text. A request without the header gets OpenMetrics, as in
/// the first release.
fn prefers_open_metrics(headers: &HeaderMap) -> bool {
    let quality = |media_type: &str| {
        let values = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
        let qualities = values.flat_map(|value| value.split(',')).filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            let matches = parts.next()?.eq_ignore_ascii_case(media_type);
            let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
            matches.then_some(weight.unwrap_or(1.0))
        });
        qualities.reduce(f32::max)
    };
    let plain = quality("text/plain").or_else(|| quality("text/*")).or_else(|| quality("*/*")).unwrap_or(0.0);
    !headers.contains_key(ACCEPT)
        || quality("application/openmetrics-text").is_some_and(|open| open > 0.0 && open >= plain)
}

async fn run(answers: &Answers, command: Command) -> Response<Full<Bytes>> {
    match (answers.run)(command).await {
        Ok(done) => respond_json(StatusCode::OK, &done),
        Err(why) => {
            let (message, detail, hint) = (why.message(), why.detail(), why.hint());
            let body = json!({ "error": { "message": message, "detail": detail, "hint": hint } });
            respond_json(StatusCode::CONFLICT, &body)
        }
    }
}

async fn health(answers: &Answers) -> Response<Full<Bytes>> {
    let mut facts = json!({ "status": "ok" });
    if let (Value::Object(facts), Value::Object(more)) = (&mut facts, (answers.health)().await) {
        facts.extend(more);
    }
    respond_json(StatusCode::OK, &facts)
}

async fn ready(answers: &Answers) -> Response<Full<Bytes>> {
    match (answers.ready)().await {
        Ok(()) => respond_json(StatusCode::OK, &json!({ "ready": true })),
        Err(reason) => {
            let body = json!({ "ready": false, "reason": reason });
            let mut response = respond_json(StatusCode::SERVICE_UNAVAILABLE, &body);
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            response
        }
    }
}

fn error(status: StatusCode, message: &str, hint: &str) -> Response<Full<Bytes>> {
    respond_json(status, &json!({ "error": { "status": status.as_u16(), "message": message, "hint": hint } }))
}

pub(super) fn respond_json(status: StatusCode, body: &Value) -> Response<Full<Bytes>> {
    respond(status, "application/json", format!("{body}\n"))
}

fn respond(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Something a client sent, for a message: not longer than a line.
pub(super) fn shorten(text: &str) -> String {
    const CHARACTERS_MAX: usize = 80;
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_string(),
    }
}
