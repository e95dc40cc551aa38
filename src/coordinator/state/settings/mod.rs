//! The settings of one session, which commit and roll back with its transactions. [`crate::sql::settings`] defines them.
//!
//! Each setting that was changed has two values: the one in force, and the one that a commit keeps; they differ after SET LOCAL.
//! The first change of a setting in a transaction, or since a savepoint, saves both, and a rollback restores them.

mod groups;
mod planner;
pub(super) mod stored;
mod values;

pub use groups::{Consistency, Limits, MemoryLimits};
pub use planner::PlannerSettings;
pub use values::SettingValues;

use crate::{
    base::{limits, modes::Quorum, session::SessionToken, sqlstate::SqlState, text::Style},
    error::{Error, Result},
    kv::Level,
    sql::{
        settings::{
            DEFINITIONS, EXTRA_ERRORS, EXTRA_WARNINGS, ExtraChecks, canonical, check_changeable, checked, definition,
            schema_names, size_kib, unknown,
        },
        syntax::utility::Isolation,
    },
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// What an entry of a map takes besides its texts.
const ENTRY_BYTES: usize = 100;

/// The setting that shows and takes the session token.
const SESSION: &str = "distdb.session";

const MODES: [&str; 3] = ["transaction_isolation", "transaction_read_only", "transaction_deferrable"];
const ROLE: &str = "role";
const SESSION_AUTHORIZATION: &str = "session_authorization";

/// The values of one session.
#[derive(Debug, Default)]
pub struct Settings {
    /// What RESET goes back to: the startup packet's values over the defaults.
    initial: BTreeMap<String, String>,
    /// What was set since.
    entries: Rc<BTreeMap<String, Entry>>,
    /// Custom names that were ever set. As in PostgreSQL they stay known, and are empty, after RESET or a rollback.
    custom: Rc<BTreeSet<String>>,
    /// What a rollback of the transaction restores.
    saved: Saved,
    /// The same for each open savepoint, with whether the transaction was read-only when it was made.
    savepoints: Vec<(Saved, bool)>,
    /// Bytes of all that is saved.
    saved_bytes: usize,
    modes: Modes,
    /// Grows with every change but those of `modes`.
    version: u64,
    /// Grows when `role` or `session_authorization` changes.
    identity_version: u64,
    derived: Derived,
    /// What the session has written and read on tables without linearizable reads. No rollback undoes that.
    token: Rc<RefCell<SessionToken>>,
}

/// Entries as they were before their first change; `None` where there was none.
type Saved = BTreeMap<String, Option<Entry>>;

#[derive(Clone, Debug)]
struct Entry {
    value: String,
    /// What holds after the commit.
    lasting: String,
}

/// The characteristics of the current transaction. They are taken from their defaults when the one before it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    /// The level that was asked for, if any.
    pub isolation: Option<Isolation>,
    pub read_only: bool,
    /// It changes nothing: a serializable transaction that only reads never fails.
    pub deferrable: bool,
}

/// What statements ask for, read from the texts once after a change.
#[derive(Debug, Default)]
struct Derived {
    limits: Limits,
    memory: MemoryLimits,
    default_modes: Modes,
    search_path: Rc<[String]>,
    session_authorization: String,
    role: Option<String>,
    style: Style,
    consistency: Consistency,
    planner: Rc<PlannerSettings>,
    extra_checks: [ExtraChecks; 2],
}

impl Settings {
    /// Takes the startup packet's parameters; what it cannot take is an error as for SET. Only of another encoding there is just
    /// a warning: clients ask for that of their terminal without being told to, and are told in return which one they get.
    pub fn from_startup(
        parameters: &[(String, String)],
        user: &str,
        connections_max: Option<usize>,
    ) -> Result<(Settings, Option<Error>)> {
        let (mut settings, mut warning) = (Settings::default(), None);
        settings.initial.insert(SESSION_AUTHORIZATION.into(), user.into());
        settings.initial.extend(connections_max.map(|count| ("max_connections".into(), count.to_string())));
        for (name, value) in parameters {
            let name = check_changeable(name)?;
            if name == SESSION {
                settings.set_token(Some(value))?;
                continue;
            }
            match settings.checked(&name, value) {
                // The transaction that they would be for ends before the first statement.
                Ok(_) if is_mode(&name) => {}
                Ok(value) if name == SESSION_AUTHORIZATION && value != user => {
                    return Err(Error::unsupported("session_authorization as a parameter of the connection")
                        .with_hint("Use SET SESSION AUTHORIZATION, or the parameter role."));
                }
                Ok(value) => _ = settings.initial.insert(name, value),
                Err(error) if name == "client_encoding" => warning = Some(error),
                Err(error) => return Err(error),
            }
        }
        settings.changed();
        settings.modes = settings.derived.default_modes;
        Ok((settings, warning))
    }

