//! Exchanges a password for a bearer token, and ends one.

use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    coordinator::Principal,
    error::{Error, Result},
    server::{
        auth::{Proof, TOKEN_SECONDS},
        http::{
            guard::{LOGIN_PATH, not_serving, refusal},
            parameters::invalid,
            request::Request,
            response::Response,
            table::{Group, Level, Route},
        },
    },
};
use serde_json::{Map, Value, json};

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get(LOGIN_PATH, status).with_level(Level::Open),
        Route::post(LOGIN_PATH, log_in).with_level(Level::Open),
        Route::post("/logout", log_out).with_level(Level::User),
    ];
    Group { routes, openapi: include_str!("login.json") }
}

async fn status(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    let (is_required, principal) = (request.authenticator().security.is_required(None), request.principal().ok());
    Response::json(&json!({
        "required": is_required,
        "user": principal.filter(|it| is_required || it.role() != RoleId::ADMINISTRATOR).map(Principal::name),
        "admin": principal.is_some_and(|principal| is_administrator(&request, principal)),
    }))
}

async fn log_in(request: Request) -> Result<Response> {
    // Neither in the query string nor in a parser's error may a password appear.
    request.query()?.finish()?;
    let body: Map<String, Value> = request.json()?;
    let text = |name| body.get(name).and_then(Value::as_str).filter(|_| body.len() == 2);
    let (Some(user), Some(password)) = (text("user"), text("password")) else {
        return Err(invalid("the body is not a login", r#"Send {"user": "…", "password": "…"}."#));
    };
    let authenticator = request.authenticator();
    if !authenticator.security.is_required(None) {
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "this node has no credentials")
            .with_hint("It gives no tokens. To act as a role, send its name with each request (curl -u USER:)."));
    }
    let coordinator = request.coordinator().map_err(|error| not_serving(&error))?;
    match authenticator.log_in(&coordinator, &request.guard().remote, Proof::Password { user, password }).await {
        Ok(login) => Response::json(&json!({
            "token": authenticator.issue_token(&coordinator, user, password)?,
            "user": login.principal.name(),
            "admin": is_administrator(&request, &login.principal),
            "expires_in": TOKEN_SECONDS,
        })),
        Err(error) => Ok(refusal(error, request.headers())),
    }
}

async fn log_out(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    if let Some(login) = request.guard().login()
        && request.authenticator().log_out(&request.coordinator()?, &login).await?
    {
        return Response::json(&json!({}));
    }
    Err(invalid("the request has no token to end", "Send the token of POST /login as a bearer token."))
}

/// While the node does not serve, only trusted principals get this far.
fn is_administrator(request: &Request, principal: &Principal) -> bool {
    request.coordinator_for_logins().map_or(true, |coordinator| coordinator.access().is_administrator(principal))
}
