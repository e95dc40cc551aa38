//! The portals of a session, by name.
//!
//! The unnamed one has a place of its own: drivers make and end one for every statement, and hardly ever another.

use super::{prepared::Prepared, run::Run, scroll::Scroll};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    coordinator::{
        execution::query::kept::Kept,
        state::{
            connection::Connection,
            policy_watch::PolicyFetch,
            transaction::{
                cursor_rows::{CursorRow, Passed},
                open_cursors::CursorUse,
            },
        },
    },
    error::{Error, Result},
    sql::{execute::memory::Held, expr::Context},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// A bound statement waiting to run, running, or suspended.
pub(super) struct Portal {
    pub prepared: Rc<Prepared>,
    /// Taken when it is begun.
    pub values: Option<Vec<Value>>,
    /// A query that was begun ahead of its first row, or that a row limit stopped.
    pub suspended: Option<Run>,
    /// Of that query: its effects are applied whenever it is read from.
    pub context: Option<Arc<Context>>,
    /// Of a SCROLL cursor.
    pub scroll: Option<Box<Scroll>>,
    /// Of any other. `None` once the Execute message has read from it, which does not count rows.
    pub passed: Option<Passed>,
    /// The row that a declared cursor stands on, for WHERE CURRENT OF, and the rows that any portal has locked.
    pub current: Option<Rc<CursorRow>>,
    pub policies: Option<PolicyFetch>,
    /// Of a cursor that a function has opened.
    pub _usage: Option<Rc<CursorUse>>,
    /// Of a cursor WITH HOLD.
    pub hold: Option<Box<Hold>>,
    /// It met an error, so the rest of its rows are lost.
    pub failed: bool,
    /// Portals are numbered in the order in which they are made.
    number: u64,
    /// What its parameters take, if it may be one of many.
    _memory: Option<Held>,
}

/// What a cursor WITH HOLD has besides.
pub(super) struct Hold {
    /// Rows that the commit has read ahead. They come before the rest.
    pub ahead: Kept,
    /// Its query sees writes of its transaction, which it cannot read after the commit.
    pub sees_own_writes: bool,
    /// Its transaction has committed.
    pub is_lasting: bool,
}

impl Portal {
    fn is_lasting(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.is_lasting)
    }

    /// Precedes a fetch.
    pub fn check_policies(&mut self, connection: &Connection) -> Result<()> {
        let is_running = matches!(self.suspended, Some(Run::Query(_)));
        self.policies.as_mut().map_or(Ok(()), |policies| policies.check(connection, is_running))
    }

    #[inline]
    pub fn new(prepared: Rc<Prepared>, values: Vec<Value>, memory: Option<Held>) -> Portal {
        let values = Some(values);
        Portal {
            prepared,
            values,
            suspended: None,
            context: None,
            scroll: None,
            passed: Some(Passed::default()),
            current: None,
            policies: None,
            _usage: None,
            hold: None,
            failed: false,
            number: 0,
            _memory: memory,
        }
    }
}

/// For a portal that has failed, or a command that was run before.
pub(super) fn cannot_be_run(name: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
        .with_hint("Bind the statement, or declare the cursor, again.")
}

/// See the module.
#[derive(Default)]
pub(super) struct Portals {
    unnamed: Option<Portal>,
    /// Boxed, for the map has room for eleven as soon as there is one.
    named: BTreeMap<String, Box<Portal>>,
    /// How many were ever made.
    made: u64,
}

impl Portals {
    pub fn len(&self) -> usize {
        self.named.len() + usize::from(self.unnamed.is_some())
    }

    #[inline]
    pub fn get(&self, name: &str) -> Option<&Portal> {
        match name {
            "" => self.unnamed.as_ref(),
            name => self.named.get(name).map(|portal| &**portal),
        }
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Portal> {
        match name {
            "" => self.unnamed.as_mut(),
            name => self.named.get_mut(name).map(|portal| &mut **portal),
        }
    }

    /// In place of the one of that name, if there is one.
    #[inline]
    pub fn insert(&mut self, name: &str, mut portal: Portal) {
        portal.number = self.made;
        self.made += 1;
        match name {
            "" => self.unnamed = Some(portal),
            name => _ = self.named.insert(name.to_owned(), Box::new(portal)),
        }
    }

    /// Whether there was one.
    pub fn remove(&mut self, name: &str) -> bool {
        match name {
            "" => self.unnamed.take().is_some(),
            name => self.named.remove(name).is_some(),
        }
    }

    /// A mark for [`Portals::remove_since`].
    pub fn mark(&self) -> u64 {
        self.made
    }

    /// Closes those that were made after a mark was taken.
    pub fn remove_since(&mut self, mark: u64) {
        self.unnamed.take_if(|portal| portal.number >= mark);
        self.named.retain(|_, portal| portal.number < mark);
    }

    /// Those that have a name.
    pub fn named(&self) -> impl Iterator<Item = (&str, &Portal)> {
        self.named.iter().map(|(name, portal)| (name.as_str(), &**portal))
    }

    /// Whether the open transaction has a cursor, or a named portal that has begun and has rows left.
    pub fn has_open_cursor(&self) -> bool {
        self.named().any(|(_, it)| (it.current.is_some() || it.suspended.is_some()) && !it.is_lasting())
    }

    /// The cursors WITH HOLD that the open transaction has declared.
    pub fn newly_held(&self) -> impl Iterator<Item = &str> {
        self.named().filter(|(_, portal)| portal.hold.is_some() && !portal.is_lasting()).map(|(name, _)| name)
    }

    /// A transaction has ended: closes all but the cursors WITH HOLD of committed transactions.
    #[inline]
    pub fn clear(&mut self) {
        self.unnamed = None;
        if !self.named.is_empty() {
            self.named.retain(|_, portal| portal.is_lasting());
        }
    }

    pub fn close_all(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }
}
