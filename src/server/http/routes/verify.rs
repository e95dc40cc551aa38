//! The route behind `distdb verify`.

use crate::{
    coordinator::VerifyScope,
    error::Result,
    server::http::{
        request::Request,
        response::Response,
        table::{Group, Route},
    },
};

pub(super) fn group() -> Group {
    Group { routes: vec![Route::post("/actions/verify", verify)], openapi: include_str!("verify.json") }
}

async fn verify(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let scope = VerifyScope { database: parameters.text("database")?, table: parameters.text("table")? };
    let cursor = parameters.text("cursor")?;
    parameters.finish()?;
    Response::json(&request.coordinator()?.verify(&scope, cursor.as_deref()).await?)
}
