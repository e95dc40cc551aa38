//! The prepared statements of a session, by name.
//!
//! A syntax tree and its plan take hundreds of times the memory of their text, so the core may evict them
//! (`state/shared/session_memory.rs`). The statement is then prepared again from its [`Definition`] when the client next uses it.

use super::{Session, activity::History, prepared::Prepared};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, text::Style, types::DataType},
    coordinator::{execution::plan::CachedPlan, state::shared::session_memory::Cached},
    error::{Error, Result},
    sql::{execute::memory::Held, plan::Field},
};
use std::{borrow::Cow, cell::OnceCell, rc::Rc};

/// What a definition takes in the session's map and in small allocations.
const ENTRY_BYTES: usize = 256;
/// A smaller statement is not refused if the session needs it: drivers send DEALLOCATE as the unnamed one.
const SMALL_BYTES: usize = 64 << 10;

/// What the client has said and was told of a prepared statement, and its plan unless that is evicted.
pub(super) struct Definition {
    pub plan: Rc<Cached<Prepared>>,
    pub parameters: Vec<DataType>,
    pub user_types: Vec<(usize, u32)>,
    pub fields: Rc<[Field]>,
    pub returns_rows: bool,
    pub history: Rc<History>,
    /// Set before the plan can be evicted. An oversized statement does without this second copy until then.
    text: OnceCell<(Box<str>, Held)>,
    /// The text without its password, if it has one.
    redacted: Option<String>,
    style: (Style, bool),
    is_oversized: bool,
    _memory: Held,
}

impl Definition {
    /// The text as `pg_prepared_statements` shows it.
    pub fn shown(&self) -> String {
        let of_plan = || self.plan.get().map(|prepared| prepared.parsed().text.clone());
        let own = || self.text.get().map(|(text, _)| text.to_string());
        self.redacted.clone().or_else(own).or_else(of_plan).unwrap_or_default()
    }
}

/// Gives a statement a name, in place of any that has it. 53200 if the core has no memory for it.
pub(super) fn insert(session: &mut Session, name: &str, prepared: Prepared) -> Result<Rc<Prepared>> {
    let memory = &session.connection.core.session_memory;
    let is_needed = name.is_empty() || session.prepared.contains_key(name);
    let charge =
        |bytes: usize| if is_needed && bytes < SMALL_BYTES { Ok(memory.hold(bytes)) } else { memory.reserve(bytes) };
    let bytes = prepared.bytes();
    let (prepared, is_oversized) = (Rc::new(prepared.keeping(charge(bytes)?)), memory.is_oversized(bytes));
    let (parsed, fields) = (prepared.parsed(), prepared.shared_fields());
    let text = match is_oversized {
        true => OnceCell::new(),
        false => OnceCell::from((Box::<str>::from(parsed.text.as_str()), charge(parsed.text.len())?)),
    };
    let redacted = match (!name.is_empty()).then(|| parsed.redacted()) {
        Some(Cow::Owned(redacted)) => Some(redacted),
        _ => None,
    };
    let strings = name.len() + redacted.as_ref().map_or(0, String::len);
    let columns: usize = fields.iter().map(|field| size_of::<Field>() + field.name.len()).sum();
    let own = ENTRY_BYTES + size_of::<Definition>() + strings + columns + size_of_val(prepared.parameters());
    let definition = Definition {
        _memory: charge(own)?,
        plan: if is_oversized { Cached::pinned(prepared.clone()) } else { memory.cache(prepared.clone()) },
        parameters: prepared.parameters().to_vec(),
        user_types: prepared.user_types.clone(),
        fields,
        returns_rows: prepared.returns_rows(),
        history: prepared.tracked.history.clone(),
        text,
        redacted,
        style: prepared.plan().literal_style(),
        is_oversized,
    };
    session.has_oversized |= is_oversized;
    session.prepared.insert(name.to_owned(), Box::new(definition));
    Ok(prepared)
}

/// 26000 if no statement has the name.
pub(super) fn find<'a>(session: &'a Session, name: &str) -> Result<&'a Definition> {
    session.prepared.get(name).map(|definition| &**definition).ok_or_else(|| {
        let message = match name {
            "" => "unnamed prepared statement does not exist".to_string(),
            name => format!("prepared statement \"{name}\" does not exist"),
        };
        Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
    })
}

/// A statement with its plan, which is made again if it was evicted or has the columns of another statement or cursor.
pub(super) async fn planned(session: &mut Session, name: &str) -> Result<Rc<Prepared>> {
    let definition = find(session, name)?;
    let parsed = match (definition.plan.get(), definition.text.get()) {
        (Some(prepared), _) if !prepared.has_other_target(session) => return Ok(prepared),
        (Some(prepared), _) => prepared.parsed().clone(),
        (None, Some((text, _))) => session.parse_one(text).await?,
        (None, None) => return Err(Error::internal("an evicted statement has no text")),
    };
    session.check_not_failed(&parsed)?;
    let planning =
        CachedPlan::with_style(&session.connection, parsed, &definition.parameters, definition.style.clone());
    let prepared = Prepared::again(session, boxed(planning).await?, definition)?;
    insert(session, name, prepared)
}

/// Evicts an oversized unnamed statement that has run, since hardly any client runs it again. No transaction may be open.
#[cold]
pub(super) fn evict_unnamed(session: &Session) {
    let Some(definition) = session.prepared.get("").filter(|definition| definition.is_oversized) else { return };
    let Some(prepared) = definition.plan.get().filter(|prepared| prepared.was_run()) else { return };
    let text = prepared.parsed().text.as_str();
    definition.text.get_or_init(|| (text.into(), session.connection.core.session_memory.hold(text.len())));
    definition.plan.evict();
}
