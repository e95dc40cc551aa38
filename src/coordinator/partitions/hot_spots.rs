//! Finding hot partitions and keys, and the actions on them.

use super::{Partitions, TableName, actions::Pending};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        key,
        limits::KEY_BYTES_MAX,
        modes::{Conflict, Quorum},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
        write::check_key_bytes,
    },
    catalog::{Table, key_text},
    cluster::Job,
    coordinator::{
        jobs::{
            change_catalog,
            hot_spots::Repartitioning,
            load::{self, ColdRule, HotRule, Load},
        },
        state::{
            cold_sort,
            status::report::{ANSWER_MAX, ask_all_cores},
        },
    },
    error::{Effect, Error, Result},
    kv::quorum::{Consistency, Quorums},
    rpc::calls,
};
use serde::Serialize;
use std::{cell::RefCell, cmp::Reverse, collections::BTreeMap, sync::Arc};

/// A key of a table with the number of its reads and writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HotKey {
    /// The values of the primary key, between vertical bars.
    pub key: String,
    /// Exact while each core has seen few keys, and else a lower bound.
    pub ops: u64,
}

/// The operations by key of all cores that answer.
pub struct HotSpots(pub(in crate::coordinator) Partitions);

impl HotSpots {
    /// The partitions with more than `threshold` times the mean number of operations.
    pub fn partitions<'a>(&'a self, name: &'a TableName, threshold: f64) -> Boxed<'a, Result<Vec<usize>>> {
        boxed(async move {
            Ok(self
                .load(name)
                .await?
                .1
                .hot_in(&self.0.0.shard.control().topology(), HotRule { threshold, min_keys: 0 }))
        })
    }

    /// The most used keys, most used first.
    pub fn keys<'a>(&'a self, name: &'a TableName, count: usize) -> Boxed<'a, Result<Vec<HotKey>>> {
        boxed(async move {
            let ((_, table), core) = (self.0.resolve(name).await?, &self.0.0);
            let call = || calls::GetHotKeys { filter: load::filter(Some(table.id)) };
            let replies = ask_all_cores(core, &core.shard.control().topology(), ANSWER_MAX, call).await;
            let mut sums = BTreeMap::<_, u64>::new();
            for reply in replies.into_iter().filter_map(|(_, reply)| reply) {
                reply.0.keys.into_iter().for_each(|key| *sums.entry((key.key, key.hash)).or_default() += key.ops);
                core.shard.env().yield_if_needed().await;
            }
            let mut keys = Vec::from_iter(sums);
            cold_sort::by_key(&mut keys, |(_, ops)| Reverse(*ops));
            let (top, types) = (keys.into_iter().take(count), core.shard.catalog().types());
            Ok(top.map(|((key, _), ops)| HotKey { key: key_text::primary_key(&table, &key, &types), ops }).collect())
        })
    }

