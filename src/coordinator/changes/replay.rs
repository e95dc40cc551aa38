//! Rebuilds the changes of a commit's statements from its journal (`state/transaction/journal`) and its versions.
//!
//! The entries and versions are sorted by key, which gives each key its history. A change finds its old row in the version before the
//! commit if it is the key's first, and otherwise in its entry. Its new row is the next change's old one, or the committed version.
//!
//! A journal may lack changes, such as those from before their table was published. So the rows decide what is sent, and the entries only
//! order and pair them. Whatever leads from one known row of a key to the next is sent, so a subscriber always ends with the committed rows.

use super::{
    lineage::{Holding, Lineage, Origin},
    published::{PublishedTable, PublishedTables, place_of},
    record::Change,
    round::Versions,
    source::{PastRows, Rows},
    transaction::Commit,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, StorageId, TableId, TabletId},
        key,
    },
    catalog::Table,
    coordinator::state::transaction::journal::entry::{Entry, RowEntry, Truncate, take_framed},
    error::{Error, Result},
    fragment::scratch::{Sorted, Sorter},
};
use std::{collections::BTreeSet, sync::Arc};

/// The number of a key's version, which sorts before its entries.
const VERSION: u64 = 0;

/// What an entry does to a key.
const TAKES_ROW: u32 = 1;
const GIVES_ROW: u32 = 2;
/// It is an update that takes its row from one key and gives it to another.
const MOVES: u32 = 4;

/// The work on one commit.
pub struct Replay<'a> {
    commit: &'a Commit<'a>,
    changes: &'a mut Sorter,
    /// The two halves of each update of a key, by the number of its entry.
    moves: Sorter,
    /// The rows that the storages with [`Origin::Filled`] had before their first entry.
    first_rows: Sorter,
}

/// What the journal says, other than its messages.
struct Journal {
    /// By key and number.
    history: Sorter,
    storages: BTreeSet<StorageId>,
    truncates: Vec<(u64, Truncate)>,
}

impl Journal {
    async fn add(&mut self, key: &[u8], number: u64, record: Vec<u8>) -> Result<()> {
        self.history.push([key, &number.to_be_bytes()].concat(), record).await
    }

    async fn add_row(&mut self, number: u64, RowEntry { old_key, new_key, old_row }: RowEntry<'_>) -> Result<()> {
        let moves = if old_key.is_some() && new_key.is_some() { MOVES } else { 0 };
        let steps = match old_key == new_key {
            true => [(old_key, TAKES_ROW | GIVES_ROW, old_row), (None, 0, None)],
            false => [(old_key, TAKES_ROW | moves, old_row), (new_key, GIVES_ROW | moves, None)],
        };
        for (key, flags, old) in steps.into_iter().filter_map(|(key, flags, old)| Some((key?, flags, old))) {
            self.storages.insert(storage_of(key)?);
            self.add(key, number, Change { old, new: None }.encode(flags)).await?;
        }
        Ok(())
    }
}

/// A change of a key whose new row is not known yet.
struct Step {
    number: u64,
    flags: u32,
    old: Option<Vec<u8>>,
}

fn storage_of(key: &[u8]) -> Result<StorageId> {
    key::split(key).map(|(storage, ..)| storage).ok_or_else(|| Error::corrupt("a stored key has no prefix"))
}

fn number_of(sort_key: &[u8]) -> u64 {
    sort_key.last_chunk().copied().map_or(VERSION, u64::from_be_bytes)
}

