//! Stores the pages of a slot in a chain. The slot moves only to the position of a stored head, so a kill at any point loses nothing.

use super::{
    chain::{Base, Chain},
    feed::{Acquired, Page},
    file::{self, FileName, Header},
    warning,
};
use crate::{
    base::{sqlstate::SqlState, system_time::show, time::Timestamp},
    env,
    error::{Error, Result},
    kv::history::clock::ClockSample,
    node::backup::{
        logical::{Post, invalid_response, manifest::Manifest, probe::check_admitted},
        store::{Store, random_id},
    },
};
use std::collections::BTreeSet;

/// A file is written early at this size.
const FILE_BYTES: usize = 8 << 20;
/// Without changes, samples stay in the head up to this number, so that an idle cluster adds one file a minute.
const HEAD_SAMPLES_MAX: usize = 240;

/// How `distdb backup --follow` runs.
#[derive(Clone, Copy, Debug)]
pub struct FollowOptions {
    pub interval_seconds: u64,
    pub full_every_seconds: u64,
    /// Begin a new chain if this cluster cannot continue the location's, also after the backups of another source.
    pub starts_over: bool,
}

/// What the command tells its user.
pub enum Notice {
    Progress(String),
    Warning(Error),
}

/// A chain whose slot the node reads for this command.
struct Link {
    chain: Chain,
    /// The head with what is buffered.
    head: Header,
    changes: Vec<u8>,
    newest: Timestamp,
    /// The position of the stored head, and when that was written.
    stored: Timestamp,
    stored_at: u64,
    has_read: bool,
}

impl Link {
    fn flush(&mut self) -> Result<()> {
        if !self.changes.is_empty() || self.head.samples.len() > HEAD_SAMPLES_MAX {
            let name = FileName::new(&self.head, self.newest)?;
            let header = Header { name: self.chain.name_of(&name.text()), ..self.head.clone() };
            file::write(&self.chain.store, &header, &std::mem::take(&mut self.changes))?;
            (self.head.previous, self.head.samples) = (Some(name), Vec::from_iter(header.samples.last().copied()));
        }
        file::write(&self.chain.store, &self.head, &[])?;
        (self.stored, self.stored_at) = (self.head.position, env::wall_seconds());
        Ok(())
    }
}

pub(super) struct Follower<'a> {
    store: &'a Store,
    post: Post<'a>,
    report: &'a dyn Fn(Notice),
    options: FollowOptions,
    reader: String,
    link: Option<Link>,
    /// The slot that it has tried last, and whether a new chain has to follow that one.
    slot: Option<String>,
    has_gap: bool,
    /// `--start-over` is yet to be used for a broken chain. It counts only once, at the start.
    accepts_gap: bool,
    /// Before that, most errors mean that the command was started wrongly.
    has_started: bool,
    /// The last cause of a delay, and the tables outside the stream. Each is reported once.
    trouble: Option<String>,
    other_tables: BTreeSet<String>,
}

impl<'a> Follower<'a> {
    pub fn new(store: &'a Store, options: FollowOptions, post: Post<'a>, report: &'a dyn Fn(Notice)) -> Result<Self> {
        let (reader, (link, slot, has_gap, has_started, trouble, other_tables)) = (random_id()?, Default::default());
        let accepts_gap = options.starts_over;
        Ok(Follower {
            store,
            post,
            report,
            options,
            reader,
            link,
            slot,
            has_gap,
            accepts_gap,
            has_started,
            trouble,
            other_tables,
        })
    }

    /// The chain that it writes now.
    pub fn chain(&self) -> Option<Chain> {
        self.link.as_ref().map(|link| link.chain.clone())
    }

    /// Reads a page, and stores what is due. Returns whether more is ready. It fails only if trying again cannot help.
    pub fn step(&mut self) -> Result<bool> {
        match self.advance(false) {
            Ok(has_more) => Ok(has_more),
            Err(error) => self.recover(error),
        }
    }