    /// Forgets the operations on a table, or on all if none is named.
    pub fn reset<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let table = match name {
                TableName::Unspecified => None,
                name => Some(self.0.resolve(name).await?.1.id),
            };
            load::reset(&self.0.0, table).await;
            Ok(())
        })
    }

    /// Splits each hot partition where its operations are divided, and then resets the table's counts. Gives the former pids.
    pub fn split_hot<'a>(
        &'a self,
        name: &'a TableName,
        rule: HotRule,
        wait: bool,
    ) -> Boxed<'a, Result<(Vec<usize>, Vec<Job>)>> {
        boxed(async move {
            let ((table, load), mut bounds) = (self.load(name).await?, Vec::new());
            let topology = self.0.0.shard.control().topology();
            for pid in load.hot_in(&topology, rule) {
                let bound = match load.middle(pid) {
                    // One key has nearly all of the load, so there is only its neighbourhood to be divided.
                    None => self.0.middle(&load.keyspace, &table, pid).await?,
                    bound => bound,
                };
                bounds.extend(bound.filter(|bound| *bound > load.keyspace.partitions()[pid].start).map(|it| (pid, it)));
            }
            let changes = Repartitioning::halving(&topology, &load, bounds);
            let pids: Vec<usize> = changes.splits.iter().map(|split| split.pid).collect();
            let jobs = pids.iter().map(|pid| format!("split partition {pid} of table {}", table.name)).collect();
            Ok((pids, self.carry_out(&table, load, changes, jobs, wait).await?))
        })
    }

    /// Merges pairs of adjacent cold partitions, whoever has made the bound between them. Gives their former pids.
    pub fn merge_cold<'a>(
        &'a self,
        name: &'a TableName,
        rule: ColdRule,
        wait: bool,
    ) -> Boxed<'a, Result<(Vec<[usize; 2]>, Vec<Job>)>> {
        boxed(async move {
            let (table, load) = self.load(name).await?;
            let pairs = load.cold_pairs(rule);
            let job =
                |[lower, upper]: &[usize; 2]| format!("merge partitions {lower} and {upper} of table {}", table.name);
            let changes = Repartitioning { splits: Vec::new(), merges: pairs.clone() };
            let jobs = self.carry_out(&table, load, changes, pairs.iter().map(job).collect(), wait).await?;
            Ok((pairs, jobs))
        })
    }

    /// Spreads the writes of a row over so many buckets; 1 ends that. In a namespace, `key` names the record without a clustering key.
    pub fn mark_hot_key<'a>(&'a self, name: &'a TableName, key: &'a str, buckets: u8) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let (_, table) = self.0.resolve(name).await?;
            let mut primary_key = name.partition_key(&table, key)?;
            let refuse = |why: &str, hint: &str| {
                let message = format!("keys of table \"{}\" cannot be salted: {why}", table.name);
                Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint))
            };
            if table.conflict() != Some(Conflict::Lww) {
                let hint = "check_hot_partitions can move a hot key's neighbours away.";
                return refuse("that needs replication = 'multi' and conflict = 'lww'", hint);
            }
            if table.partition_positions().count() < table.key_positions().count() {
                if table.namespace_type().is_none() {
                    return refuse("a partition key has many rows", "Partition the table by its whole primary key.");
                }
                key::encode_value(&Value::bytea([]), DataType::of(TypeKind::Bytea), false, false, &mut primary_key);
            }
            check_key_bytes(key::PREFIX_BYTES + primary_key.len(), KEY_BYTES_MAX)?;
            let core = self.0.0.clone();
            let marking = async move {
                let (kv, session) = (core.shard.kv(), RefCell::default());
                let consistency = Consistency { write: Some(Quorum::All), read: None, sloppy: Some(false) };
                let quorums = Quorums { kv, table: &table, consistency, session: &session };
                // A replica that misses the change would go on writing to the row alone.
                quorums
                    .check_writable()
                    .map_err(|error| error.with_hint("Salting changes only while all replicas are up."))?;
                change_catalog(&core, |catalog| catalog.salt_key(table.id, &primary_key, buckets)).await?;
                let drained = quorums.drain_buckets(&primary_key).await.map_err(|error| {
                    let hint = "Salting ends only while all replicas answer. Send the request again; no write is lost.";
                    error.with_effect(Effect::Unknown).with_hint(hint)
                })?;
                let Some(companion) = drained else { return Ok(()) };
                change_catalog(&core, |catalog| catalog.unsalt_key(table.id, &primary_key, &companion)).await
            };
            self.0.detached(marking).await
        })
    }

    async fn load(&self, name: &TableName) -> Result<(Arc<Table>, Load)> {
        let (catalog, table) = self.0.resolve(name).await?;
        let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table without a keyspace"))?;
        let load = load::collect(&self.0.0, &catalog, Some(table.id)).await.remove(&keyspace.id);
        Ok((table, load.unwrap_or_else(|| Load::idle(keyspace.clone()))))
    }

    async fn carry_out(
        &self,
        table: &Table,
        load: Load,
        changes: Repartitioning,
        jobs: Vec<String>,
        wait: bool,
    ) -> Result<Vec<Job>> {
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let (core, id) = (self.0.0.clone(), table.id);
        let committing = async move {
            changes.commit(&core, &load).await?;
            if !changes.splits.is_empty() {
                load::reset(&core, Some(id)).await;
            }
            Ok(())
        };
        self.0.detached(committing).await?;
        let state = self.0.state_of(Pending::Rows(table.keyspace), wait).await?;
        Ok(jobs.into_iter().map(|job| Job { job, state: state.into() }).collect())
    }
}
