//! A program's reads of several things at once: a list of keys, the rows of a token of a GIN index, and the parts of a union.

use super::{
    Flow, Mode, Read, Reads, Run, Stop,
    keys::get_many,
    probes::{Probes, Replies},
    range::SHORT_ENTRIES_MAX,
    steps::{self, Rows},
};
use crate::{
    base::{join::try_join_all, key::prefix_end, limits::BATCH_BYTES, value::Value},
    rpc::probe::push_range,
    sql::{
        expr::Expr,
        inverted::{Search, key_column},
        plan::search::search,
        program::read::{Arguments, Chain, KeyList, Source},
    },
};

/// A token with so many entries is left to the general plan. Each comes with its row, which is then read in vain.
const TOKEN_ENTRIES_MAX: usize = 32;

/// The rows of a list of keys. If it is joined, there is one list for each of `joined`.
pub(super) async fn keys<'a>(
    run: &mut Run<'a>,
    (source, list): (&'a Source, &KeyList),
    arguments: Arguments<'_>,
    joined: &[Value],
) -> Flow<Rows> {
    let (keyspace, mut keys, mut origins) = (run.keyspace(source)?, Vec::new(), Vec::new());
    let each = if list.is_joined { joined } else { std::slice::from_ref(&Value::Null) };
    for (origin, joined) in (0_u32..).zip(each) {
        // Nothing has been read yet, so a long list is no reason to pause the program.
        let located = list.locate(Arguments { joined, ..arguments }, keyspace, SHORT_ENTRIES_MAX - keys.len());
        keys.extend(located.ok_or(if list.is_joined { Stop::TooLong } else { Stop::Declined })?);
        origins.resize(keys.len(), origin);
    }
    let mut rows = Rows::of(source.batch(keys.len()));
    for (origin, row) in origins.into_iter().zip(get_many(run, &source.table, &keys).await?) {
        if let Some(row) = row {
            source.push(&row, &mut rows.batch)?;
            rows.origins.extend(list.is_joined.then_some(origin));
        }
    }
    run.shard.router().traffic().scanned_rows.add(rows.batch.rows as u64);
    if list.is_joined {
        run.reads.0.extend(keys.into_iter().map(|(tablet, key)| (source, tablet, Read::Partner(key))));
    } else {
        keys.sort_unstable_by_key(|(tablet, _)| *tablet);
        keys.dedup_by_key(|(tablet, _)| *tablet);
        run.reads.0.extend(keys.into_iter().map(|(tablet, _)| (source, tablet, Read::Scan)));
    }
    Ok(rows)
}

/// The rows that may meet the condition of a GIN index, if that looks for a single token.
pub(super) async fn token<'a>(run: &mut Run<'a>, source: &'a Source, condition: &Expr) -> Flow<Rows> {
    let table = &*source.table;
    let index = table.index(source.index).ok_or(Stop::Declined)?;
    let Search::Item(token) = run.evaluate(|context| Ok(search(condition, table, index, context))).await? else {
        return Err(Stop::TooLong);
    };
    let start = key_column(&token);
    let (mut probes, mut replies) = (Probes::new(run, source, TOKEN_ENTRIES_MAX)?, Replies::default());
    probes.add_all_tablets();
    push_range(&start, prefix_end(&start).as_deref(), &mut probes.call.ranges);
    let found = probes.first(run, &mut replies).await?;
    if found.len() == TOKEN_ENTRIES_MAX {
        return Err(Stop::TooLong);
    }
    let mut batch = source.batch(found.len());
    found.iter().try_for_each(|(_, row)| source.push(row, &mut batch))?;
    Ok(Rows::of(batch))
}

/// The rows of all parts. They ask at the same time, so that another core wakes up only once.
pub(super) async fn union<'a>(run: &mut Run<'a>, parts: &'a [Chain], joined: &[Value]) -> Flow<Rows> {
    let mut reading = Vec::with_capacity(parts.len());
    for part in parts {
        let mode = match run.mode {
            Mode::Leaders => Mode::Leaders,
            Mode::Batches(batches) => Mode::Batches(batches),
            _ => return Err(Stop::Declined),
        };
        let Run { shard, catalog, parameters, context, view, .. } = *run;
        let mut own = Run { shard, catalog, parameters, context, view, mode, reads: Reads::default(), pages: None };
        reading.push(Box::pin(async move {
            let rows = steps::chain(&mut own, part, joined).await;
            rows.map(|rows| (rows, own.reads))
        }));
    }
    let mut all = Rows::default();
    for (rows, reads) in try_join_all(reading).await? {
        run.reads.0.extend(reads.0);
        // A batch without rows may have any columns.
        if all.batch.rows == 0 {
            all = rows;
        } else if rows.batch.rows > 0 {
            all.batch.append(&rows.batch);
            all.origins.extend(rows.origins);
        }
        if all.batch.rows > SHORT_ENTRIES_MAX || all.batch.bytes() > BATCH_BYTES {
            return Err(Stop::TooLong);
        }
    }
    if joined.len() <= 1 {
        // Not every part tells the origins then.
        all.origins.clear();
    } else if !all.origins.is_sorted() {
        let mut order = Vec::from_iter(0..all.batch.rows as u32);
        order.sort_by_key(|row| all.origins[*row as usize]);
        all.batch = all.batch.take(&order);
        all.origins.sort_unstable();
    }
    Ok(all)
}
