//! Runs one fragment: feeds the operators with what the scans read, and hands on, or changes, what they put out.

use super::{brought::Brought, exchange::Inbox, modify::Modifier, owner::TabletContext, source::Source};
use crate::{
    base::{
        batch::Batch,
        boxed::{Boxed, boxed},
        time::Timestamp,
    },
    error::{Error, Result},
    fragment::scratch::ScratchFile,
    rpc::{FragmentRequest, Modify, Summary},
    sql::{
        execute::{self, Executor, Step},
        expr::Context,
    },
    txn::{ReadView, Readers, TableUse, interrupted},
};
use std::{rc::Rc, sync::Arc};

/// Where the batches of one of the executor's sources come from.
enum Feed {
    /// Rows of this core.
    Own(Box<Source>),
    /// Rows of all cores, which each of them reads for itself.
    Brought(Box<Brought>),
    /// Rows that another stage broadcasts.
    Received(Box<Inbox>),
}

/// A fragment that runs on this core.
pub struct Driver {
    tablet: TabletContext,
    executor: Executor,
    /// By the executor's numbers; `None` where one has ended.
    sources: Vec<Option<Feed>>,
    modifier: Option<Modifier>,
    /// The same request without its change, until the fragment has started.
    preview: Option<Box<FragmentRequest>>,
    has_started: bool,
    /// The leader's lease has outlasted a read at the view's snapshot, so later leaders commit after that snapshot.
    is_lease_checked: bool,
    _reader: Readers,
    view: ReadView,
    /// The versions of the tables that it only reads. A writer's table is checked when the writer is admitted.
    scanned: Vec<TableUse>,
    /// Rows that there is no memory for.
    scratch: ScratchFile,
    /// What the reader got, if the fragment is watched.
    sent: Option<execute::Sent>,
    /// What was done for sources that have ended.
    brought: Vec<(usize, execute::Measurements)>,
    context: Arc<Context>,
}

/// Keeps the rows that ANALYZE reads from being added to its result once more.
fn note_sample(tablet: &TabletContext, plan: &crate::sql::plan::Node, view: &ReadView) {
    if let crate::sql::plan::Node::Sample { input, .. } = plan
        && let Some(scan) = crate::sql::plan::first_scan(input)
    {
        crate::txn::Changed::note_sample(&tablet.transactions, view.transaction, scan.table.storage);
    }
}

impl Driver {
    /// Makes the transaction it writes for known; nothing is read yet. The tablet was confirmed to be led here.
    pub fn new(tablet: TabletContext, request: FragmentRequest) -> Result<Driver> {
        let FragmentRequest { plan, context, view, positions, modify, watched, in_background, .. } = request;
        let clock = watched.then(|| {
            let env = tablet.fragments.env().clone();
            Rc::new(move || env.now()) as execute::Clock
        });
        let executor = Executor::within(&plan, context.clone(), tablet.fragments.scratch().budget().clone(), clock)?;
        note_sample(&tablet, &plan, &view);
        let scratch = tablet.fragments.scratch().file(context.temporary_bytes_max);
        let (mut sources, mut scanned) = (Vec::new(), Vec::new());
        for source in executor.sources() {
            sources.push(Some(match source {
                execute::Source::Scan(scan) => {
                    scanned.extend(modify.is_none().then(|| TableUse::of(&scan.table)));
                    Feed::Own(Box::new(Source::new(tablet.clone(), scan.clone(), &positions, &context, view)?))
                }
                execute::Source::Gather(gather) => {
                    Feed::Brought(Box::new(Brought::new(tablet.clone(), gather, context.clone(), view, watched)?))
                }
                execute::Source::Receive(receive) => {
                    Feed::Received(Box::new(Inbox::new(tablet.fragments.clone(), receive, in_background)))
                }
                execute::Source::Virtual { .. }
                | execute::Source::Past(_)
                | execute::Source::Subquery { .. }
                | execute::Source::Inner { .. } => {
                    return Err(Error::internal("a fragment holds something that is not on a core"));
                }
            }));
        }
        let modifier = match modify {
            None => None,
            Some(modify) => {
                let Modify { transaction, statement, patience, .. } = modify;
                let expected = tablet.transactions.check_expected(transaction, view.expected);
                let writer =
                    expected.and_then(|()| tablet.transactions.begin(transaction, statement, view.snapshot, patience));
                let writer = writer.map_err(|failure| tablet.error(failure))?;
                tablet.note_barrier(transaction);
                let Some(execute::Source::Scan(scan)) = executor.sources().first() else {
                    return Err(Error::internal("a change of rows without a scan"));
                };
                Some(Modifier::new(tablet.clone(), modify, writer, scan, context.clone(), view)?)
            }
        };
        let sent = watched.then(|| nothing_sent(&tablet));
        let preview = modifier.is_some().then(|| {
            let (context, modify, time_left) = (context.clone(), None, None);
            Box::new(FragmentRequest { plan, context, view, positions, modify, watched, in_background, time_left })
        });
        Ok(Driver {
            _reader: tablet.transactions.add_reader(),
            tablet,
            executor,
            sources,
            modifier,
            preview,
            has_started: false,
            is_lease_checked: false,
            view,
            scanned,
            scratch,
            sent,
            brought: Vec::new(),
            context,
        })
    }

