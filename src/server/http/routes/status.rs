//! Health, readiness, metrics and replica placement. These routes answer from the first moment of a node's start, and ignore
//! their query string, to which probes add parameters of their own.

use crate::{
    error::Result,
    observe::metrics::to_prometheus_text,
    server::http::{
        access::Access,
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use hyper::{
    HeaderMap, StatusCode,
    header::{ACCEPT, HeaderValue, RETRY_AFTER, VARY},
};
use serde_json::{Value, json};

/// The two formats of `/metrics`.
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/health", health).with_access(Access::Anyone).with_level(Level::Open),
        Route::get("/ready", ready).with_access(Access::Anyone).with_level(Level::Open),
        Route::get("/metrics", metrics).with_access(Access::Anyone).with_level(Level::User),
        Route::get("/cluster", cluster).with_level(Level::User),
    ];
    Group { routes, openapi: include_str!("status.json") }
}

async fn health(request: Request) -> Result<Response> {
    let mut facts = json!({ "status": "ok" });
    let role = request.principal().ok().map(|principal| principal.role());
    if let (Value::Object(facts), Value::Object(more)) = (&mut facts, (request.answers().health)(role).await) {
        let shows_details = role.is_some();
        facts.extend(more.into_iter().filter(|(name, _)| shows_details || name == "status"));
    }
    Response::json(&facts)
}

async fn ready(request: Request) -> Result<Response> {
    match (request.answers().ready)().await {
        Ok(()) => Response::json(&json!({ "ready": true })),
        Err(reason) => {
            let body = match request.principal() {
                Ok(_) => json!({ "ready": false, "reason": reason }),
                Err(_) => json!({ "ready": false }),
            };
            Ok(Response::json(&body)?
                .with_status(StatusCode::SERVICE_UNAVAILABLE)
                .with_header(RETRY_AFTER, HeaderValue::from_static("1")))
        }
    }
}

async fn cluster(request: Request) -> Result<Response> {
    Response::json(&(request.answers().cluster)())
}

async fn metrics(request: Request) -> Result<Response> {
    let text = (request.answers().metrics)().await;
    let response = match prefers_open_metrics(request.headers()) {
        true => Response::new(OPEN_METRICS_TYPE, text),
        false => Response::new(PROMETHEUS_TYPE, to_prometheus_text(&text)),
    };
    Ok(response.with_header(VARY, HeaderValue::from_static("Accept")))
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
