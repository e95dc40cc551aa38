//! The indexes that the cluster makes or has made global, as operators see them.

use crate::{
    base::ids::KeyspaceId,
    catalog::{Catalog, Table, index_conversion, key_text::name_path},
    cluster::{Job, JobId},
    coordinator::state::cold_sort,
};
use serde::Serialize;

/// One conversion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConversionStatus {
    pub database: String,
    pub schema: String,
    pub table: String,
    pub index: String,
    /// `converting` or `global`.
    pub state: &'static str,
    /// Since the Unix epoch.
    pub decided_at_ms: i64,
    pub reason: String,
}

/// Those of some tables, newest first.
pub fn list(catalog: &Catalog, selects: impl Fn(&Table) -> bool) -> Vec<ConversionStatus> {
    let selected = index_conversion::all(catalog).filter(|(table, ..)| selects(table));
    let mut all = Vec::from_iter(selected.filter_map(|(table, index, conversion)| {
        let [database, schema, table] = name_path(catalog, table.id.0)?.map(str::to_owned);
        let state = if index.is_global() { "global" } else { "converting" };
        let (index, decided_at_ms, reason) = (index.name.clone(), conversion.decided_at / 1000, conversion.reason());
        Some(ConversionStatus { database, schema, table, index, state, decided_at_ms, reason })
    }));
    cold_sort::by_key(&mut all, |status| std::cmp::Reverse(status.decided_at_ms));
    all
}

/// The pending ones, as jobs.
pub(super) fn jobs(catalog: &Catalog, only: Option<KeyspaceId>) -> impl Iterator<Item = (JobId, Job)> {
    index_conversion::all(catalog)
        .filter(move |(table, index, _)| !index.is_global() && only.is_none_or(|only| only == table.keyspace))
        .map(|(table, index, conversion)| {
            let job = format!("make index {} of table {} global", index.name, table.name);
            (JobId::Index(index.oid), Job { job, state: conversion.reason() })
        })
}