    /// Tries for some seconds to store a sample of the present, and returns it.
    pub fn cover_present(&mut self) -> Result<Option<ClockSample>> {
        let (began, mut rounds, mut present) = (env::wall_seconds(), 0, Timestamp::MAX);
        while self.link.is_some() && env::wall_seconds().abs_diff(began) < 10 {
            match self.advance(rounds >= 2) {
                Ok(has_more) => rounds += u32::from(!has_more),
                Err(error) => return self.recover(error).map(|_| None),
            }
            // The first round may have begun before the call.
            let Some(link) = self.link.as_ref().filter(|_| rounds >= 2) else { continue };
            present = present.min(link.head.position);
            if let Some(sample) = link.head.samples.last().filter(|sample| sample.snapshot >= present) {
                return Ok(Some(*sample));
            }
        }
        Ok(None)
    }

    /// Stores the last changes, and frees the slot for the next command.
    pub fn stop(&mut self) -> Result<()> {
        self.cover_present()?;
        let Some(mut link) = self.link.take() else { return Ok(()) };
        link.flush()?;
        // If this is lost, the node frees the slot by itself.
        let _ = self.ask("unfollow", &link.chain, "drop=false");
        let time = link.head.samples.last().map_or(String::new(), |it| format!(" at {}", show(it.wall_micros)));
        (self.report)(Notice::Progress(format!(
            "stopped{time}. The slot keeps later changes for the next run; to stop for good, run SELECT pg_drop_replication_slot('{}')",
            link.chain.slot()
        )));
        Ok(())
    }

    fn ask(&self, route: &str, chain: &Chain, parameters: &str) -> Result<serde_json::Value> {
        (self.post)(&format!("/backup/{route}?slot={}&reader={}&{parameters}", chain.slot(), self.reader), &[])
    }

    fn newest_slot(&self) -> Result<Option<String>> {
        Ok(Chain::all(self.store)?.first().map(Chain::slot))
    }

