//! LOCK, LISTEN, UNLISTEN, NOTIFY, DECLARE, EXPLAIN EXECUTE, DISCARD SEQUENCES, SET CONSTRAINTS, and the statements that store settings.

use super::{Tree, roles, utility::Reader};
use crate::{
    base::{
        lock_mode::LockMode,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::dump_tools::{DumpedMembership, MEMBERSHIP},
    error::{Error, Result},
    sql::syntax::{
        access::{AccessStatement, MembershipChange, MembershipOptions, RoleName},
        settings::{AlterSettings, Change},
        utility::{Enclosing, SessionTree, UtilityTree},
    },
};
use sqlparser::{ast, parser::Parser, tokenizer::Token};

pub(in crate::sql) use super::session::setting_text;

/// More than all options of EXPLAIN take.
const EXPLAIN_TOKENS_MAX: usize = 64;

const LOCK_MODES: [(&[&str], LockMode); 8] = [
    (&["access", "share", "mode"], LockMode::AccessShare),
    (&["row", "share", "mode"], LockMode::RowShare),
    (&["row", "exclusive", "mode"], LockMode::RowExclusive),
    (&["share", "update", "exclusive", "mode"], LockMode::ShareUpdateExclusive),
    (&["share", "mode"], LockMode::Share),
    (&["share", "row", "exclusive", "mode"], LockMode::ShareRowExclusive),
    (&["exclusive", "mode"], LockMode::Exclusive),
    (&["access", "exclusive", "mode"], LockMode::AccessExclusive),
];

pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<Option<Tree>> {
    let tree = if reader.accept("lock") {
        lock(reader)?
    } else if reader.accept("declare") {
        declare(reader)?
    } else if reader.next_is("explain") {
        let Some(tree) = explain_execute(reader)? else { return Ok(None) };
        tree
    } else if reader.accept("listen") {
        SessionTree::Listen(roles::name(reader)?)
    } else if reader.accept("unlisten") {
        SessionTree::Unlisten(if reader.accept_token(&Token::Mul) { None } else { Some(roles::name(reader)?) })
    } else if reader.accept("notify") {
        let channel = roles::name(reader)?;
        let payload = if reader.accept_token(&Token::Comma) { reader.string()? } else { String::new() };
        SessionTree::Notify { channel, payload }
    } else if reader.accept_all(&["discard", "sequences"]) {
        SessionTree::DiscardSequences
    } else if reader.peek(2) != "." && reader.accept_all(&["set", "constraints"]) {
        set_constraints(reader)?
    } else {
        return alter_settings(reader)?.map(settings_or_grant).transpose();
    };
    Ok(Some(Tree::Utility(UtilityTree::Session(tree))))
}

fn lock(reader: &mut Reader<'_, '_>) -> Result<SessionTree> {
    reader.accept("table");
    let tables = reader.list(|reader| {
        // No table has children.
        reader.accept("only");
        let name = reader.checked(|parser: &mut Parser<'_>| parser.parse_object_name(false))?;
        reader.accept_token(&Token::Mul);
        Ok(name)
    })?;
    let mut mode = LockMode::AccessExclusive;
    if reader.accept("in") {
        let Some((_, named)) = LOCK_MODES.iter().find(|(words, _)| reader.accept_all(words)) else {
            return reader.here();
        };
        mode = *named;
    }
    Ok(SessionTree::Lock { tables, mode, no_wait: reader.accept("nowait") })
}

fn declare(reader: &mut Reader<'_, '_>) -> Result<SessionTree> {
    let name = reader.identifier()?;
    let (mut scroll, mut no_scroll) = (false, false);
    while !reader.accept("cursor") {
        if reader.accept("scroll") {
            scroll = true;
        } else if reader.accept_all(&["no", "scroll"]) {
            no_scroll = true;
        } else if reader.accept("binary") {
            return Err(Error::unsupported("a BINARY cursor").with_hint("Ask for binary results in the Bind message."));
        } else if !reader.accept("insensitive") && !reader.accept("asensitive") {
            return reader.here();
        }
    }
    if scroll && no_scroll {
        let error = Error::new(SqlState::INVALID_CURSOR_DEFINITION, "cannot specify both SCROLL and NO SCROLL");
        return Err(error);
    }
    let is_held = !reader.accept_all(&["without", "hold"]) && reader.accept_all(&["with", "hold"]);
    reader.expect_word("for")?;
    let start = reader.source.offset(reader.parser.peek_token_ref().span.start);
    let stop = reader.end.map_or(reader.source.text().len(), |end| reader.source.offset(end));
    let query = if let Tree::Sql(query) = reader.plannable()? { Some(query) } else { None };
    let statement = reader.source.text().get(start..stop).unwrap_or_default().trim_end().to_owned();
    Ok(SessionTree::Declare { name, scroll, is_held, statement, query })
}

fn explain_execute(reader: &mut Reader<'_, '_>) -> Result<Option<SessionTree>> {
    let length = match reader.peek(1) {
        "(" => (2..EXPLAIN_TOKENS_MAX).find(|ahead| reader.peek(*ahead) == ")").map(|last| last + 1),
        _ => (1..4).find(|ahead| !matches!(reader.peek(*ahead), "analyze" | "analyse" | "verbose")),
    };
    if length.is_none_or(|length| reader.peek(length) != "execute") {
        return Ok(None);
    }
    let (options, before) = reader.text_of(Reader::explain_options)?;
    let is_json = options.iter().rfind(|(name, _)| name == "format").is_some_and(|(_, format)| format == "json");
    let plan_type = Some(DataType::of(if is_json { TypeKind::Json } else { TypeKind::Text }));
    let (name, arguments) = execute(reader)?;
    Ok(Some(SessionTree::EnclosedExecute {
        within: Box::new(Enclosing { before, after: "", plan_type }),
        name,
        arguments,
    }))
}

/// `EXECUTE name [(arguments)]`
pub(super) fn execute(reader: &mut Reader<'_, '_>) -> Result<(String, Vec<ast::Expr>)> {
    reader.expect_word("execute")?;
    let name = reader.identifier()?;
    let has_arguments = reader.peek(0) == "(";
    Ok((name, if has_arguments { reader.parenthesized(|it| it.list(Reader::expression))? } else { Vec::new() }))
}

fn set_constraints(reader: &mut Reader<'_, '_>) -> Result<SessionTree> {
    let names = match reader.accept("all") {
        true => Vec::new(),
        false => reader.list(|reader| reader.qualified_name().map(|name| (name.schema, name.name)))?,
    };
    let deferred = !reader.accept("immediate");
    if deferred {
        reader.expect_word("deferred")?;
    }
    Ok(SessionTree::SetConstraints { names, deferred })
}

/// ALTER SYSTEM, ALTER DATABASE and ALTER ROLE with SET or RESET.
fn alter_settings(reader: &mut Reader<'_, '_>) -> Result<Option<AlterSettings>> {
    let is_change = |word: &str| matches!(word, "set" | "reset");
    let (tag, role, database) = if reader.accept_all(&["alter", "system"]) {
        ("ALTER SYSTEM", None, None)
    } else if is_change(reader.peek(3)) && reader.peek(4) != "tablespace" && reader.accept_all(&["alter", "database"]) {
        ("ALTER DATABASE", None, Some(roles::name(reader)?))
    } else if (is_change(reader.peek(3)) || (reader.peek(3), reader.peek(4)) == ("in", "database"))
        && (reader.accept_all(&["alter", "role"]) || reader.accept_all(&["alter", "user"]))
    {
        let role = if reader.accept("all") { None } else { Some(roles::role_name(reader)?) };
        let database = if reader.accept_all(&["in", "database"]) { Some(roles::name(reader)?) } else { None };
        ("ALTER ROLE", role, database)
    } else {
        return Ok(None);
    };
    Ok(Some(AlterSettings { tag, role, database, change: change(reader)? }))
}

/// A dump restores a membership with options by a setting of the member.
fn settings_or_grant(statement: AlterSettings) -> Result<Tree> {
    let (member, dumped) = match &statement {
        AlterSettings { role: Some(member), database: None, change: Change::Set { name, value }, .. }
            if name == MEMBERSHIP =>
        {
            (member.clone(), DumpedMembership::parse(value)?)
        }
        _ => return Ok(Tree::edit(statement)),
    };
    let change = MembershipChange {
        tag: statement.tag,
        is_grant: true,
        roles: vec![RoleName::Named(dumped.role)],
        members: vec![member],
        options: MembershipOptions { admin: Some(dumped.admin), inherit: dumped.inherit, set: Some(dumped.set) },
        granted_by: dumped.grantor.map(RoleName::Named),
    };
    Ok(Tree::Access(AccessStatement::Membership(change).into()))
}

fn change(reader: &mut Reader<'_, '_>) -> Result<Change> {
    let start = reader.mark();
    if reader.accept("set") {
        if let Ok(name) = reader.setting_name()
            && reader.accept_all(&["from", "current"])
        {
            return Ok(Change::Copy(name));
        }
        reader.rewind(start);
    } else if !reader.next_is("reset") {
        return reader.here();
    }
    match if reader.next_is("set") { reader.set()? } else { reader.reset()? } {
        UtilityTree::Set { name, value: Some(values), .. } => {
            Ok(Change::Set { value: setting_text(&name, &values)?, name })
        }
        UtilityTree::Set { name, value: None, .. } => Ok(Change::Reset(Some(name))),
        UtilityTree::Reset(name) => Ok(Change::Reset(name)),
        _ => Err(reader.error_at(start + 1)),
    }
}
