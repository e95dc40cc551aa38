//! Takes a large UPDATE or DELETE through the pipeline in chunks, so that a changed row can be rechecked (`dml/recheck.rs`).
//!
//! The writes of a chunk are first sent without waiting, so a statement that meets no other writer pays for no locking pass. After a
//! conflict they are undone, and the chunk is locked before it is written. Its input is not computed again. BEFORE triggers and
//! routines cannot be undone that way, so their chunks are always locked first.

use super::{
    changed::load_keys,
    chunk_locks::ChunkLocks,
    part::{Part, PartPlan, Returned, show},
    row_locks::old_keys,
    rows::{Row, depends_on_turns},
    run::Run,
};
use crate::{
    base::{batch::Batch, boxed::boxed, limits::ORDERED_LOCKS_MAX, value::Value},
    coordinator::{
        dml::recheck::{NewerRows, ROWS_AT_ONCE},
        execution::{
            Execution,
            query::kept::Kept,
            write::{ROWS_BETWEEN_YIELDS, batch_for, layout, route_writes, send_writes},
        },
    },
    error::Result,
    fragment::scratch::KeyMap,
    kv::is_conflict,
    sql::plan::{
        expressions::RoutineCalls,
        recheck::{RECHECKED_ROWS_MIN, Recheck},
        write::ChangeSource,
    },
};
use std::collections::BTreeSet;

/// Memory of a chunk with its old and new rows. Locks are awaited in order only within a chunk, so it is not smaller.
const CHUNK_BYTES_MAX: usize = 8 << 20;

/// Changes the rows of a part that was just opened. If they are few, it leaves them to [`Part::step`].
pub async fn change_in_chunks(
    execution: &mut Execution<'_>,
    (run, plan, recheck): (&Run, PartPlan<'_>, &Recheck),
    part: &mut Part,
    kept: &mut Kept,
) -> Result<()> {
    let locks_first = !part.stages[0].only_computes();
    let mut chunks = Chunks { run, plan, recheck, part, returned: Returned::Result(kept), locks_first };
    let (mut chunk, mut is_last) = chunks.read(execution).await?;
    if plan.change.input_calls == RoutineCalls::Volatile {
        // The rows cannot be counted ahead, since the routine must find the earlier ones written.
        let mut done = 0;
        while let Some(batch) = chunk.first().filter(|_| done < RECHECKED_ROWS_MIN) {
            done += batch.rows;
            boxed(chunks.part.change(execution, (run, plan), (batch, None), &mut chunks.returned)).await?;
            (chunk, is_last) = chunks.read(execution).await?;
        }
    } else if is_last && rows_of(&chunk) < RECHECKED_ROWS_MIN {
        chunks.part.ahead = chunk.into();
        return chunks.part.lock_ahead(execution, run, plan.change).await;
    }
    // The reader sees the rows of a chunk twice after a conflict, so repeated ones are dropped before.
    let mut seen = chunks.part.reader.seen.take();
    loop {
        if let Some(seen) = &mut seen {
            chunks.drop_repeats(execution, &mut chunk, seen).await?;
        }
        if rows_of(&chunk) > 0 {
            boxed(chunks.change(execution, chunk)).await?;
        }
        if is_last {
            return Ok(());
        }
        (chunk, is_last) = chunks.read(execution).await?;
    }
}

fn rows_of(chunk: &[Batch]) -> usize {
    chunk.iter().map(|batch| batch.rows).sum()
}

struct Chunks<'a> {
    run: &'a Run,
    plan: PartPlan<'a>,
    recheck: &'a Recheck,
    part: &'a mut Part,
    returned: Returned<'a>,
    locks_first: bool,
}

