//! Reads a scan when few of its rows are expected to be needed, but no limit says how many: as under SKIP LOCKED.
//!
//! Streams would run far ahead of their reader, and the transaction would depend on the whole range. So the scan runs with a limit,
//! which in a cluster also takes only one call to each core (`short.rs`). If more rows are needed it runs again with a higher limit,
//! and at last with none. All rounds read the same snapshot, but may differ in the order of rows with equal keys. So the rows that an
//! earlier round has given are recognized by their values, and not by their number. Before that, two pages are read without
//! fragments (`program/scan.rs`). The second goes on where the first has ended.

use super::{
    gather::{Query, targets_of},
    inner_plan::Parent,
    starter::reread,
};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        limits::{BATCH_BYTES, BATCH_ROWS},
        row,
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::{
        execution::program::{
            Pages, SHORT_ENTRIES_MAX,
            scan::{self, Extent, Found},
        },
        state::shared::Core,
    },
    error::Result,
    rpc::Reread,
    sql::{
        execute::{
            Measurements, SubplanMeasurements,
            memory::{Budget, Held},
        },
        expr::Expr,
        plan::{Gather, Node, Targets, first_rows::repeatable_scan},
        routing::Target,
    },
};
use std::{collections::BTreeMap, future::Future, pin::Pin, rc::Rc, sync::Arc};

/// Each round has so many times the limit of the one before.
const GROWTH: usize = 8;

/// Such a scan with its current round.
pub(crate) struct Rounds {
    gather: Gather,
    /// That of the current round. From [`BATCH_ROWS`] on there is none.
    limit: usize,
    running: Option<Query>,
    /// Until the first round with fragments.
    direct: Option<Direct>,
    /// Rows that the current round has read.
    read: usize,
    given: Given,
    /// The memory of `given`.
    held: Held,
    /// What the fragments of earlier rounds did, if they are watched.
    measured: Measurements,
}

/// The pages that are read without fragments. Each begins with the rows of the one before.
struct Direct {
    pages: Pages,
    /// The limit of the first round.
    first: usize,
    /// The entries of the last page, and its rows.
    entries: usize,
    found: Found,
    targets: Vec<Target>,
    held: Held,
    /// The limit that the transaction has recorded, and the read with that limit.
    recorded: Option<(usize, Reread)>,
}

/// The rows that have been put out.
#[derive(Default)]
pub struct Given {
    pub batches: Vec<Batch>,
    /// How often the current round has yet to repeat each of them, by its encoding.
    expected: BTreeMap<Vec<u8>, usize>,
}

impl Rounds {
    /// `None` unless the fragment is a repeatable scan that is planned with a short first batch.
    pub fn of(gather: &Gather, budget: &Budget) -> Option<Rounds> {
        let scan = repeatable_scan(&gather.input).filter(|scan| scan.first_rows < BATCH_ROWS)?;
        (!matches!(gather.targets, Targets::PartitionOf(_))).then(|| Rounds {
            gather: gather.clone(),
            limit: scan.first_rows.max(1),
            running: None,
            direct: Some(Direct::new(scan.first_rows.max(1), budget)),
            read: 0,
            given: Given::default(),
            held: budget.hold(0),
            measured: Measurements::default(),
        })
    }

    /// The next rows. It is boxed because queries nest.
    pub fn next<'a>(
        &'a mut self,
        parent: &'a Parent,
        core: &'a Rc<Core>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Batch>>> + 'a>> {
        Box::pin(async move {
            // A follower may have moved on between two rounds.
            if parent.followers.is_some() {
                (self.limit, self.direct) = (BATCH_ROWS, None);
            }
            while let Some(direct) = self.direct.as_mut().filter(|direct| direct.needs_page(self.read))
                && direct.read(&self.gather, parent, core).await.is_some()
            {}
            if let Some(mut direct) = self.direct.take() {
                if !direct.needs_page(self.read) {
                    let batch = self.hand_out(&mut direct, parent);
                    self.direct = Some(direct);
                    return Ok(batch);
                }
                self.remember(&direct.found.batch);
                let mut limits = std::iter::successors(Some(direct.first), |limit| Some(limit * GROWTH));
                self.begin_round(limits.find(|limit| *limit > self.read).unwrap_or(BATCH_ROWS)).await;
            }
            loop {
                let running = match self.running.take() {
                    Some(running) => running,
                    None => parent.child(&self.plan(), std::iter::empty(), core)?,
                };
                let is_last = self.limit >= BATCH_ROWS;
                let Some(batch) = self.running.insert(running).next(core).await? else {
                    if is_last || self.read < self.limit {
                        return Ok(None);
                    }
                    self.begin_round(self.limit * GROWTH).await;
                    continue;
                };
                self.read += batch.rows;
                let batch = self.given.without_repeated(batch);
                if !is_last {
                    self.remember(&batch);
                    if self.held.bytes() > BATCH_BYTES {
                        self.begin_round(BATCH_ROWS).await;
                    }
                }
                if batch.rows > 0 {
                    return Ok(Some(batch));
                }
            }
        })
    }

