//! A program's reads by key.

use super::{
    Flow, Mode, Read, Run, Stop,
    probes::{Probes, Replies},
    range::rows_of,
    steps::Rows,
};
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        ids::TabletId,
        join::try_join_all,
        key::{PREFIX_BYTES, successor},
        limits::BATCH_BYTES,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    coordinator::execution::{admission::followers::Followers, multi},
    error::Result,
    fragment::moves,
    kv::{Kv, reads, vouched},
    rpc::{
        Router,
        calls::{self, Lookup},
        probe::push_range,
    },
    sql::{
        point::tablet_of,
        program::read::{Arguments, KeyRead, Source},
    },
    tablet::{LocalRead, reads::BatchView},
    txn::{Broken, ReadView},
};

/// The row with a primary key, if there is one.
pub(super) async fn row<'a>(run: &mut Run<'a>, source: &'a Source, (tablet, key): (TabletId, Vec<u8>)) -> Flow<Batch> {
    let mut batch = source.batch(1);
    let is_own = if let Mode::Replicas(access) = &run.mode {
        let reading = Box::pin(multi::read_row(run.shard, access, (&source.table, &key[..]), &source.positions));
        batch = reading.await?.unwrap_or(batch);
        false
    } else {
        get(run, &source.table, (tablet, &key), |row| source.push(row, &mut batch)).await?
    };
    if source.with_key && batch.rows > 0 {
        let mut keys = Column::with_capacity(DataType::of(TypeKind::Bytea), 1);
        keys.push(Value::Bytea(key.as_slice().into()));
        batch.columns.push(keys);
    }
    run.reads.0.push((source, tablet, Read::Row { key, is_own }));
    Ok(batch)
}

/// The row of an entry of a unique index, if there is one.
pub(super) async fn row_of_entry<'a>(
    run: &mut Run<'a>,
    source: &'a Source,
    (tablet, key): (TabletId, Vec<u8>),
) -> Flow<Batch> {
    let (table, catalog, mut batch, mut row) = (&*source.table, run.catalog, source.batch(1), None);
    let index = table.index(source.index).ok_or(Stop::Declined)?;
    if index.keyspace.is_some()
        && saves_call(run, source, tablet)
        && let Ok(batch) = boxed(probe_entry(run, source, (tablet, &key))).await
    {
        return Ok(batch);
    }
    let read = |value: &[u8]| match &source.covered {
        Some(covered) => covered.push(&key, value, &mut batch),
        None => tablet_of(table, table.entry_row_key(index, value), catalog).map(|found| row = Some(found)),
    };
    get(run, table, (tablet, &key), read).await?;
    // In that mode a program with scans runs only outside a transaction (`try_read`), so nothing remembers them.
    if !matches!(run.mode, Mode::Cached) || source.reread.is_none() {
        run.reads.0.push((source, tablet, Read::Scan));
    }
    let Some((tablet, key)) = row else { return Ok(batch) };
    get(run, table, (tablet, &key), |row| source.push(row, &mut batch)).await?;
    // The general plan reports an entry without a row.
    if batch.rows == 0 { Err(Stop::Declined) } else { Ok(batch) }
}

/// Whether another core has both an entry of a unique index and its row, and one probe may read them.
fn saves_call(run: &Run<'_>, source: &Source, tablet: TabletId) -> bool {
    matches!(run.mode, Mode::Leaders | Mode::Latest { has_newer: false, .. })
        && source.covered.is_none()
        && run.catalog.keyspace(source.table.keyspace).is_some_and(|rows| rows.only_tablet() == Some(tablet))
        && run.shard.router().tablets().peek(tablet).is_none()
        && reads::is_available(run.shard.kv())
}

async fn probe_entry<'a>(run: &mut Run<'a>, source: &'a Source, (tablet, key): (TabletId, &[u8])) -> Flow<Batch> {
    let (mut probes, mut replies) = (Probes::new(run, source, 1)?, Replies::default());
    let columns = &key[PREFIX_BYTES..];
    probes.add_tablet(tablet);
    push_range(columns, Some(&successor(columns)), &mut probes.call.ranges);
    let found = probes.first(run, &mut replies).await?;
    let batch = rows_of(run, &probes, &found).await?;
    if let Mode::Latest { has_read, .. } = &mut run.mode {
        *has_read = true;
    }
    Ok(batch)
}