    /// Opens the streams from the producers of its exchanges.
    pub async fn connect(&mut self) -> Result<()> {
        for source in &mut self.sources {
            if let Some(Feed::Received(inbox)) = source {
                boxed(inbox.connect()).await?;
            }
        }
        Ok(())
    }

    /// Whether it has several sources, and all scan the same multi-leader table.
    fn scans_one_replica(&self) -> bool {
        let [execute::Source::Scan(first), others @ ..] = self.executor.sources() else { return false };
        let is_same =
            |other: &execute::Source| matches!(other, execute::Source::Scan(scan) if scan.table.id == first.table.id);
        !others.is_empty() && first.table.is_multi() && others.iter().all(is_same)
    }

    /// Gives those scans one snapshot. A union of indexes could otherwise miss a row that changes meanwhile, or find it twice.
    async fn share_replica_snapshot(&mut self) -> Result<()> {
        let mut scans: Vec<&mut Source> = (self.sources.iter_mut())
            .filter_map(|feed| if let Some(Feed::Own(scan)) = feed { Some(&mut **scan) } else { None })
            .collect();
        // Each waits until its index is built, so the last snapshot has the entries of all.
        let mut last = None;
        for scan in &scans {
            last = Some(scan.begin_on_replica().await?);
        }
        if let Some(begun) = last {
            scans.iter_mut().for_each(|scan| scan.read_at(begun.clone()));
        }
        Ok(())
    }

    /// Locks the only row there is to change, so that what is read of it is what will be changed. It waits for another
    /// transaction only if the statement selects the version that its snapshot shows.
    async fn lock_first(&mut self) -> Result<()> {
        let (Some(modifier), [Some(Feed::Own(source))]) = (&mut self.modifier, &mut self.sources[..]) else {
            return Ok(());
        };
        source.evaluate_bounds().await?;
        let Some(key) = source.only_key() else { return Ok(()) };
        if let Some(preview) = self.preview.take()
            && modifier.is_contended(key).await?
        {
            let Some(row) = first_rows(self.tablet.clone(), *preview).await? else {
                self.sources[0] = None;
                return Ok(());
            };
            boxed(modifier.await_row(key, &row)).await?;
        }
        let snapshot = modifier.lock(key).await?;
        source.move_to(snapshot);
        Ok(())
    }

