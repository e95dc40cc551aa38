//! The route table. Dispatch, `405` with its `Allow` header, and the OpenAPI document all come from it.

use super::{
    access::Access,
    context::{LocalFuture, Running},
    parameters::shorten,
    request::Request,
    response::Response,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use hyper::{
    Method, StatusCode,
    header::{ALLOW, HeaderValue},
    http::request::Parts,
};
use std::collections::BTreeMap;

/// The routes of one file, with their part of the OpenAPI document.
pub(super) struct Group {
    pub routes: Vec<Route>,
    /// A JSON object with `paths` and, optionally, `components`.
    pub openapi: &'static str,
}

/// Who may call a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// Anybody. The handler shows no details unless the request has a principal.
    Open,
    /// Every role that can log in.
    User,
    /// As `User`, and the handler checks a privilege on the table or namespace.
    Table,
    Administrator,
}

/// A method and a path with their handler.
pub(super) struct Route {
    pub method: Method,
    /// As OpenAPI writes it: `{name}` stands for one segment.
    pub path: &'static str,
    pub access: Access,
    pub level: Level,
    handler: Box<dyn Fn(Request, Running) -> LocalFuture<Result<Response>>>,
}

impl Route {
    pub fn new<F>(method: Method, path: &'static str, handler: impl Fn(Request) -> F + Copy + 'static) -> Route
    where
        F: Future<Output = Result<Response>> + 'static,
    {
        let handler = move |request, running: Running| -> LocalFuture<Result<Response>> {
            Box::pin(async move {
                let _running = running;
                handler(request).await
            })
        };
        Route { method, path, access: Access::Local, level: Level::Administrator, handler: Box::new(handler) }
    }

    /// A route for GET, which also answers HEAD.
    pub fn get<F>(path: &'static str, handler: impl Fn(Request) -> F + Copy + 'static) -> Route
    where
        F: Future<Output = Result<Response>> + 'static,
    {
        Route::new(Method::GET, path, handler)
    }

    pub fn post<F>(path: &'static str, handler: impl Fn(Request) -> F + Copy + 'static) -> Route
    where
        F: Future<Output = Result<Response>> + 'static,
    {
        Route::new(Method::POST, path, handler)
    }

    /// Replaces the default, [`Access::Local`].
    pub fn with_access(self, access: Access) -> Route {
        Route { access, ..self }
    }

    /// Replaces the default, [`Level::Administrator`].
    pub fn with_level(self, level: Level) -> Route {
        Route { level, ..self }
    }

    pub fn start(&self, request: Request, running: Running) -> LocalFuture<Result<Response>> {
        (self.handler)(request, running)
    }
}

/// All routes, by path.
pub(super) struct Table(matchit::Router<Vec<Route>>);

impl Table {
    /// Fails if two routes would take the same request.
    pub fn new(groups: Vec<Group>) -> Result<Table> {
        let mut by_path: BTreeMap<&str, Vec<Route>> = BTreeMap::new();
        for route in groups.into_iter().flat_map(|group| group.routes) {
            let routes = by_path.entry(route.path).or_default();
            if routes.iter().any(|other| other.method == route.method) {
                return Err(Error::internal(format!("{} {} has two handlers", route.method, route.path)));
            }
            routes.push(route);
        }
        let mut router = matchit::Router::new();
        for (path, routes) in by_path {
            router.insert(path, routes).map_err(|cause| Error::internal(format!("cannot route {path}: {cause}")))?;
        }
        Ok(Table(router))
    }

    /// The route of a request, or its refusal: 404 or 405.
    pub fn find(&self, head: &Parts) -> Result<&Route, Response> {
        let path = head.uri.path();
        let Some(routes) = self.routes_at(path).or_else(|| self.routes_at(&with_empty_segments_filled(path))) else {
            let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("there is no {}", shorten(path)));
            return Err(error.with_hint("/openapi.json lists all routes; the console is at /.").into());
        };
        let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
        routes.iter().find(|route| route.method == *method).ok_or_else(|| wrong_method(head, routes))
    }

    fn routes_at(&self, path: &str) -> Option<&[Route]> {
        self.0.at(path).ok().map(|found| found.value.as_slice())
    }
}

/// The router matches no empty segment, but an empty key is for its handler to accept or refuse.
fn with_empty_segments_filled(path: &str) -> String {
    path.split('/').skip(1).flat_map(|segment| ["/", if segment.is_empty() { "_" } else { segment }]).collect()
}

fn wrong_method(head: &Parts, routes: &[Route]) -> Response {
    let names =
        routes.iter().map(|route| if route.method == Method::GET { "GET, HEAD" } else { route.method.as_str() });
    let allowed = names.collect::<Vec<_>>().join(", ");
    let message = format!("{} does not take {}", shorten(head.uri.path()), shorten(head.method.as_str()));
    let error = Error::new(SqlState::PROTOCOL_VIOLATION, message).with_hint(format!("It takes {allowed}."));
    let response = Response::error(StatusCode::METHOD_NOT_ALLOWED, &error);
    match HeaderValue::try_from(allowed) {
        Ok(allowed) => response.with_header(ALLOW, allowed),
        Err(_) => response,
    }
}