/// Gives the value of a key to `read`, if it has one. Returns whether the transaction has written the key.
pub(super) async fn get(
    run: &mut Run<'_>,
    table: &Table,
    (tablet, key): (TabletId, &[u8]),
    mut read: impl FnMut(&[u8]) -> Result<()>,
) -> Flow<bool> {
    if matches!(run.mode, Mode::Cached | Mode::Leaders | Mode::Batches(_)) {
        // The call below finds the new leader, or reports the error.
        match run.shard.router().try_read(tablet, &run.view.of_table(table), key, &mut read) {
            Ok(LocalRead::Committed(done)) => return Ok(done.transpose().map(|_| false)?),
            Ok(LocalRead::Own(done)) => return Ok(done.transpose().map(|_| true)?),
            Ok(LocalRead::WouldWait) | Err(_) => {}
        }
    }
    let found = match &mut run.mode {
        Mode::Cached => return Err(Stop::Declined),
        Mode::Ahead(row) => Lookup::Committed(row.take()),
        _ => boxed(call(run, table, tablet, key.to_vec())).await?,
    };
    let is_own = matches!(found, Lookup::Own(_));
    found.into_value().as_deref().map(read).transpose()?;
    Ok(is_own)
}

async fn call(run: &mut Run<'_>, table: &Table, tablet: TabletId, key: Vec<u8>) -> Flow<Lookup> {
    let (kv, view) = (run.shard.kv(), run.view.of_table(table));
    Ok(Lookup::Committed(match &mut run.mode {
        Mode::Followers(followers) => boxed(read_follower(kv, followers, view, (tablet, key))).await?,
        Mode::Moved => boxed(read_moved(run, table, [(tablet, key)])).await?,
        Mode::Batches(batches) => batches.read((tablet, key)).await?,
        Mode::Latest { has_newer: true, .. } => return Err(Stop::Declined),
        Mode::Latest { has_read, has_newer } => {
            let mut fetched = boxed(reads::fetch(kv, batch_view(&view, true), &[(tablet, key)])).await;
            let fetched = fetched.pop().flatten().ok_or(Stop::Declined)?;
            *has_newer =
                fetched.changed > view.snapshot && !run.shard.transactions().is_broken(Broken::IgnoresNewerRows);
            if std::mem::replace(has_read, true) && *has_newer {
                return Err(Stop::Declined);
            }
            fetched.value
        }
        _ => return Ok(vouched::get(kv, tablet, view, key).await?),
    }))
}

async fn read_moved(run: &Run<'_>, table: &Table, mut key: [(TabletId, Vec<u8>); 1]) -> Flow<Option<Vec<u8>>> {
    let mut map = run.catalog.keyspace(table.keyspace).cloned().ok_or(Stop::Declined)?;
    let values = moves::read_keys(run.shard.router(), (run.view.of_table(table), table, &mut map), &mut key, 1).await?;
    Ok(values.into_iter().next().flatten())
}

fn batch_view(view: &ReadView, is_latest: bool) -> BatchView {
    BatchView { snapshot: view.snapshot, is_latest, catalog: view.schema.map_or(0, |schema| schema.catalog) }
}

/// Reads a key on this node's follower, or at the leader if that may not serve the session.
async fn read_follower(
    kv: &Kv,
    followers: &Followers,
    latest: ReadView,
    (tablet, key): (TabletId, Vec<u8>),
) -> Result<Option<Vec<u8>>> {
    match followers.route(kv, tablet, latest).await? {
        (leader, view) if leader == tablet && view.snapshot == Timestamp::MAX => {
            kv.get_latest(leader, key, view.schema).await
        }
        (replica, view) => Ok(kv.router().call(replica, calls::Get { view, key }).await?.into_value()),
    }
}

/// The rows with the primary keys of a join.
pub(super) async fn partners<'a>(
    run: &mut Run<'a>,
    (source, read): (&'a Source, &KeyRead),
    arguments: Arguments<'_>,
    joined: &[Value],
) -> Flow<Rows> {
    let keyspace = run.keyspace(source)?;
    let located = joined.iter().map(|joined| read.locate(Arguments { joined, ..arguments }, keyspace));
    let (origins, keys): (Vec<u32>, Vec<_>) = (0_u32..).zip(located).filter_map(|(row, key)| Some((row, key?))).unzip();
    let mut rows = Rows::of(source.batch(keys.len()));
    for (origin, row) in origins.into_iter().zip(get_many(run, &source.table, &keys).await?) {
        if let Some(row) = row {
            source.push(&row, &mut rows.batch)?;
            rows.origins.push(origin);
        }
    }
    run.reads.0.extend(keys.into_iter().map(|(tablet, key)| (source, tablet, Read::Partner(key))));
    Ok(rows)
}