    /// The next batch; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        let batch = self.run().await;
        if !self.scanned.is_empty() {
            // Also after an error, which an outdated plan may have caused.
            let checked = self.tablet.transactions.check_schema(&self.view, &self.scanned).await;
            checked.map_err(|failure| self.tablet.error(failure))?;
        }
        let writes = self.modifier.is_some();
        let fail = |error| if writes { interrupted(error) } else { error };
        let batch = batch.map_err(fail)?;
        if !self.is_lease_checked {
            self.tablet.recheck_lease().await.map_err(fail)?;
            self.is_lease_checked = !writes && self.view.snapshot != Timestamp::MAX;
        }
        if let (Some(sent), Some(batch)) = (&mut self.sent, &batch) {
            sent.rows += batch.rows as u64;
            sent.bytes += batch.bytes() as u64;
        }
        Ok(batch)
    }

    async fn run(&mut self) -> Result<Option<Batch>> {
        if !std::mem::replace(&mut self.has_started, true) {
            if let Some(modifier) = &self.modifier {
                modifier.confirm_leader().await?;
                modifier.hold_table().await?;
            }
            self.connect().await?;
            self.lock_first().await?;
            if self.scans_one_replica() {
                boxed(self.share_replica_snapshot()).await?;
            }
        }
        loop {
            if let Some(modifier) = &mut self.modifier
                && let Some(returned) = modifier.change_more().await.map_err(|error| modifier.explain(error))?
            {
                return Ok(Some(returned));
            }
            match self.tablet.fragments.env().run_preemptible(|| self.executor.next()).await? {
                Step::Need(number) => {
                    let began = self.executor.is_watched().then(|| self.tablet.fragments.env().now());
                    let batch = match self.sources.get_mut(number).and_then(Option::as_mut) {
                        Some(Feed::Own(source)) => {
                            let batch = source.next_filtered().await?;
                            self.executor.set_filtered(number, source.is_filtered());
                            batch
                        }
                        Some(Feed::Brought(brought)) => brought.next().await?,
                        Some(Feed::Received(inbox)) => inbox.next().await?,
                        None => None,
                    };
                    if batch.is_none()
                        && let Some(source) = self.sources.get_mut(number)
                        && let Some(Feed::Brought(brought)) = source.take()
                    {
                        self.brought.push((number, brought.measured()));
                    }
                    if let Some(began) = began {
                        self.executor.add_time(number, self.tablet.fragments.env().now().saturating_sub(began));
                    }
                    self.executor.feed(number, batch)?;
                    self.tablet.fragments.env().yield_if_needed().await;
                }
                Step::Spill => {
                    self.scratch.carry_out(&mut self.executor).await?;
                    self.tablet.fragments.env().yield_if_needed().await;
                }
                // Work without rows: others get their turn, and a cancel request is seen.
                Step::Batch(batch) if batch.rows == 0 => self.tablet.fragments.env().yield_if_needed().await,
                Step::Batch(batch) => match &mut self.modifier {
                    None => return Ok(Some(batch)),
                    Some(modifier) => modifier.take(batch),
                },
                Step::Done => return Ok(None),
            }
        }
    }

    /// What was changed, and measured, after the end.
    pub fn take_summary(&mut self) -> Summary {
        let mut summary = self.modifier.as_mut().map_or_else(Summary::default, Modifier::take_summary);
        if self.context.is_copy() {
            summary.setting_changes = self.context.take_setting_changes();
        }
        if let Some(sent) = self.sent {
            let operators = self.executor.measured().to_vec();
            summary.measured = execute::Measurements::of_fragment(self.tablet.id, sent, operators);
            summary.measured.sources.resize(self.sources.len(), execute::Measurements::default());
            for (number, measured) in self.brought.drain(..) {
                summary.measured.sources[number] = measured;
            }
        }
        summary
    }
}

/// The first batch of a fragment that only reads.
fn first_rows(tablet: TabletContext, request: FragmentRequest) -> Boxed<'static, Result<Option<Batch>>> {
    boxed(async move {
        let env = tablet.fragments.env().clone();
        let mut driver = env.run_preemptible(|| Driver::new(tablet, request)).await?;
        driver.next().await
    })
}

/// The measurement of one fragment on this core before its first rows.
fn nothing_sent(tablet: &TabletContext) -> execute::Sent {
    let (node, shard) = (tablet.fragments.router().node(), tablet.fragments.core());
    execute::Sent { node, shard, fragments: 1, ..execute::Sent::default() }
}