impl Chunks<'_> {
    /// The next chunk, and whether the input has ended.
    async fn read(&mut self, execution: &mut Execution<'_>) -> Result<(Vec<Batch>, bool)> {
        let (change, mut chunk, mut rows, mut bytes) = (self.plan.change, Vec::new(), 0, 0);
        let row_bytes = size_of::<Row>() + 2 * change.rules.table.columns.len() * size_of::<Value>();
        let rows_max = match change.input_calls {
            RoutineCalls::Volatile => 1,
            RoutineCalls::None if self.part.stages[0].only_computes() => usize::MAX,
            _ => ORDERED_LOCKS_MAX,
        };
        while rows < rows_max && bytes < CHUNK_BYTES_MAX {
            let Some(batch) = self.part.read(execution, (self.run, self.plan), false).await? else {
                return Ok((chunk, true));
            };
            (rows, bytes) = (rows + batch.rows, bytes + 2 * batch.bytes() + batch.rows * row_bytes);
            chunk.extend((batch.rows > 0).then_some(batch));
        }
        Ok((chunk, false))
    }

    async fn drop_repeats(&self, execution: &Execution<'_>, chunk: &mut [Batch], seen: &mut KeyMap) -> Result<()> {
        for batch in chunk {
            let (keys, mut is_first) = (old_keys(self.plan.change, batch), Vec::with_capacity(batch.rows));
            load_keys(execution, seen, || Ok(keys.clone())).await?;
            for key in keys {
                let is_new = seen.get(&key).is_none();
                if is_new {
                    seen.insert(key, true)?;
                }
                is_first.push(is_new);
            }
            *batch = batch.filter(&is_first);
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        Ok(())
    }

    async fn change(&mut self, execution: &mut Execution<'_>, chunk: Vec<Batch>) -> Result<()> {
        self.run.pipeline()?.output.flush(execution).await?;
        if !self.locks_first {
            match boxed(self.write_without_waits(execution, &chunk)).await {
                Ok(rows) => return boxed(self.complete(execution, &chunk, rows)).await,
                // If the error does not come from an outdated row, it comes again.
                Err(error) if is_conflict(&error) || depends_on_turns(&error) || error.state().is_duplicate_key() => {}
                Err(error) => return Err(error),
            }
            let (cancel, transaction) = (execution.connection.cancel.clone(), execution.transaction());
            cancel.race(transaction.release_statement(transaction.statement())).await?;
            self.locks_first = rows_of(&chunk) >= RECHECKED_ROWS_MIN;
        }
        boxed(self.lock_and_change(execution, chunk)).await
    }

    /// Gives the rows of each batch. After an error, the running statement number has all of its writes and nothing else.
    async fn write_without_waits(&mut self, execution: &mut Execution<'_>, chunk: &[Batch]) -> Result<Vec<Vec<Row>>> {
        let (stage, origin) = (&self.part.stages[0], self.run.origin_of(self.plan));
        let (mut pipeline, mut prepared) = (self.run.pipeline()?, Vec::with_capacity(chunk.len()));
        pipeline.output.renumber(execution);
        for batch in chunk {
            let rows = self.part.reader.rows(self.plan.change, batch)?.pop().map_or_else(Vec::new, |(_, rows)| rows);
            prepared.push(stage.prepare(execution, &mut pipeline, rows, Some(origin)).await?);
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        let (catalog, table) = (execution.connection.catalog(), &*stage.rules.table);
        let (layout, mut pending) = (layout(&catalog, table)?, batch_for(execution.connection, table));
        pending.never_waits = true;
        for (number, row) in prepared.iter().flatten().enumerate() {
            let writes = stage.writes_of(execution, (&catalog, &layout), row, false)?;
            route_writes(execution, &mut pending, writes).await?;
            if number % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                execution.connection.cancel.check()?;
                execution.connection.core.shard.env().yield_if_needed().await;
            }
        }
        send_writes(execution, &mut pending, None).await.map(|()| prepared)
    }

    /// Queues the events of written rows, and returns the rows.
    async fn complete(&mut self, execution: &mut Execution<'_>, chunk: &[Batch], rows: Vec<Vec<Row>>) -> Result<()> {
        let stage = &self.part.stages[0];
        self.part.has_had_input = true;
        for (batch, rows) in chunk.iter().zip(rows).filter(|(_, rows)| !rows.is_empty()) {
            stage.complete(execution, &mut *self.run.pipeline()?, &rows, true).await?;
            self.part.count += rows.len() as u64;
            show(execution, (self.run, self.plan), stage, (batch, &rows), &mut self.returned).await?;
        }
        Ok(())
    }

    async fn lock_and_change(&mut self, execution: &mut Execution<'_>, chunk: Vec<Batch>) -> Result<()> {
        let (change, count) = (self.plan.change, self.part.count);
        let keys = Vec::from_iter(chunk.iter().flat_map(|batch| old_keys(change, batch)));
        let deletes = matches!(change.source, ChangeSource::Delete);
        let locks = ChunkLocks::take(execution, &change.rules.table, &keys, deletes).await?;
        self.run.pipeline()?.output.renumber(execution);
        let (changed, mut keys) = (locks.as_ref().map_or(&[][..], |locks| &locks.changed), keys.iter());
        for batch in chunk {
            let is_current =
                Vec::from_iter(keys.by_ref().take(batch.rows).map(|key| changed.binary_search(key).is_err()));
            let batch = if is_current.contains(&false) { batch.filter(&is_current) } else { batch };
            boxed(self.part.change(execution, (self.run, self.plan), (&batch, None), &mut self.returned)).await?;
        }
        self.run.pipeline()?.output.flush(execution).await?;
        for keys in changed.chunks(ROWS_AT_ONCE) {
            boxed(self.change_newer(execution, keys)).await?;
        }
        let has_triggers = self.part.stages.iter().any(|stage| stage.triggers.has_before());
        match locks {
            Some(locks) => locks.end(execution, self.part.count - count, has_triggers).await,
            None => Ok(()),
        }
    }

    async fn change_newer(&mut self, execution: &mut Execution<'_>, keys: &[Vec<u8>]) -> Result<()> {
        let (run, plan, scope) = (self.run, self.plan, self.run.scope());
        let target = (&*plan.change.rules.table, self.recheck);
        let mut newer = NewerRows::read(execution, target, keys, (&scope.context, scope.view)).await?;
        let (mut origin, mut seen) = (run.origin_of(plan), BTreeSet::new());
        origin.snapshot = newer.read_at();
        while let Some(batch) = newer.next(execution).await? {
            let is_first = Vec::from_iter(old_keys(plan.change, &batch).into_iter().map(|key| seen.insert(key)));
            let batch = batch.filter(&is_first);
            let write = async |execution: &mut Execution<'_>| {
                boxed(self.part.change(execution, (run, plan), (&batch, Some(origin)), &mut self.returned)).await?;
                run.pipeline()?.output.flush(execution).await
            };
            newer.write(execution, write).await?;
        }
        Ok(())
    }
}