    /// The next rows of a page. At first they keep to the limit, because the transaction depends on all that it is given.
    fn hand_out(&mut self, direct: &mut Direct, parent: &Parent) -> Option<Batch> {
        if self.read == self.limit {
            self.limit = direct.found.batch.rows.max(self.limit * GROWTH);
        }
        if let Some(recorder) = parent.recorder.as_ref().filter(|recorder| recorder.is_recording())
            && direct.recorded.as_ref().is_none_or(|(limit, _)| *limit < self.limit)
        {
            let read = reread(&self.fragment(), &parent.view, &parent.fragment_context);
            let shorter = direct.recorded.replace((self.limit, read.clone())).map(|(_, shorter)| shorter);
            direct.targets.iter().for_each(|target| recorder.widen(target.tablet, shorter.as_ref(), read.clone()));
        }
        let first = std::mem::replace(&mut self.read, direct.found.batch.rows.min(self.limit));
        (first < self.read).then(|| direct.found.batch.slice(first, self.read - first))
    }

    /// Later rounds must not give these rows again.
    fn remember(&mut self, batch: &Batch) {
        self.held.change(self.held.bytes() + 2 * batch.bytes());
        self.given.batches.push(batch.clone());
    }

    /// What the fragments of all rounds did.
    pub fn measurements(&mut self) -> Pin<Box<dyn Future<Output = Measurements> + '_>> {
        Box::pin(async move {
            self.end_round().await;
            std::mem::take(&mut self.measured)
        })
    }

    async fn begin_round(&mut self, limit: usize) {
        self.end_round().await;
        (self.limit, self.read) = (limit, 0);
        self.given.expect_all();
    }

    async fn end_round(&mut self) {
        let Some(ended) = self.running.take().filter(Query::is_watched) else { return };
        let mut measured =
            boxed(ended.measurements(&mut SubplanMeasurements::new())).await.sources.pop().unwrap_or_default();
        if self.limit < BATCH_ROWS {
            // EXPLAIN shows the fragment without the limit at its top.
            let of_tablets = measured.tablets.iter_mut().map(|tablet| &mut tablet.operators);
            for operators in of_tablets.chain([&mut measured.operators]).filter(|it| !it.is_empty()) {
                operators.remove(0);
            }
        }
        self.measured.add(measured);
    }

    /// That of the current round.
    fn plan(&self) -> Node {
        self.limited(Node::Gather(Gather { input: self.fragment(), reads_few: false, ..self.gather.clone() }))
    }

    /// That of the current round.
    fn fragment(&self) -> Arc<Node> {
        let mut fragment = Node::clone(&self.gather.input);
        let scan = if let Node::Project { input, .. } = &mut fragment { &mut **input } else { &mut fragment };
        if let Node::Scan(scan) = scan {
            scan.first_rows = self.limit.min(BATCH_ROWS);
        }
        Arc::new(self.limited(fragment))
    }

    fn limited(&self, input: Node) -> Node {
        let count = Expr::Literal { value: Value::Int8(self.limit as i64), data_type: DataType::of(TypeKind::Int8) };
        match self.limit < BATCH_ROWS {
            true => Node::Limit { input: Box::new(input), limit: Some(count), offset: None },
            false => input,
        }
    }
}

impl Direct {
    fn new(first: usize, budget: &Budget) -> Direct {
        let found = Found { batch: Batch::default(), is_partial: true };
        Direct {
            pages: Pages::default(),
            first,
            entries: 0,
            found,
            targets: Vec::new(),
            held: budget.hold(0),
            recorded: None,
        }
    }

    /// Whether more than so many rows may exist, and the last page has no more.
    fn needs_page(&self, given: usize) -> bool {
        given == self.found.batch.rows && self.found.is_partial
    }

    /// Reads the next page. After `None` the fragments must run.
    async fn read(&mut self, gather: &Gather, parent: &Parent, core: &Core) -> Option<()> {
        let entries = if self.entries == 0 { self.first } else { SHORT_ENTRIES_MAX };
        (parent.reads_directly && entries > self.entries).then_some(())?;
        let context = &parent.fragment_context;
        let extent = Extent::of_first(gather, (entries, &self.pages), context)?;
        let targets = targets_of(gather, &context.session.catalog, context).ok()?;
        self.found = boxed(scan::read(&core.shard, (&gather.input, &targets), extent, (context, parent.view))).await?;
        (self.entries, self.targets) = (entries, targets);
        self.held.change(self.pages.bytes() + self.found.batch.bytes());
        Some(())
    }
}

impl Given {
    /// A round begins, which will repeat all of them.
    pub fn expect_all(&mut self) {
        self.expected.clear();
        for batch in &self.batches {
            (0..batch.rows).for_each(|number| *self.expected.entry(encoded(batch, number)).or_default() += 1);
        }
    }

    /// The rows of a batch that are new.
    pub fn without_repeated(&mut self, batch: Batch) -> Batch {
        if self.expected.is_empty() {
            return batch;
        }
        let is_new = |number: usize| {
            let key = encoded(&batch, number);
            let Some(count) = self.expected.remove(&key) else { return true };
            self.expected.extend((count > 1).then(|| (key, count - 1)));
            false
        };
        let mask: Vec<bool> = (0..batch.rows).map(is_new).collect();
        batch.filter(&mask)
    }
}

fn encoded(batch: &Batch, number: usize) -> Vec<u8> {
    row::encode(0, &batch.row(number), &[])
}