    fn connect(&mut self) -> Result<Link> {
        // A second command may have met the gap first, and begun the next chain.
        let mut chains = Chain::all(self.store)?;
        let creates = chains.is_empty() || self.has_gap && chains.first().map(Chain::slot) == self.slot;
        if creates {
            self.check_source()?;
            Chain::create(self.store, chains.first())?;
            // Of two commands that have both created a chain, both take the same.
            chains = Chain::all(self.store)?;
        }
        let mut chains = chains.into_iter();
        let chain =
            chains.next().ok_or_else(|| Error::corrupt("the location does not list a file that was written"))?;
        (self.slot, self.has_gap) = (Some(chain.slot()), false);
        let is_new = chain.head()?.position == Timestamp::MIN;
        if is_new && !creates {
            self.check_source()?;
        }
        for earlier in chains.filter(|_| is_new) {
            // Most are gone already, or belong to another cluster.
            let _ = self.ask("unfollow", &earlier, "drop=true");
        }
        let answer = self.ask("follow", &chain, &format!("create={is_new}")).map_err(|error| match error.state() {
            SqlState::UNDEFINED_OBJECT if is_new => {
                Error::new(SqlState::FEATURE_NOT_SUPPORTED, "this node cannot stream its changes to a backup")
                    .with_hint("Upgrade all nodes of the cluster.")
            }
            SqlState::UNDEFINED_OBJECT => {
                self.check_source().err().unwrap_or_else(|| self.broken(&format!("It has no slot {}.", chain.slot())))
            }
            // A node that was restored from a copy of files has the slot, but invalidated.
            SqlState::SNAPSHOT_TOO_OLD => self.check_source().err().unwrap_or(error),
            _ => error,
        })?;
        let Acquired { format, confirmed } = serde_json::from_value(answer).map_err(invalid_response)?;
        // Another command may have written until now.
        let mut head = Header { format, ..chain.head()? };
        Manifest::check_format(format, &self.store.path(&head.name))?;
        if head.position == Timestamp::MIN {
            // The slot was created a second time, or a delayed request has put the first head back.
            if Base::all(self.store)?.flatten().any(|base| base.is_in(&chain) && base.timestamp < confirmed) {
                return Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, "the slot has moved beyond a full backup"));
            }
            head.position = confirmed;
            file::write(self.store, &head, &[])?;
        }
        let stored = head.position;
        Ok(Link { chain, head, changes: Vec::new(), newest: stored, stored, stored_at: 0, has_read: false })
    }

    /// Its full backups would be refused. A node with the valid slot of a chain needs no check, since it has begun that chain.
    fn check_source(&self) -> Result<()> {
        check_admitted(self.store, self.options.starts_over, self.post)
    }

    /// The chain ends for a cause that the operator must know of.
    fn broken(&self, why: &str) -> Error {
        let message = format!("this cluster cannot continue the changes in {}", self.store.path("").display());
        Error::new(SqlState::UNDEFINED_OBJECT, message)
            .with_detail(why)
            .with_hint("Choose another location, or add --start-over to begin with a new full backup in this one.")
    }

    /// With `samples` it has the node take a sample, and stores the page at once. After an error there is no link.
    fn advance(&mut self, samples: bool) -> Result<bool> {
        let mut link = match self.link.take() {
            Some(link) => link,
            None => self.connect()?,
        };
        let answer = self.ask("changes", &link.chain, &format!("stored={}&sample={samples}", link.stored.0))?;
        let page: Page = serde_json::from_value(answer).map_err(invalid_response)?;
        if !link.has_read && link.head.samples.last().is_some_and(|last| page.last_sample != Some(*last)) {
            return Err(self.broken("It was set back to an earlier copy of its files."));
        }
        link.changes.extend(page.changes.unpack()?);
        link.head.samples.extend(page.samples);
        (link.head.position, link.newest, link.has_read) = (page.position, page.newest, true);
        let is_due = samples || env::wall_seconds().abs_diff(link.stored_at) >= self.options.interval_seconds;
        if link.changes.len() >= FILE_BYTES || is_due && link.head.position > link.stored {
            link.flush()?;
            if page.obstacle.is_none() && self.trouble.take().is_some() {
                (self.report)(Notice::Progress("changes are being saved again".into()));
            }
        }
        (self.link, self.has_started, self.accepts_gap) = (Some(link), true, false);
        page.obstacle.iter().for_each(|cause| self.note_trouble(cause));
        if let Some(tables) = page.other_tables.map(BTreeSet::from_iter) {
            for table in tables.difference(&self.other_tables) {
                let message = format!("{table} is covered only at full backups");
                (self.report)(Notice::Warning(warning(message, "Only Raft tables have a stream of changes.")));
            }
            self.other_tables = tables;
        }
        Ok(!page.is_caught_up && page.obstacle.is_none())
    }

    fn note_trouble(&mut self, cause: &str) {
        if self.trouble.replace(cause.into()).as_deref() != Some(cause) {
            let hint = "The command keeps trying, and the slot keeps the changes meanwhile.";
            (self.report)(Notice::Warning(warning(format!("waiting to save changes: {cause}"), hint)));
        }
    }

    fn recover(&mut self, error: Error) -> Result<bool> {
        let state = error.state();
        // A second command has begun the next chain, and dropped the slot of this one.
        if state == SqlState::UNDEFINED_OBJECT && self.newest_slot().is_ok_and(|newest| newest != self.slot) {
            return Ok(false);
        }
        let is_unrelated = [SqlState::UNDEFINED_OBJECT, SqlState::DATA_CORRUPTED].contains(&state);
        if state == SqlState::SNAPSHOT_TOO_OLD || is_unrelated && std::mem::take(&mut self.accepts_gap) {
            let hint = "A new full backup follows. The times between the last saved change and that backup cannot be restored.";
            let gap = warning(format!("the backup has a gap: {}", error.message()), hint);
            (self.report)(Notice::Warning(
                error.detail().into_iter().fold(gap, |gap, it| gap.with_detail(it.to_owned())),
            ));
            self.has_gap = true;
            return Ok(false);
        }
        let is_in = |classes: &[&str]| classes.iter().any(|class| state.as_str().starts_with(class));
        self.has_started |= state == SqlState::OBJECT_IN_USE;
        let may_pass = is_in(&["40", "57P", "55P03"]) || self.has_started && !is_in(&["0A", "08P01", "28", "42"]);
        if is_unrelated || !may_pass {
            return Err(error);
        }
        self.note_trouble(if state == SqlState::OBJECT_IN_USE {
            "another command reads the slot"
        } else {
            error.message()
        });
        Ok(false)
    }
}
