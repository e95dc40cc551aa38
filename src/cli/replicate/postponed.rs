//! Indexes and constraints that the rows do not fit. They wait for the end of the replication, so that the copy is kept.
//!
//! Until then the source enforces them. A check or foreign key that old rows violate is NOT VALID in the target, and so goes on
//! refusing new rows.

use super::{
    during, is_transient,
    schema::Item,
    servers::Servers,
    state::{List, State},
    tell,
    trial::try_statement,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{pg::Connection, table::printable},
};

/// Two texts that show the cause in an error, and the object, the statement that drops it, and those that bring it back.
const OBSTACLES: &str = "\
    SELECT CASE WHEN conrelid = 0 THEN ' for domain ' ELSE format(' %s: new row ', conrelid::regclass) END, \
        format('%s violates check constraint \"%s\"', quote_ident(typname), conname), format('constraint %I on %s', conname, holder), \
        format('ALTER %s DROP CONSTRAINT %I', altered, conname), \
        format('ALTER %s ADD CONSTRAINT %I %s', altered, conname, pg_get_constraintdef(c.oid)), \
        format('COMMENT ON CONSTRAINT %I ON %s IS ', conname, holder) || quote_literal(obj_description(c.oid, 'pg_constraint')) \
    FROM pg_constraint c LEFT JOIN pg_type t ON t.oid = contypid, \
        LATERAL (SELECT CASE WHEN conrelid = 0 THEN 'domain ' || contypid::regtype::text ELSE conrelid::regclass::text END) h (holder), \
        LATERAL (SELECT CASE WHEN conrelid = 0 THEN holder ELSE 'TABLE ' || holder END) a (altered) \
    WHERE contype = 'c' \
    UNION ALL SELECT format(' %s: key of ', indrelid::regclass), format('index \"%s\"', relname), \
        coalesce('constraint ' || quote_ident(conname) || ' on ' || indrelid::regclass::text, 'index ' || indexrelid::regclass::text), \
        coalesce(format('ALTER TABLE %s DROP CONSTRAINT ', indrelid::regclass) || quote_ident(conname), \
            'DROP INDEX ' || indexrelid::regclass::text), \
        coalesce(format('ALTER TABLE %s ADD CONSTRAINT ', indrelid::regclass) || quote_ident(conname) || ' ' \
            || pg_get_constraintdef(c.oid), pg_get_indexdef(indexrelid)), \
        format('COMMENT ON INDEX %s IS ', indexrelid::regclass) || quote_literal(obj_description(indexrelid, 'pg_class')) \
    FROM pg_index JOIN pg_class i ON i.oid = indexrelid LEFT JOIN pg_constraint c ON conindid = indexrelid AND contype IN ('u', 'x') \
    WHERE NOT indisprimary \
    UNION ALL SELECT format(' %s: null value ', conrelid::regclass), format(' in column \"%s\" of ', attname), \
        format('constraint %I on %s', conname, conrelid::regclass), format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname), \
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(c.oid)), \
        format('COMMENT ON CONSTRAINT %I ON %s IS ', conname, conrelid::regclass) || quote_literal(obj_description(c.oid, 'pg_constraint')) \
    FROM pg_constraint c JOIN pg_attribute ON attrelid = conrelid AND attnum = conkey[1] \
    WHERE NOT convalidated AND pg_get_constraintdef(c.oid) LIKE 'NOT NULL %'";

/// The checks that call a user's routine or read a setting, which can fail in another session than the writer's. Each has a table
/// that it applies to, and its name in [`OBSTACLES`].
const FALLIBLE_CHECKS: &str = "\
    SELECT u.oid::regclass, format('constraint %I on %s', conname, \
        CASE WHEN conrelid = 0 THEN 'domain ' || contypid::regtype::text ELSE conrelid::regclass::text END) \
    FROM (SELECT * FROM pg_constraint c WHERE contype = 'c' AND (strpos(pg_get_constraintdef(c.oid), 'current_setting(') > 0 \
        OR EXISTS (SELECT FROM pg_proc WHERE pronamespace <> 'pg_catalog'::regnamespace \
            AND strpos(pg_get_constraintdef(c.oid), '.' || quote_ident(proname) || '(') > 0))) c, \
        LATERAL (SELECT conrelid WHERE conrelid <> 0 UNION SELECT attrelid FROM pg_attribute JOIN pg_type t ON t.oid = atttypid \
            WHERE contypid <> 0 AND contypid IN (t.oid, typelem, typbasetype)) u (oid) \
    ORDER BY conrelid = 0";

/// Creates an object within the copy's transaction, or postpones it.
pub fn define(target: &mut Connection, item: &Item) -> Result<()> {
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| item.text.starts_with(prefix));
    // The copy of another database may create the same role at this moment. A second try then finds it.
    if item.text.contains("THEN CREATE ROLE ") && try_statement(target, &item.text)?.is_none() {
        return Ok(());
    }
    // The others of these fail if their index or constraint is postponed.
    let may_wait = starts(&["CREATE INDEX ", "CREATE UNIQUE INDEX ", "ALTER INDEX ", "COMMENT ON "])
        || starts(&["ALTER TABLE ", "ALTER DOMAIN "])
            && (item.text.contains(" CONSTRAINT ") || item.text.contains(" USING INDEX "));
    if !may_wait {
        return target.query(&item.text).map(drop).map_err(during(format!("cannot create {}", item.object)));
    }
    match create(target, &item.object, &item.text)? {
        Some(why) => postpone(target, &item.object, &item.text, &why),
        None => Ok(()),
    }
}