/// The values of keys at their leaders, as a rule with one call to each core.
pub(super) async fn get_many(run: &Run<'_>, table: &Table, keys: &[(TabletId, Vec<u8>)]) -> Flow<Vec<Option<Vec<u8>>>> {
    let (router, view) = (run.shard.router(), run.view.of_table(table));
    let (mut values, mut missing, mut bytes) = (vec![None; keys.len()], Vec::new(), 0);
    let mut keep = |place: usize, value: Option<Vec<u8>>| {
        bytes += value.as_ref().map_or(0, Vec::len);
        values[place] = value;
        if bytes > BATCH_BYTES { Err(Stop::TooLong) } else { Ok(()) }
    };
    let ignores_newer = run.shard.transactions().is_broken(Broken::IgnoresNewerRows);
    if matches!(run.mode, Mode::Latest { .. }) {
        let fetched = boxed(reads::fetch(run.shard.kv(), batch_view(&view, !ignores_newer), keys)).await;
        for (place, fetched) in fetched.into_iter().enumerate() {
            keep(place, fetched.filter(|it| it.changed <= view.snapshot).ok_or(Stop::Declined)?.value)?;
        }
        return Ok(values);
    }
    for (place, (tablet, key)) in keys.iter().enumerate() {
        match router.try_read(*tablet, &view, key, <[u8]>::to_vec)? {
            LocalRead::Committed(value) | LocalRead::Own(value) => keep(place, value)?,
            LocalRead::WouldWait if matches!(run.mode, Mode::Cached) => return Err(Stop::Declined),
            LocalRead::WouldWait => missing.push(place),
        }
    }
    // A batch of keys saves calls and read barriers in a cluster. It does not see the transaction's own writes.
    if !missing.is_empty() && view.transaction.is_none() && router.has_other_nodes() {
        let wanted = Vec::from_iter(missing.iter().map(|place| keys[*place].clone()));
        let fetched = boxed(reads::fetch(run.shard.kv(), batch_view(&view, ignores_newer), &wanted)).await;
        for (place, fetched) in std::mem::take(&mut missing).into_iter().zip(fetched) {
            match fetched {
                Some(fetched) => keep(place, fetched.value)?,
                None => missing.push(place),
            }
        }
    }
    if !missing.is_empty() {
        missing.sort_unstable_by_key(|place| (keys[*place].0, *place));
        let tablets = missing.chunk_by(|one, other| keys[*one].0 == keys[*other].0);
        let rest =
            try_join_all(tablets.map(|places| Box::pin(get_at_tablet(router, &view, keys, places))).collect()).await?;
        missing.iter().zip(rest.into_iter().flatten()).try_for_each(|(place, value)| keep(*place, value))?;
    }
    Ok(values)
}

/// The same for keys that are often neighbours. If they are in one tablet of another core of a single node, they go into its call as
/// they are.
pub(super) async fn get_neighbours(
    run: &Run<'_>,
    table: &Table,
    placed: Vec<(TabletId, Vec<u8>)>,
) -> Flow<Vec<Option<Vec<u8>>>> {
    let (router, count) = (run.shard.router(), placed.len());
    let shared = placed.first().map(|(tablet, _)| *tablet).filter(|first| {
        matches!(run.mode, Mode::Leaders)
            && !router.has_other_nodes()
            && placed.iter().all(|(tablet, _)| tablet == first)
            && router.tablets().peek(*first).is_none()
    });
    let Some(tablet) = shared else { return boxed(get_many(run, table, &placed)).await };
    let mut keys = Vec::with_capacity(count);
    keys.extend(placed.into_iter().map(|(_, key)| key));
    let values = router.call(tablet, calls::GetMany { view: run.view.of_table(table), keys }).await?;
    let is_short = values.len() == count && values.iter().flatten().map(Vec::len).sum::<usize>() <= BATCH_BYTES;
    if is_short { Ok(values) } else { Err(Stop::TooLong) }
}

/// The values of the keys at some places, which have the same tablet.
async fn get_at_tablet(
    router: &Router,
    view: &ReadView,
    keys: &[(TabletId, Vec<u8>)],
    places: &[usize],
) -> Flow<Vec<Option<Vec<u8>>>> {
    let (tablet, key) = &keys[places[0]];
    if places.len() == 1 {
        // The tablet answers this call without a future.
        return Ok(vec![router.call(*tablet, calls::Get { view: *view, key: key.clone() }).await?.into_value()]);
    }
    let keys = places.iter().map(|place| keys[*place].1.clone()).collect();
    let values = router.call(*tablet, calls::GetMany { view: *view, keys }).await?;
    if values.len() == places.len() { Ok(values) } else { Err(Stop::TooLong) }
}
