//! The routes behind the `distdb` commands. Whatever the node refuses is 409, as in the first release.

use crate::{
    error::Result,
    server::http::{
        access::Access,
        command::Command,
        parameters::invalid,
        request::Request,
        response::Response,
        table::{Group, Route},
    },
};
use hyper::StatusCode;

const PATHS: &[&str] = &[
    "/cluster/token",
    "/cluster/remove",
    "/cluster/replace",
    "/cluster/move",
    "/cluster/split",
    "/cluster/merge",
    "/cluster/rebuild",
    "/cluster/set",
    "/cluster/reset",
    "/files/hold",
    "/files/keep",
    "/files/release",
    "/backup/begin",
    "/backup/read",
    "/backup/end",
    "/backup/follow",
    "/backup/changes",
    "/backup/unfollow",
];

pub(super) fn group() -> Group {
    let routes = PATHS.iter().map(|path| Route::post(path, run)).chain([Route::post("/stop", stop)]);
    Group {
        routes: routes.map(|route| route.with_access(Access::Command)).collect(),
        openapi: include_str!("commands.json"),
    }
}

async fn stop(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&(request.answers().stop)()?)
}

async fn run(request: Request) -> Result<Response> {
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let command = Command::parse(path, query).ok_or_else(|| {
        invalid(format!("a parameter of {path} is missing or not valid"), "/openapi.json lists the parameters.")
    })?;
    match (request.answers().run)(command).await {
        Ok(done) => Response::json(&done),
        Err(error) => Ok(Response::error(StatusCode::CONFLICT, &error)),
    }
}