impl<'a> Replay<'a> {
    pub fn new(commit: &'a Commit<'a>, changes: &'a mut Sorter) -> Replay<'a> {
        Replay { commit, changes, moves: commit.source.sorter(), first_rows: commit.source.sorter() }
    }

    /// Takes the commit's journal and versions. Returns the tables that the reader has to truncate before all changes.
    pub async fn run(mut self, versions: &mut Versions, tables: &mut PublishedTables) -> Result<Vec<Arc<Table>>> {
        let mut journal = self.read_journal(versions).await?;
        let lineage = Lineage::of(self.commit, &journal.truncates);
        self.add_versions(versions, &lineage, &mut journal).await?;
        if !lineage.0.is_empty() {
            boxed(self.add_new_storages(&lineage, &mut journal)).await?;
        }
        let mut history = journal.history.finish().await?;
        while let Some(key) = history.peek().map(|first| first[..first.len() - size_of::<u64>()].to_vec()) {
            if let Some((table, origin)) = lineage.find(self.commit, storage_of(&key)?)
                && let Some(published) = tables.get(table).await?
            {
                self.replay_key(&key, &mut history, (published, origin)).await?;
            }
            while history.next_with(&key).await?.is_some() {}
        }
        drop(history);
        let Replay { commit, changes, moves, first_rows } = self;
        add_moves(moves.finish().await?, tables, changes).await?;
        let (mut first_rows, mut truncated) = (first_rows.finish().await?, Vec::new());
        for table in lineage.0.values().filter(|it| it.origin == Origin::Filled).map(Holding::table) {
            let Some(published) = tables.get(table.id).await? else { continue };
            let rows = match journal.storages.contains(&table.storage) {
                true => Rows::Sorted(&mut first_rows, table.storage),
                false => Rows::Stored(PastRows::new(commit.after, &table, IndexId::PRIMARY, commit.at)?),
            };
            if boxed(commit.read_filled(published, (&table, rows), changes)).await? {
                truncated.push(published.table.clone());
            }
        }
        Ok(truncated)
    }

    async fn read_journal(&mut self, versions: &mut Versions) -> Result<Journal> {
        let history = self.commit.source.sorter();
        let (mut journal, mut unread) =
            (Journal { history, storages: BTreeSet::new(), truncates: Vec::new() }, Vec::new());
        while let Some(chunk) = versions.next_journal_chunk(self.commit.at).await? {
            unread.extend_from_slice(Change::decode(&chunk)?.1.new.unwrap_or_default());
            let mut rest = &unread[..];
            while let Some((number, entry)) = take_framed(&mut rest) {
                match Entry::decode(entry)? {
                    Entry::Row(row) => journal.add_row(number, row).await?,
                    Entry::Truncate(truncate) => journal.truncates.push((number, truncate)),
                    Entry::Message(_) if self.commit.scope.has_messages() => self.add_entry(number, entry).await?,
                    Entry::Message(_) => {}
                }
            }
            unread.drain(..unread.len() - rest.len());
        }
        if unread.is_empty() { Ok(journal) } else { Err(Error::corrupt("a change journal ends within an entry")) }
    }

    async fn add_entry(&mut self, number: u64, entry: &[u8]) -> Result<()> {
        self.changes.push(place_of(number, &[]), Change::insert(entry).encode(0)).await
    }

    /// Adds the versions in the storages from before the transaction.
    async fn add_versions(&self, versions: &mut Versions, lineage: &Lineage, journal: &mut Journal) -> Result<()> {
        let commit = self.commit;
        while let Some((key, record)) = versions.next_of(commit.at).await? {
            let (storage, tablet) = (storage_of(&key)?, TabletId(Change::decode(&record)?.0));
            let map = if lineage.0.contains_key(&storage) { commit.before } else { commit.after };
            if lineage.find(commit, storage).is_some_and(|(_, origin)| origin == Origin::Earlier)
                && commit.owns(map, tablet, &key)
            {
                journal.add(&key, VERSION, record).await?;
            }
        }
        Ok(())
    }

    /// Adds the truncates, and the last rows of the other storages. These stay for as long as the versions of their commit.
    async fn add_new_storages(&mut self, lineage: &Lineage, journal: &mut Journal) -> Result<()> {
        for (number, mut truncate) in std::mem::take(&mut journal.truncates) {
            let is_sent = |table: &Table| self.commit.scope.sends_truncates(self.commit.after, table);
            truncate.tables.retain(|it| lineage.0.get(&it.new).is_some_and(|it| is_sent(&it.last)));
            if !truncate.tables.is_empty() {
                self.add_entry(number, &Entry::Truncate(truncate).encode()).await?;
            }
        }
        for (storage, holding @ Holding { origin, .. }) in &lineage.0 {
            if *origin == Origin::Earlier || *origin == Origin::Filled && !journal.storages.contains(storage) {
                continue;
            }
            let table = holding.table();
            let mut rows = PastRows::new(self.commit.after, &table, IndexId::PRIMARY, self.commit.at)?;
            while let Some((key, row)) = rows.next(self.commit.source).await? {
                journal.add(&key, VERSION, Change::insert(&row).encode(0)).await?;
            }
        }
        Ok(())
    }

    /// Takes the history of one key.
    async fn replay_key(&mut self, key: &[u8], history: &mut Sorted, of: (&PublishedTable, Origin)) -> Result<()> {
        let (mut stored, mut last) = (Vec::new(), None::<Step>);
        while let Some((sort_key, record)) = history.next_with(key).await? {
            let number = number_of(&sort_key);
            if number == VERSION {
                stored = record;
                continue;
            }
            let (flags, Change { old: mut row, .. }) = Change::decode(&record)?;
            match last.take() {
                Some(step) => row = self.end_step(step, row, of.0).await?,
                None if of.1 == Origin::Earlier => row = version_in(&stored)?.old,
                None => self.add_unlisted(key, Change { old: None, new: row }, of).await?,
            }
            if flags & TAKES_ROW == 0 && row.is_some() {
                self.add_unlisted(key, Change { old: row.take(), new: None }, of).await?;
            }
            last = Some(Step { number, flags, old: row.map(<[u8]>::to_vec) });
        }
        let version = version_in(&stored)?;
        let Some(step) = last else { return self.add_unlisted(key, version, of).await };
        let number = step.number;
        match self.end_step(step, version.new, of.0).await? {
            Some(_) => Ok(()),
            None => of.0.add_at(place_of(number, key), Change { old: None, new: version.new }, self.changes).await,
        }
    }

    /// Adds a change, given the next known row of its key. Returns the row that the change has left there.
    async fn end_step<'r>(
        &mut self,
        Step { number, flags, old }: Step,
        next: Option<&'r [u8]>,
        published: &PublishedTable,
    ) -> Result<Option<&'r [u8]>> {
        let new = next.filter(|_| flags & GIVES_ROW != 0);
        let change = Change { old: old.as_deref(), new };
        match flags & MOVES {
            0 => published.add_at(place_of(number, &[]), change, self.changes).await?,
            _ => self.moves.push(number.to_be_bytes().to_vec(), change.encode(published.table.id.0)).await?,
        }
        Ok(new)
    }

    /// Adds what has happened to a key before its first entry.
    async fn add_unlisted(&mut self, key: &[u8], change: Change<'_>, of: (&PublishedTable, Origin)) -> Result<()> {
        match (of, change.new) {
            ((published, Origin::Earlier), _) if published.is_erasure(change)? => Ok(()),
            ((published, Origin::Earlier), _) => published.add(key, change, self.changes).await,
            ((published, Origin::Truncate(number)), _) => {
                published.add_at(place_of(number, key), change, self.changes).await
            }
            ((_, Origin::Filled), Some(row)) => self.first_rows.push(key.to_vec(), row.to_vec()).await,
            ((_, Origin::Filled), None) => Ok(()),
        }
    }
}

/// A key that was inserted and deleted again may have no version.
fn version_in(record: &[u8]) -> Result<Change<'_>> {
    if record.is_empty() { Ok(Change { old: None, new: None }) } else { Change::decode(record).map(|it| it.1) }
}

async fn add_moves(mut halves: Sorted, tables: &mut PublishedTables, changes: &mut Sorter) -> Result<()> {
    while let Some((number, one)) = halves.next_with(&[]).await? {
        let other = halves.next_with(&number).await?.map(|(_, half)| half).unwrap_or_default();
        let ((table, one), other) = (Change::decode(&one)?, version_in(&other)?);
        if let Some(published) = tables.get(TableId(table)).await? {
            let change = Change { old: one.old.or(other.old), new: one.new.or(other.new) };
            published.add_at(place_of(number_of(&number), &[]), change, changes).await?;
        }
    }
    Ok(())
}
