//! Fails a statement or a fetch if a setting changes after a row policy has read it, and before that scan has ended.
//!
//! The binder orders the changes that it can see (`sql/bind/setting_order.rs`), and this check covers all others. The settings of a
//! session change only while one of its host calls is served, or between two fetches, so it looks at them then.

use super::{connection::Connection, settings::SettingValues};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    error::{Error, Result},
    sql::policy_reads::{PolicyReads, SettingReads},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    sync::Arc,
};

/// The settings at one time, as far as they differ from those at the start of the statement.
type Moment = Rc<BTreeMap<String, String>>;

/// What the policies of a scan read, each part with the time at which it began to. Dropping it ends the scan.
pub struct OpenScan(Vec<(Arc<SettingReads>, Moment)>);

/// The check for one run of a statement.
pub struct PolicyWatch {
    pub reads: Arc<PolicyReads>,
    start: SettingValues,
    definer: Option<RoleId>,
    /// The settings at the last check, and their version.
    now: RefCell<Moment>,
    version: Cell<u64>,
    /// When the subqueries that run only once got their values, by number.
    subplans: RefCell<BTreeMap<usize, Moment>>,
    /// The values that the policies' own routines have set, as they do to cache a result.
    own: RefCell<BTreeMap<String, String>>,
    open: RefCell<Vec<Weak<OpenScan>>>,
}

impl PolicyWatch {
    pub fn new(reads: Arc<PolicyReads>, connection: &Connection) -> Rc<PolicyWatch> {
        Rc::new(PolicyWatch {
            reads,
            start: connection.settings.values(),
            definer: connection.definer,
            now: RefCell::default(),
            version: Cell::new(connection.settings.values_version()),
            subplans: RefCell::default(),
            own: RefCell::default(),
            open: RefCell::default(),
        })
    }

    /// Takes note of the session's settings. Fails with 55000 if an open scan has read other ones.
    pub fn check(&self, connection: &Connection) -> Result<()> {
        let version = connection.settings.values_version();
        if self.version.replace(version) != version {
            self.now.replace(Rc::new(self.start.differences(&connection.settings)));
        }
        self.open.borrow().iter().filter_map(Weak::upgrade).try_for_each(|scan| self.check_scan(&scan))
    }

    fn check_scan(&self, scan: &OpenScan) -> Result<()> {
        let (now, own) = (self.now.borrow(), self.own.borrow());
        for (reads, then) in scan.0.iter().filter(|(_, then)| !Rc::ptr_eq(then, &now)) {
            let is_own = |name: &String| own.get(name).is_some_and(|value| now.get(name) == Some(value));
            let mut changed = then.keys().chain(now.keys()).filter(|it| then.get(*it) != now.get(*it) && !is_own(it));
            if let Some(name) = changed.find(|name| self.reads.includes(reads, name)) {
                return Err(changed_under_policy(name));
            }
        }
        Ok(())
    }

    /// A scan begins to read now. It also relies on the values of some subqueries, which may be older.
    pub fn open<'r>(
        &self,
        reads: impl Iterator<Item = &'r Arc<SettingReads>>,
        subplans: impl Iterator<Item = (&'r usize, &'r Arc<SettingReads>)>,
    ) -> Result<Rc<OpenScan>> {
        let (now, computed) = (self.now.borrow().clone(), self.subplans.borrow());
        let earlier = subplans.filter_map(|(number, reads)| Some((reads.clone(), computed.get(number)?.clone())));
        let scan = Rc::new(OpenScan(reads.map(|reads| (reads.clone(), now.clone())).chain(earlier).collect()));
        let mut open = self.open.borrow_mut();
        open.retain(|scan| scan.strong_count() > 0);
        open.push(Rc::downgrade(&scan));
        self.check_scan(&scan).map(|()| scan)
    }

    /// A subquery has got the value that it keeps for the rest of the statement.
    pub fn note_subplan(&self, number: usize) {
        self.subplans.borrow_mut().insert(number, self.now.borrow().clone());
    }

    /// A routine of a policy has returned, and was called with these settings.
    pub fn note_own_changes(&self, before: &SettingValues, connection: &Connection) {
        self.own.borrow_mut().extend(before.differences(&connection.settings));
    }
}

/// The check for the reader of a cursor or portal, between whose fetches other statements run.
pub struct PolicyFetch {
    pub watch: Rc<PolicyWatch>,
    /// Stands for all scans as long as rows are made ahead of their fetch, which PostgreSQL would read only then.
    ahead: Option<Rc<OpenScan>>,
    /// The settings at the time when the cursor was opened, until its first fetch.
    opened: Option<Moment>,
}

impl PolicyFetch {
    /// For a query that has just been begun, or whose rows are all there.
    pub fn new(watch: Option<&Rc<PolicyWatch>>, connection: &Connection) -> Result<Option<PolicyFetch>> {
        let Some(watch) = watch else { return Ok(None) };
        watch.check(connection)?;
        let ahead = watch.open(watch.reads.scans.iter().map(|scan| &scan.reads), std::iter::empty())?;
        Ok(Some(PolicyFetch { watch: watch.clone(), ahead: Some(ahead), opened: None }))
    }

    /// The same for a cursor from which nothing was fetched yet.
    pub fn at_open(watch: Option<&Rc<PolicyWatch>>, connection: &Connection) -> Result<Option<PolicyFetch>> {
        let mut fetch = PolicyFetch::new(watch, connection)?;
        if let Some(fetch) = &mut fetch {
            fetch.opened = Some(fetch.watch.now.borrow().clone());
        }
        Ok(fetch)
    }

    /// For a query whose scans tell by themselves when they end.
    pub fn of_running(watch: Rc<PolicyWatch>) -> PolicyFetch {
        PolicyFetch { watch, ahead: None, opened: None }
    }

    /// Precedes a fetch. With `is_running` the rows come from operators.
    pub fn check(&mut self, connection: &Connection, is_running: bool) -> Result<()> {
        let watch = &*self.watch;
        watch.check(connection)?;
        // A SECURITY DEFINER function changes the role without a setting.
        let reads_role = |scan: Rc<OpenScan>| scan.0.iter().any(|(reads, _)| watch.reads.includes(reads, "role"));
        if connection.definer != watch.definer && watch.open.borrow().iter().filter_map(Weak::upgrade).any(reads_role) {
            return Err(changed_under_policy("role"));
        }
        if let Some(then) = &self.opened {
            let now = watch.now.borrow();
            if let Some(name) = watch.reads.of_query.iter().find(|name| then.get(*name) != now.get(*name)) {
                let message = format!("parameter \"{name}\" has changed since the cursor that reads it was opened");
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Set it before the cursor is opened."));
            }
        }
        self.opened = None;
        self.ahead.take_if(|_| is_running);
        Ok(())
    }
}

fn changed_under_policy(name: &str) -> Error {
    let message = format!("parameter \"{name}\" has changed while a row-level security policy was using it");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Set it in an earlier statement, and keep it until the cursor or loop has read its last row.")
}