    fn checked(&self, name: &str, value: &str) -> Result<String> {
        checked(name, value, &|name| self.get(name))
    }

    /// The value of a setting in its own spelling, or 42704.
    pub fn show(&self, name: &str) -> Result<String> {
        let name = canonical(name);
        self.get(&name).ok_or_else(|| unknown(&name))
    }

    /// The value of a setting, if it is known.
    pub fn get(&self, name: &str) -> Option<String> {
        self.value(&canonical(name)).map(str::to_string)
    }

    fn value(&self, name: &str) -> Option<&str> {
        let on_or_off = |on: bool| Some(if on { "on" } else { "off" });
        match name {
            "transaction_isolation" => Some(self.modes.isolation.unwrap_or(Isolation::RepeatableRead).name()),
            "transaction_read_only" => on_or_off(self.modes.read_only),
            "transaction_deferrable" => on_or_off(self.modes.deferrable),
            _ => self.entries.get(name).map(|entry| entry.value.as_str()).or_else(|| self.initial_value(name)),
        }
    }

    fn initial_value(&self, name: &str) -> Option<&str> {
        let default = || definition(name).map(|definition| definition.default_value());
        let empty = || self.custom.contains(name).then_some("");
        self.initial.get(name).map(String::as_str).or_else(default).or_else(empty)
    }

    /// What RESET goes back to, where that is not the default.
    pub fn initial(&self) -> &BTreeMap<String, String> {
        &self.initial
    }

    /// Sets a value; `None` goes back to the session's initial one. The old value comes back when the transaction rolls back, and
    /// after it ends in any way if `local`. `has_queried`: the transaction has run a query, so most of its modes are fixed.
    pub fn set(&mut self, name: &str, value: Option<&str>, local: bool, has_queried: bool) -> Result<()> {
        let name = check_changeable(name)?;
        if name == SESSION {
            return self.set_token(value);
        }
        let value = value.map(|value| self.checked(&name, value)).transpose()?;
        if is_mode(&name) {
            return self.set_mode(&name, value.as_deref(), has_queried);
        }
        let initial = self.initial_value(&name).unwrap_or_default().to_string();
        let is_reset = value.is_none() && !local;
        let value = value.unwrap_or_else(|| initial.clone());
        if !is_reset {
            self.check_room(&name, &value)?;
        }
        if name == SESSION_AUTHORIZATION {
            self.set(ROLE, Some("none"), local, has_queried)?;
        }
        self.save(&name);
        if is_reset {
            Rc::make_mut(&mut self.entries).remove(&name);
        } else {
            let before = Rc::make_mut(&mut self.entries).remove(&name).map_or(initial, |entry| entry.lasting);
            Rc::make_mut(&mut self.entries)
                .insert(name, Entry { lasting: if local { before } else { value.clone() }, value });
        }
        self.changed();
        Ok(())
    }

    /// Adds what another session has seen to the token. RESET and an empty text forget all.
    fn set_token(&mut self, text: Option<&str>) -> Result<()> {
        match text.filter(|text| !text.is_empty()) {
            Some(text) => self.token.borrow_mut().merge(&text.parse()?),
            None => _ = self.token.take(),
        }
        self.publish_token();
        Ok(())
    }

    /// The checks of PL/pgSQL that fail, and those that warn.
    #[inline]
    pub fn extra_checks(&self) -> [ExtraChecks; 2] {
        self.derived.extra_checks
    }

    /// The session token.
    pub fn token(&self) -> &Rc<RefCell<SessionToken>> {
        &self.token
    }

    /// Makes `distdb.session` show the token as it is now. That is left out after writes, where it would cost every statement.
    pub fn publish_token(&mut self) {
        if self.token.borrow().is_empty() && !self.initial.contains_key(SESSION) {
            return;
        }
        let text = self.token.borrow().to_string();
        if self.initial.get(SESSION) != Some(&text) {
            self.initial.insert(SESSION.into(), text);
            self.version += 1;
        }
    }

