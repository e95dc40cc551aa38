//! Serves the calls with which nodes of older builds update or delete a row by its primary key. This build sends none.

use super::{driver::nothing_sent, modify::Modifier, output, owner::TabletContext};
use crate::{
    base::{batch::Batch, time::Timestamp},
    error::{Error, Result},
    rpc::{FragmentRequest, Handling, Response, Summary, calls::FragmentReply},
    sql::{
        execute::{Measured, Measurements, Sent},
        expr::predicate,
        plan::Node,
    },
    tablet::confirm::Vouch,
    txn::{ReadView, Writer, interrupted},
};

/// What was changed, and the row of RETURNING.
type Changed = (Box<Summary>, Option<Batch>);

impl TabletContext {
    /// Registers the transaction at once, so that calls take effect in their order, and starts the change.
    pub(super) fn start_change(
        self,
        (key, change): (Vec<u8>, Box<FragmentRequest>),
        vouch: Vouch,
        reply: fn(Changed) -> FragmentReply,
    ) -> Handling<Response> {
        let Some(modify) = &change.modify else {
            return Handling::Done(Err(Error::internal("a change of a row has no assignments")));
        };
        let begin =
            |()| self.transactions.begin(modify.transaction, modify.statement, change.view.snapshot, modify.patience);
        match self.transactions.check_expected(modify.transaction, change.view.expected).and_then(begin) {
            Err(failure) => Handling::Done(Err(self.error(failure))),
            Ok(writer) => {
                let changing = async move { self.change_row(writer, key, *change, vouch).await };
                Handling::pending(changing, move |changed| Response::Fragment(reply(changed)))
            }
        }
    }

    /// Locks the row with this user key, and changes it if it is there and the scan's filter lets it through.
    async fn change_row(
        &self,
        writer: Writer,
        key: Vec<u8>,
        request: FragmentRequest,
        vouch: Vouch,
    ) -> Result<Changed> {
        let FragmentRequest { plan, context, view, modify: Some(modify), watched, .. } = request else {
            return Err(Error::internal("a row is to be changed, and nobody says how"));
        };
        let Node::Scan(scan) = &*plan else {
            return Err(Error::internal("a row is to be changed that is not read by its key"));
        };
        let began = watched.then(|| self.fragments.env().now());
        self.confirm_change(&writer, view.snapshot, vouch).await?;
        let mut modifier = Modifier::new(self.clone(), modify, writer, scan, context.clone(), view)?;
        modifier.hold_table().await?;
        let locked_at = modifier.lock(&key).await?;
        let view = ReadView { snapshot: if vouch.is_latest { modifier.move_to_now()? } else { locked_at }, ..view };
        let wanted = output::wanted(scan)?;
        let mut batch = output::empty(scan, &wanted, 1);
        let read = |row: &[u8]| output::push_row(&mut batch, scan, &wanted, &key, row);
        let read = self.transactions.get_with(&view, &key, read).await;
        read.map_err(|failure| self.error(failure))?.unwrap_or(Ok(()))?;
        let checked = self.transactions.check_read(&view, std::slice::from_ref(&key)).await;
        checked.map_err(|failure| self.error(failure))?;
        if vouch.is_latest {
            // The key may have moved to another tablet later than this one's clock, and have been written there.
            let latest = ReadView { snapshot: Timestamp::MAX, ..view };
            let checked = self.transactions.check_read(&latest, std::slice::from_ref(&key)).await;
            checked.map_err(|failure| self.error(failure))?;
        }
        self.recheck_lease().await?;
        let is_wanted = match &scan.filter {
            Some(filter) if batch.rows > 0 => {
                modifier.evaluate(|| predicate(filter, &batch, &context)).await? == [true]
            }
            _ => batch.rows > 0,
        };
        if is_wanted {
            modifier.take(batch);
        }
        let returned = modifier.change_more().await.map_err(interrupted)?;
        let mut summary = modifier.take_summary();
        if let Some(began) = began {
            let busy_nanos = self.fragments.env().now().saturating_sub(began).as_nanos() as u64;
            let scanned = Measured { rows: is_wanted.into(), busy_nanos, runs: 1, ..Measured::default() };
            let (rows, bytes) = returned.as_ref().map_or((0, 0), |batch| (batch.rows as u64, batch.bytes() as u64));
            let sent = Sent { rows, bytes, ..nothing_sent(self) };
            summary.measured = Measurements::of_fragment(self.id, sent, vec![scanned]);
        }
        if context.is_copy() {
            summary.setting_changes = context.take_setting_changes();
        }
        Ok((Box::new(summary), returned))
    }
}