/// Returns why the object cannot be created, not even as NOT VALID.
fn create(target: &mut Connection, object: &str, statement: &str) -> Result<Option<String>> {
    let Some(why) = try_statement(target, statement)? else { return Ok(None) };
    let has_validation =
        is_constraint(statement) && (statement.contains(" CHECK (") || statement.contains(" FOREIGN KEY ("));
    // The rows that a foreign key misses may be still to come.
    if !has_validation
        || !List::SET_ASIDE.load(target)?.is_empty()
        || try_statement(target, &format!("{statement} NOT VALID"))?.is_some()
    {
        return Ok(Some(why));
    }
    tell(format!("note: {object} is NOT VALID in the target, so it holds for new rows only: {why}"));
    List::LOSSES.store(target, [&format!("the validation of {object}, which is NOT VALID: {why}")]).map(|()| None)
}

/// Whether the application's answers depend on what the statement creates.
fn is_constraint(statement: &str) -> bool {
    statement.starts_with("CREATE UNIQUE ") || statement.starts_with("ALTER ") && statement.contains(" ADD ")
}

fn postpone(target: &mut Connection, object: &str, statement: &str, why: &str) -> Result<()> {
    tell(format!("warning: {object} is left out until --finish, which tries it again: {why}"));
    List::POSTPONED.store(target, [&object.to_owned(), &statement.to_owned()])
}

/// Drops and postpones the check or index that has refused a change of the stream. Returns whether there is one.
pub fn make_way(servers: &Servers, error: &Error) -> Result<bool> {
    let names_obstacle = [SqlState::CHECK_VIOLATION, SqlState::NOT_NULL_VIOLATION, SqlState::PROGRAM_LIMIT_EXCEEDED]
        .contains(&error.state());
    let after_work =
        ["cannot apply a change to ", "cannot copy "].iter().find_map(|it| error.message().strip_prefix(it));
    let unexplained =
        after_work.filter(|_| !names_obstacle && !is_transient(error) && !error.state().as_str().starts_with("23"));
    if !names_obstacle && unexplained.is_none() {
        return Ok(false);
    }
    let target = &mut servers.target()?;
    let state = State::following(target)?.begin(target)?;
    // The detail of a violated constraint has the row's values.
    let detail = error.detail().filter(|_| error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED).unwrap_or_default();
    let said = printable(&format!("{} {detail}", error.message()));
    let is_said = |text: &str| said.contains(&printable(text));
    let obstacles: Vec<[String; 6]> = target.texts(OBSTACLES)?;
    let found = match unexplained {
        None => obstacles.into_iter().find(|[holder, name, ..]| is_said(holder) && is_said(name)),
        // An error within a check does not name it, so the table's suspects go one by one.
        Some(rest) => {
            let suspects: Vec<[String; 2]> = target.texts(FALLIBLE_CHECKS)?;
            let suspect = suspects.into_iter().find(|[table, _]| rest.starts_with(&printable(&format!("{table}: "))));
            suspect.and_then(|[_, suspect]| obstacles.into_iter().find(|[_, _, object, ..]| *object == suspect))
        }
    };
    let Some([_, _, object, removal, definition, comment]) = found else { return Ok(false) };
    if try_statement(target, &removal)?.is_some() {
        return Ok(false);
    }
    postpone(target, &object, &definition, error.message())?;
    if !comment.is_empty() {
        List::POSTPONED.store(target, [&format!("the comment on {object}"), &comment])?;
    }
    state.commit(target).map(|()| true)
}

/// Creates the postponed objects within a transaction, and adds those that still fail to the losses.
pub fn create_all(target: &mut Connection, may_lose_constraints: bool) -> Result<()> {
    create_some(target, may_lose_constraints, |_| true)
}

/// Fails if [`create_all`] would fail now. The caller rolls back.
pub fn rehearse(target: &mut Connection) -> Result<()> {
    create_some(target, false, is_constraint)
}

fn create_some(target: &mut Connection, may_lose_constraints: bool, is_chosen: fn(&str) -> bool) -> Result<()> {
    let (entries, mut lost) = (List::POSTPONED.load(target)?, Vec::new());
    // The bodies of routines may rely on it.
    target.query("SET LOCAL search_path TO DEFAULT")?;
    for [object, statement] in entries.as_chunks::<2>().0.iter().filter(|[_, statement]| is_chosen(statement)) {
        // The user may have made it meanwhile.
        if let Some(why) = create(target, object, statement)?.filter(|why| !why.ends_with(" already exists")) {
            let loss = format!("{object}: {why}");
            List::LOSSES.store(target, [&loss])?;
            lost.extend(is_constraint(statement).then_some(loss));
        }
    }
    target.query("SET LOCAL search_path = ''")?;
    if lost.is_empty() || may_lose_constraints {
        return Ok(());
    }
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, printable(&format!("the target lacks {}", lost.join("; "))))
        .with_hint("Change the rows in the source, or go on without the constraint with --skip-unsupported."))
}
