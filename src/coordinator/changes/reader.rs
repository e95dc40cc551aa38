//! Turns rounds into events.

use super::{
    Event, Scope,
    published::PublishedTables,
    record::Change,
    round::{Places, Round, Versions, changed_catalog},
    source::Source,
    transaction::{Commit, Transaction},
};
use crate::{
    base::{boxed::boxed, ids::TableId, time::Timestamp},
    catalog::Catalog,
    coordinator::state::transaction::journal::entry::{Entry, Message, Truncate},
    error::{Error, Result},
};
use std::{rc::Rc, sync::Arc};

/// The state of a stream between two events.
pub struct Reader {
    source: Rc<Source>,
    scope: Scope,
    /// That of the last commit which was taken from a round.
    catalog: Arc<Catalog>,
    tables: PublishedTables,
    /// The end of the last round, and the places of that time.
    until: Timestamp,
    places: Places,
    round: Option<Versions>,
    /// Whether that round has ended before the present, so that the next follows without an [`Event::Closed`].
    is_partial: bool,
    sending: Option<Transaction>,
}

impl Reader {
    pub fn new(source: Rc<Source>, scope: Scope, catalog: Arc<Catalog>, after: Timestamp) -> Reader {
        let (tables, places) = (PublishedTables::new(&source, &scope, &catalog), Places::of(&scope, &catalog));
        Reader { source, scope, catalog, tables, until: after, places, round: None, is_partial: false, sending: None }
    }

    pub async fn next(&mut self) -> Result<Event> {
        let Some(transaction) = &mut self.sending else { return boxed(self.begin()).await };
        if !transaction.truncated.is_empty() {
            let tables = std::mem::take(&mut transaction.truncated);
            return Ok(Event::Truncate { tables, cascade: false, restart_identity: false });
        }
        let Some((key, record)) = transaction.next_change().await? else {
            let commit = Event::Commit(transaction.at);
            self.sending = None;
            return Ok(commit);
        };
        let (table, change) = Change::decode(&record)?;
        match self.tables.get(TableId(table)).await? {
            Some(table) => table.event(change),
            None if self.scope.is_everything() => Ok(Event::Stored { key, value: change.new.map(<[u8]>::to_vec) }),
            None => self.event_of(Entry::decode(change.new.unwrap_or_default())?),
        }
    }

    fn event_of(&self, entry: Entry<'_>) -> Result<Event> {
        match entry {
            Entry::Truncate(Truncate { cascade, restart_identity, tables }) => {
                let tables = tables.iter().filter_map(|it| self.catalog.table(it.table).cloned()).collect();
                Ok(Event::Truncate { tables, cascade, restart_identity })
            }
            Entry::Message(Message { is_transactional, lsn, prefix, content }) => {
                Ok(Event::Message { is_transactional, lsn, prefix: prefix.into(), content: content.into() })
            }
            Entry::Row(_) => Err(Error::internal("a sorted change has no table")),
        }
    }

    /// Begins the next transaction that has changes, gives a message between transactions, or reports that the stream has caught up.
    async fn begin(&mut self) -> Result<Event> {
        loop {
            if self.round.is_none() {
                boxed(self.read_round()).await?;
            }
            if let Some(begin) = self.begin_in_round().await? {
                return Ok(begin);
            }
            self.round = None;
            if !self.is_partial {
                return Ok(Event::Closed(self.until));
            }
        }
    }

    /// `None` if the round has no more changes.
    async fn begin_in_round(&mut self) -> Result<Option<Event>> {
        while let Some(versions) = &mut self.round
            && let Some(at) = versions.next_commit()
        {
            let (rows, mut changes) = (versions.catalog_rows_of(at).await?, self.source.sorter());
            for (key, value) in rows.iter().filter(|_| self.scope.is_everything()) {
                changes.push(key.clone(), Change { old: None, new: value.as_deref() }.encode(0)).await?;
            }
            let after = changed_catalog(&self.catalog, rows)?;
            let before = std::mem::replace(&mut self.catalog, after.clone());
            if !Arc::ptr_eq(&before, &after) {
                self.tables = PublishedTables::new(&self.source, &self.scope, &after);
            }
            let commit = Commit { source: &self.source, scope: &self.scope, at, before: &before, after: &after };
            let transaction = commit.read(versions, &mut self.tables, changes).await?;
            if let Some((_, record)) = transaction.first.as_ref().filter(|_| self.scope.has_messages())
                && let (0, Change { new: Some(entry), .. }) = Change::decode(record)?
                && let Entry::Message(message @ Message { is_transactional: false, .. }) = Entry::decode(entry)?
            {
                return self.event_of(Entry::Message(Message { lsn: at, ..message })).map(Some);
            }
            if !transaction.truncated.is_empty() || transaction.first.is_some() {
                self.sending = Some(transaction);
                return Ok(Some(Event::Begin { timestamp: at, catalog: after }));
            }
        }
        Ok(None)
    }

    async fn read_round(&mut self) -> Result<()> {
        let until = self.source.present().await?;
        if until > self.until {
            let mut round = Round { source: &self.source, scope: &self.scope, since: self.until, until };
            self.round = Some(round.collect(&self.catalog, &mut self.places).await?);
            self.until = round.until;
        }
        self.is_partial = self.until < until;
        Ok(())
    }
}
