//! The JSON API: finds the route of a request, checks where it comes from, and turns errors into statuses.

use super::{
    command::has_local_host,
    parameters::Parameters,
    partitions::{self, Route},
    routes::{Answers, respond_json},
};
use crate::{
    base::sqlstate::SqlState,
    error::{Effect, Error},
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    HeaderMap, Response, StatusCode,
    header::{ALLOW, HOST, HeaderValue, ORIGIN},
    http::request::Parts,
};
use serde_json::json;

/// Answers a request to a route of the API.
pub(super) async fn answer(answers: &Answers, route: Route, request: &Parts, body: &[u8]) -> Response<Full<Bytes>> {
    if !has_local_host(&request.headers) || is_cross_origin(&request.headers) {
        let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "the API is not served to this host name or origin")
            .with_hint("Use localhost or an IP address in the URL. Web pages of other origins cannot call the API.");
        return failure(StatusCode::FORBIDDEN, &error);
    }
    if request.method != route.method() {
        let error =
            Error::new(SqlState::PROTOCOL_VIOLATION, format!("{} does not take this method", request.uri.path()));
        let mut response =
            failure(StatusCode::METHOD_NOT_ALLOWED, &error.with_hint(format!("Use {}.", route.method())));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(route.method()));
        return response;
    }
    let answering = async {
        let parameters = Parameters::parse(request.uri.query().unwrap_or_default(), body)?;
        partitions::answer(&(answers.coordinator)()?, route, parameters).await
    };
    match answering.await {
        Ok(body) => respond_json(StatusCode::OK, &body),
        Err(error) => failure(status_of(error.state()), &error),
    }
}

/// Whether a browser has sent the request for a page that this listener did not serve.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).map(HeaderValue::as_bytes);
    headers.get_all(ORIGIN).iter().any(|origin| origin.as_bytes().strip_prefix(b"http://") != host)
}

/// The response for an error.
pub(super) fn failure(status: StatusCode, error: &Error) -> Response<Full<Bytes>> {
    let body = json!({
        "status": status.as_u16(),
        "code": error.state().as_str(),
        "message": error.message(),
        "detail": error.detail(),
        "hint": error.hint(),
        "effect": if error.effect() == Effect::NotDone { "not_done" } else { "unknown" },
    });
    respond_json(status, &json!({ "error": body }))
}

fn status_of(state: SqlState) -> StatusCode {
    match (state.as_str(), state.as_str().get(..2).unwrap_or_default()) {
        ("02000" | "42P01" | "42704", _) => StatusCode::NOT_FOUND,
        ("40001" | "40P01" | "42P07", _) | (_, "23" | "25" | "55") => StatusCode::CONFLICT,
        ("57P01" | "57P03", _) | (_, "53") => StatusCode::SERVICE_UNAVAILABLE,
        ("40003" | "57014", _) => StatusCode::GATEWAY_TIMEOUT,
        (_, "XX" | "58") => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    }
}
