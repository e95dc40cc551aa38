//! Key-value namespaces.

use crate::{
    coordinator::NamespaceOptions,
    error::{Error, Result},
    server::http::{
        parameters::{invalid, missing, shorten},
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use hyper::{Method, StatusCode};
use serde_json::{Map, Value, json};

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/namespaces", list).with_level(Level::User),
        Route::post("/namespaces", create).with_level(Level::Table),
        Route::get("/namespaces/{name}", get).with_level(Level::User),
        Route::new(Method::PATCH, "/namespaces/{name}", update).with_level(Level::Table),
        Route::new(Method::DELETE, "/namespaces/{name}", remove).with_level(Level::Table),
    ];
    Group { routes, openapi: include_str!("namespaces.json") }
}

async fn list(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&json!({ "namespaces": request.coordinator()?.namespaces().list().await }))
}

async fn get(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&request.coordinator()?.namespaces().get(&request.path_text("name")?).await?)
}

async fn create(request: Request) -> Result<Response> {
    let (name, options) = read_body(&request)?;
    let created = request
        .coordinator()?
        .namespaces()
        .acting_as(request.principal()?)
        .create(&name.ok_or_else(|| missing("name"))?, &options)
        .await?;
    Ok(Response::json(&created)?.with_status(StatusCode::CREATED))
}

async fn update(request: Request) -> Result<Response> {
    let (name, (new_name, options)) = (request.path_text("name")?, read_body(&request)?);
    if new_name.is_some_and(|new_name| new_name != name) {
        return Err(Error::unsupported("renaming a namespace with PATCH").with_hint("Use ALTER TABLE … RENAME TO."));
    }
    Response::json(&request.coordinator()?.namespaces().acting_as(request.principal()?).update(&name, &options).await?)
}

async fn remove(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    request.coordinator()?.namespaces().acting_as(request.principal()?).remove(&request.path_text("name")?).await?;
    Response::json(&json!({}))
}

/// The name and the options. Null counts as absent.
fn read_body(request: &Request) -> Result<(Option<String>, NamespaceOptions)> {
    request.query()?.finish()?;
    let (mut name, mut options) = (None, NamespaceOptions::default());
    for (key, value) in request.json::<Map<String, Value>>()? {
        match (key.as_str(), value) {
            (_, Value::Null) => {}
            ("name", value) => name = Some(string(&key, value)?),
            ("value_type", value) => options.value_type = Some(string(&key, value)?),
            ("bounds", value) => options.bounds = Some(strings(&key, value)?),
            ("index_fields", value) => options.index_fields = Some(strings(&key, value)?),
            ("global_index_fields", value) => options.global_index_fields = Some(strings(&key, value)?),
            (_, Value::String(text)) => options.table_options.push((key, text)),
            (_, other) => options.table_options.push((key, other.to_string())),
        }
    }
    Ok((name, options))
}

fn string(key: &str, value: Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text),
        other => Err(invalid(format!("{key} cannot be or have {}", shorten(&other.to_string())), "Give a string.")),
    }
}

fn strings(key: &str, value: Value) -> Result<Vec<String>> {
    match value {
        Value::Array(items) => items.into_iter().map(|item| string(key, item)).collect(),
        _ => Err(invalid(format!("{key} is not an array"), "Give an array of strings.")),
    }
}
