//! The routes that find hot partitions and keys, and act on them.

use super::partitions::{action_table, table_name};
use crate::{
    coordinator::{ColdRule, HotRule},
    error::Result,
    server::http::{
        parameters::Parameters,
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use serde_json::json;

const DEFAULT_TOP_N: usize = 5;
const TOP_N_MAX: usize = 1000;
const BUCKETS_MAX: u8 = 64;
const THRESHOLD_MAX: f64 = 1e9;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/cluster/hot_partitions", hot_partitions).with_level(Level::Table),
        Route::get("/cluster/hot_keys", hot_keys).with_level(Level::Table),
        Route::post("/cluster/actions/check_hot_partitions", check_hot),
        Route::post("/cluster/actions/check_cold_partitions", check_cold),
        Route::post("/cluster/actions/reset_metrics", reset),
        Route::post("/cluster/actions/mark_hot_key", mark_hot_key),
    ];
    Group { routes, openapi: include_str!("hot_spots.json") }
}

async fn hot_partitions(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, threshold) = (table_name(&mut parameters)?, threshold(&mut parameters, HotRule::default().threshold)?);
    parameters.finish()?;
    Response::json(
        &json!({ "partitions": request.reader_of(&table).await?.hot_spots().partitions(&table, threshold).await? }),
    )
}

async fn hot_keys(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let table = table_name(&mut parameters)?;
    let count = parameters.within("top_n", 1..=TOP_N_MAX)?.unwrap_or(DEFAULT_TOP_N);
    parameters.finish()?;
    Response::json(&json!({ "keys": request.reader_of(&table).await?.hot_spots().keys(&table, count).await? }))
}

async fn check_hot(request: Request) -> Result<Response> {
    let (mut parameters, default) = (request.parameters()?, HotRule::default());
    let (table, wait) = (table_name(&mut parameters)?, parameters.flag("wait")?);
    let threshold = threshold(&mut parameters, default.threshold)?;
    let rule = HotRule { threshold, min_keys: key_count(&mut parameters, "min_keys", default.min_keys)? };
    parameters.finish()?;
    let (split, jobs) = request.coordinator()?.hot_spots().split_hot(&table, rule, wait).await?;
    Response::json(&json!({ "split": split, "jobs": jobs }))
}

async fn check_cold(request: Request) -> Result<Response> {
    let (mut parameters, default) = (request.parameters()?, ColdRule::default());
    let (table, wait) = (table_name(&mut parameters)?, parameters.flag("wait")?);
    let threshold = threshold(&mut parameters, default.threshold)?;
    let rule = ColdRule { threshold, max_keys: key_count(&mut parameters, "max_keys", default.max_keys)? };
    parameters.finish()?;
    let (merged, jobs) = request.coordinator()?.hot_spots().merge_cold(&table, rule, wait).await?;
    Response::json(&json!({ "merged": merged, "jobs": jobs }))
}

async fn reset(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let table = action_table(&mut parameters)?;
    parameters.finish()?;
    request.coordinator()?.hot_spots().reset(&table).await?;
    Response::json(&json!({}))
}

async fn mark_hot_key(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, key) = (action_table(&mut parameters)?, parameters.required("key")?);
    let buckets = parameters.within("buckets", 1..=BUCKETS_MAX)?.unwrap_or(4);
    parameters.flag("migrate")?;
    parameters.finish()?;
    request.coordinator()?.hot_spots().mark_hot_key(&table, &key, buckets).await?;
    Response::json(&json!({ "key": key, "buckets": buckets }))
}

fn threshold(parameters: &mut Parameters, default: f64) -> Result<f64> {
    Ok(parameters.within("threshold", 0.0..=THRESHOLD_MAX)?.unwrap_or(default))
}

fn key_count(parameters: &mut Parameters, name: &'static str, default: u64) -> Result<u64> {
    Ok(parameters.parsed(name, "a whole number from 0 on")?.unwrap_or(default))
}