    /// Admits one more value, and makes a custom name known.
    fn check_room(&mut self, name: &str, value: &str) -> Result<()> {
        let is_new = definition(name).is_none() && !self.custom.contains(name);
        let is_full = |settings: &Settings| {
            let entries = settings.entries.iter().map(|(name, entry)| saved_bytes(name, Some(entry)));
            let bytes = entries.chain(settings.custom.iter().map(String::len)).sum::<usize>() + settings.saved_bytes;
            bytes + 2 * (name.len() + value.len()) > limits::SESSION_SETTINGS_BYTES_MAX
                || is_new && settings.custom.len() >= limits::CUSTOM_SETTINGS_MAX
        };
        if is_full(self) {
            // Names without a value are forgotten rather than kept in the way.
            Rc::make_mut(&mut self.custom).retain(|known| known == name || self.entries.contains_key(known));
            self.version += 1;
        }
        if is_full(self) {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many or too long configuration parameters")
                .with_hint("RESET those that are not needed, and end the transaction."));
        }
        if is_new {
            Rc::make_mut(&mut self.custom).insert(name.to_string());
        }
        Ok(())
    }

    /// Before a setting changes.
    fn save(&mut self, name: &str) {
        let saved = self.savepoints.last_mut().map_or(&mut self.saved, |(saved, _)| saved);
        let entry = self.entries.get(name);
        if !saved.contains_key(name) {
            self.saved_bytes += saved_bytes(name, entry);
            saved.insert(name.to_string(), entry.cloned());
        }
    }

    fn set_mode(&mut self, name: &str, value: Option<&str>, has_queried: bool) -> Result<()> {
        let (mut modes, default) = (self.modes, self.derived.default_modes);
        let is_fixed = has_queried || !self.savepoints.is_empty();
        let too_late = |what: &str| {
            let message = match has_queried {
                true => format!("{what} before any query"),
                false => format!("{what} outside any savepoint"),
            };
            Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message).with_hint("Give the modes with BEGIN."))
        };
        match name {
            "transaction_isolation" => {
                modes.isolation = value.map_or(default.isolation, Isolation::named);
                // A client that has named no level counts on PostgreSQL's default.
                let level = |modes: Modes| modes.isolation.unwrap_or(Isolation::ReadCommitted);
                if is_fixed && level(modes) != level(self.modes) {
                    return too_late("SET TRANSACTION ISOLATION LEVEL must be called");
                }
            }
            "transaction_read_only" => {
                modes.read_only = value.map_or(default.read_only, |value| value == "on");
                if is_fixed && self.modes.read_only && !modes.read_only {
                    return too_late("transaction read-write mode must be set");
                }
            }
            _ if is_fixed => return too_late("SET TRANSACTION [NOT] DEFERRABLE must be called"),
            _ => modes.deferrable = value.map_or(default.deferrable, |value| value == "on"),
        }
        self.set_modes(modes);
        Ok(())
    }

    /// Those of the current transaction.
    pub fn modes(&self) -> Modes {
        self.modes
    }

    /// The level that the current transaction, or the next one, runs at.
    pub fn level(&self) -> Level {
        match self.modes.isolation {
            Some(Isolation::ReadUncommitted | Isolation::ReadCommitted) => Level::ReadCommitted,
            Some(Isolation::RepeatableRead) | None => Level::Snapshot,
            Some(Isolation::Serializable) => Level::Serializable,
        }
    }

    /// For a transaction that takes over the modes of the one before it.
    pub fn set_modes(&mut self, modes: Modes) {
        self.modes = modes;
    }

    /// Whether the current transaction, or the next one if none is open, must not write.
    pub fn is_read_only(&self) -> bool {
        self.modes.read_only
    }

    /// The session's timeouts.
    pub fn limits(&self) -> Limits {
        self.derived.limits
    }

    /// How replicas are read and written.
    pub fn consistency(&self) -> Consistency {
        self.derived.consistency
    }

    /// What statements may hold.
    pub fn memory(&self) -> MemoryLimits {
        self.derived.memory
    }

    /// The schemas that unqualified names are looked up in, `"$user"` resolved.
    pub fn search_path(&self) -> &Rc<[String]> {
        &self.derived.search_path
    }

    /// What plans depend on. It keeps its address until one of its values changes.
    pub fn planner(&self) -> &Rc<PlannerSettings> {
        &self.derived.planner
    }

    /// How values are read and written as text. It does not say what `now` means.
    pub fn style(&self) -> &Style {
        &self.derived.style
    }

    /// Whether `client_min_messages` lets a message of this severity through.
    pub fn wants(&self, severity: &str) -> bool {
        !matches!(
            (severity, self.value("client_min_messages")),
            ("NOTICE", Some("warning" | "error")) | ("WARNING", Some("error"))
        )
    }

    fn changed(&mut self) {
        self.version += 1;
        let text = |name: &str| self.value(name).unwrap_or_default();
        // -1 means that there is no limit.
        let bytes = |name| size_kib(text(name)).and_then(|kib| u64::try_from(kib).ok()).map(|kib| kib << 10);
        let level = "default_transaction_isolation";
        let is_level_named = self.entries.contains_key(level) || self.initial.contains_key(level);
        let (session_authorization, role) =
            (text(SESSION_AUTHORIZATION), Some(text(ROLE)).filter(|role| *role != "none"));
        let resolved =
            |name: String| if name == "$user" { role.unwrap_or(session_authorization).to_string() } else { name };
        let is_same_identity = session_authorization == self.session_authorization() && role == self.role();
        let planner = PlannerSettings::read(text, self.initial_value(SESSION_AUTHORIZATION).unwrap_or_default());
        self.derived = Derived {
            planner: if planner == *self.derived.planner { self.derived.planner.clone() } else { Rc::new(planner) },
            session_authorization: session_authorization.into(),
            role: role.map(Into::into),
            limits: Limits::read(text),
            extra_checks: [EXTRA_ERRORS, EXTRA_WARNINGS].map(|name| {
                let chosen = self.entries.get(name).map(|entry| &entry.value).or_else(|| self.initial.get(name));
                chosen.and_then(|value| ExtraChecks::parse(value)).unwrap_or_default()
            }),
            memory: MemoryLimits {
                work: bytes("work_mem").map_or(usize::MAX, |bytes| bytes as usize),
                temporary: bytes("temp_file_limit").unwrap_or(u64::MAX),
            },
            default_modes: Modes {
                isolation: Isolation::named(text(level)).filter(|_| is_level_named),
                read_only: text("default_transaction_read_only") == "on",
                deferrable: text("default_transaction_deferrable") == "on",
            },
            search_path: schema_names(text("search_path")).into_iter().flatten().map(resolved).collect(),
            style: groups::style(text),
            consistency: Consistency {
                write_quorum: Quorum::parse(text("distdb.write_quorum")),
                read_quorum: Quorum::parse(text("distdb.read_quorum")),
                sloppy: Some(text("distdb.sloppy")).filter(|word| *word != "default").map(|word| word == "on"),
                read_from_any: text("distdb.read_from") == "any",
                max_staleness: groups::time_limit(text("distdb.max_staleness"))
                    .filter(|_| text("distdb.read_from") == "closed"),
                mixed_transactions: text("distdb.mixed_transactions") == "on",
                is_restore: text("distdb.check_merge_limits") == "off",
            },
        };
        self.identity_version += u64::from(!is_same_identity);
    }

    /// Differs whenever a value does. It comes back with the modes, so what is derived from the settings outlasts transactions that
    /// each begin with `BEGIN ISOLATION LEVEL …`.
    pub fn version(&self) -> u64 {
        let Modes { isolation, read_only, deferrable } = self.modes;
        let level = isolation.map_or(0, |level| level as u64 + 1);
        (self.version << 5) | (level << 2) | (u64::from(read_only) << 1) | u64::from(deferrable)
    }

    /// The same without the modes of the transaction.
    pub fn values_version(&self) -> u64 {
        self.version
    }

    /// The name of the session's user.
    pub fn session_authorization(&self) -> &str {
        &self.derived.session_authorization
    }

    /// The name that SET ROLE has given.
    pub fn role(&self) -> Option<&str> {
        self.derived.role.as_deref()
    }

    /// Grows when one of these two changes.
    pub fn identity_version(&self) -> u64 {
        self.identity_version
    }

    /// Sets what `is_superuser` shows.
    pub fn show_superuser(&mut self, is_superuser: bool) {
        let shown = if is_superuser { "on" } else { "off" };
        if self.value("is_superuser") != Some(shown) {
            self.initial.insert("is_superuser".into(), shown.into());
            self.version += 1;
        }
    }

    /// Sets what a read-only setting shows, or the user name that the session came with. Only that one has derived values.
    pub fn show_as(&mut self, name: &str, value: &str) {
        self.initial.insert(name.into(), value.into());
        if name == SESSION_AUTHORIZATION { self.changed() } else { self.version += 1 }
    }

    /// RESET ALL. It leaves the modes of the transaction and the session's roles alone.
    pub fn reset_all(&mut self) {
        self.reset_where(|name| name != ROLE && name != SESSION_AUTHORIZATION);
    }

    /// DISCARD ALL, which also resets the roles.
    pub fn discard_all(&mut self) {
        self.reset_where(|_| true);
    }

    fn reset_where(&mut self, is_reset: impl Fn(&str) -> bool) {
        for name in self.entries.keys().filter(|name| is_reset(name)).cloned().collect::<Vec<_>>() {
            self.save(&name);
            Rc::make_mut(&mut self.entries).remove(&name);
        }
        self.changed();
    }

    /// The values as they are now.
    pub fn values(&self) -> SettingValues {
        SettingValues { entries: self.entries.clone(), custom: self.custom.clone(), modes: self.modes }
    }

    /// Returns to earlier values of the same transaction and savepoint. What is saved for a rollback stays valid.
    pub fn restore(&mut self, values: &SettingValues) {
        self.modes = values.modes;
        if !Rc::ptr_eq(&self.entries, &values.entries) || !Rc::ptr_eq(&self.custom, &values.custom) {
            (self.entries, self.custom) = (values.entries.clone(), values.custom.clone());
            self.changed();
        }
    }

    /// The memory of the values that rollbacks would restore.
    pub fn saved_bytes(&self) -> usize {
        self.saved_bytes
    }

    /// A savepoint was made.
    pub fn savepoint(&mut self) {
        self.savepoints.push((Saved::new(), self.modes.read_only));
    }

    /// All savepoints but the first `kept` were released. What was set since stays, except READ ONLY, as in PostgreSQL.
    pub fn release(&mut self, kept: usize) {
        while self.savepoints.len() > kept
            && let Some((released, read_only)) = self.savepoints.pop()
        {
            self.set_modes(Modes { read_only, ..self.modes });
            let outer = self.savepoints.last_mut().map_or(&mut self.saved, |(saved, _)| saved);
            for (name, entry) in released {
                match outer.contains_key(&name) {
                    true => self.saved_bytes -= saved_bytes(&name, entry.as_ref()),
                    false => _ = outer.insert(name, entry),
                }
            }
        }
    }

    /// Undoes what was set since the last of the first `kept` savepoints, or with 0 in the whole transaction, which stays open.
    pub fn roll_back_to(&mut self, kept: usize) {
        self.release(kept);
        let saved = match self.savepoints.last_mut() {
            Some((saved, read_only)) => {
                self.modes.read_only = *read_only;
                std::mem::take(saved)
            }
            None => std::mem::take(&mut self.saved),
        };
        if saved.is_empty() {
            return;
        }
        for (name, entry) in saved {
            self.saved_bytes -= saved_bytes(&name, entry.as_ref());
            match entry {
                Some(entry) => Rc::make_mut(&mut self.entries).insert(name, entry),
                None => Rc::make_mut(&mut self.entries).remove(&name),
            };
        }
        self.changed();
    }

    /// The transaction ended: local values go, and after a rollback all values go back.
    pub fn end_transaction(&mut self, committed: bool) {
        self.release(0);
        if !self.saved.is_empty() {
            if committed {
                self.keep_lasting();
            } else {
                self.roll_back_to(0);
            }
        }
        self.set_modes(self.derived.default_modes);
    }

    fn keep_lasting(&mut self) {
        self.saved_bytes = 0;
        for name in std::mem::take(&mut self.saved).into_keys() {
            if let Some(entry) = Rc::make_mut(&mut self.entries).get_mut(&name) {
                entry.value.clone_from(&entry.lasting);
            }
        }
        self.changed();
    }

    /// Every setting with its value, for SHOW ALL, sorted by name.
    pub fn all(&self) -> Vec<(String, String)> {
        let given = self.initial.keys().chain(self.entries.keys()).chain(self.custom.iter()).map(String::as_str);
        let names: BTreeSet<&str> = DEFINITIONS.iter().map(|definition| definition.name).chain(given).collect();
        self.with_values(names.into_iter())
    }

    /// Those that clients are told of.
    pub fn reported(&self) -> Vec<(String, String)> {
        self.with_values(DEFINITIONS.iter().filter(|definition| definition.reported).map(|definition| definition.name))
    }

    fn with_values<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<(String, String)> {
        names.map(|name| (name.to_string(), self.value(name).unwrap_or_default().to_string())).collect()
    }
}

fn is_mode(name: &str) -> bool {
    MODES.contains(&name)
}

fn saved_bytes(name: &str, entry: Option<&Entry>) -> usize {
    ENTRY_BYTES + name.len() + entry.map_or(0, |entry| entry.value.len() + entry.lasting.len())
}
