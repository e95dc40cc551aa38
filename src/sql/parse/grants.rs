//! GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.

use super::{
    dialect,
    roles::{list, name, role_name},
    utility::Reader,
};
use crate::{
    base::sqlstate::SqlState,
    catalog::{ObjectKind, Privileges},
    error::{Error, Result},
    sql::{
        access::statement::{AccessStatement, MembershipChange, PrivilegeChange, RoleName, Targets},
        names,
    },
};
use sqlparser::tokenizer::Token;

/// Kinds of objects that PostgreSQL has privileges on, and distdb has not.
const OTHER_KINDS: &str = "function procedure routine type domain language tablespace foreign large parameter";

/// What follows GRANT or REVOKE.
pub(super) fn grant_or_revoke(reader: &mut Reader<'_, '_>, is_grant: bool) -> Result<AccessStatement> {
    let admin_option = !is_grant && accept_option(reader, ["admin", "option", "for"])?;
    let grant_option = !is_grant && !admin_option && accept_option(reader, ["grant", "option", "for"])?;
    let words = privilege_words(reader)?;
    if let Some(roles) = words.as_ref().filter(|_| !grant_option && (admin_option || !reader.next_is("on"))) {
        let members = recipients(reader, is_grant)?;
        let change = MembershipChange {
            tag: if is_grant { "GRANT ROLE" } else { "REVOKE ROLE" },
            is_grant,
            roles: roles.iter().cloned().map(RoleName::Named).collect(),
            members,
            admin_option: admin_option || is_grant && accept_option(reader, ["with", "admin", "option"])?,
            granted_by: granted_by(reader)?,
        };
        // No membership depends on another, so CASCADE and RESTRICT do the same.
        _ = !is_grant && cascade(reader);
        return Ok(AccessStatement::Membership(change));
    }
    if admin_option {
        return reader.here();
    }
    reader.expect_word("on")?;
    let (kind, targets) = targets(reader)?;
    Ok(AccessStatement::Privileges { change: change(reader, (is_grant, grant_option), kind, words)?, targets })
}

/// What follows ALTER DEFAULT.
pub(super) fn default_privileges(reader: &mut Reader<'_, '_>) -> Result<AccessStatement> {
    reader.expect_word("privileges")?;
    let (mut roles, mut schemas) = (Vec::new(), Vec::new());
    loop {
        if roles.is_empty() && reader.accept("for") {
            if !reader.accept("user") {
                reader.expect_word("role")?;
            }
            roles = list(reader, role_name)?;
        } else if schemas.is_empty() && reader.accept("in") {
            reader.expect_word("schema")?;
            schemas = list(reader, name)?;
        } else {
            break;
        }
    }
    let is_grant = reader.accept("grant");
    if !is_grant {
        reader.expect_word("revoke")?;
    }
    let grant_option = !is_grant && accept_option(reader, ["grant", "option", "for"])?;
    let words = privilege_words(reader)?;
    reader.expect_word("on")?;
    let kind = if reader.accept("schemas") { ObjectKind::Schema } else { plural_kind(reader)? };
    let change = change(reader, (is_grant, grant_option), kind, words)?;
    if change.granted_by.is_some() {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "ALTER DEFAULT PRIVILEGES does not take GRANTED BY"));
    }
    Ok(AccessStatement::DefaultPrivileges { change, roles, schemas })
}

/// Reads three words if the first two are next.
fn accept_option(reader: &mut Reader<'_, '_>, words: [&str; 3]) -> Result<bool> {
    if !reader.next_is(words[0]) || dialect::peek(reader.parser, 1) != words[1] {
        return Ok(false);
    }
    words.into_iter().try_for_each(|word| reader.expect_word(word)).map(|()| true)
}

/// The names of privileges or roles; `None` for ALL.
fn privilege_words(reader: &mut Reader<'_, '_>) -> Result<Option<Vec<String>>> {
    let words = match reader.accept("all") {
        true => {
            reader.accept("privileges");
            None
        }
        false => Some(list(reader, |reader| reader.word().map(names::cut))?),
    };
    if reader.parser.peek_token_ref().token == Token::LParen {
        return Err(Error::unsupported("a privilege on columns").with_hint("Grant it on the whole table."));
    }
    Ok(words)
}

fn targets(reader: &mut Reader<'_, '_>) -> Result<(ObjectKind, Targets)> {
    if reader.accept("all") {
        let kind = plural_kind(reader)?;
        ["in", "schema"].into_iter().try_for_each(|word| reader.expect_word(word))?;
        return Ok((kind, Targets::AllInSchemas(list(reader, name)?)));
    }
    // The word for a kind may also be the name of a table.
    let is_name = matches!(dialect::peek(reader.parser, 1), "to" | "from" | "," | ".");
    let kinds = [ObjectKind::Table, ObjectKind::Sequence, ObjectKind::Schema, ObjectKind::Database];
    let kind = kinds.into_iter().find(|kind| !is_name && reader.accept(kind.name()));
    if kind.is_none() && !is_name {
        refuse_other_kind(dialect::peek(reader.parser, 0))?;
    }
    let kind = kind.unwrap_or(ObjectKind::Table);
    let parts_max = if matches!(kind, ObjectKind::Schema | ObjectKind::Database) { 1 } else { 3 };
    let named = list(reader, |reader| {
        let mut parts = vec![name(reader)?];
        while parts.len() < parts_max && reader.parser.consume_token(&Token::Period) {
            parts.push(names::cut(reader.word()?));
        }
        Ok(parts)
    })?;
    Ok((kind, Targets::Named(named)))
}

fn plural_kind(reader: &mut Reader<'_, '_>) -> Result<ObjectKind> {
    if reader.accept("sequences") {
        return Ok(ObjectKind::Sequence);
    }
    refuse_other_kind(dialect::peek(reader.parser, 0).trim_end_matches('s'))?;
    reader.expect_word("tables").map(|()| ObjectKind::Table)
}

fn refuse_other_kind(word: &str) -> Result<()> {
    if !OTHER_KINDS.split(' ').any(|kind| kind == word) {
        return Ok(());
    }
    Err(Error::unsupported(format_args!("a privilege ON {}", word.to_uppercase()))
        .with_hint("There are privileges on databases, schemas and tables."))
}

/// What follows the objects.
fn change(
    reader: &mut Reader<'_, '_>,
    (is_grant, grant_option): (bool, bool),
    kind: ObjectKind,
    words: Option<Vec<String>>,
) -> Result<PrivilegeChange> {
    let add = |sum: Privileges, word: &String| match Privileges::named(word) {
        Some(privilege) => Ok(sum | privilege),
        None if word == "execute" => Err(Error::new(
            SqlState::INVALID_GRANT_OPERATION,
            format!("invalid privilege type EXECUTE for {}", kind.name()),
        )),
        None => Err(Error::new(SqlState::SYNTAX_ERROR, format!("unrecognized privilege type \"{word}\""))),
    };
    Ok(PrivilegeChange {
        is_grant,
        kind,
        privileges: words.map(|words| words.iter().try_fold(Privileges::NONE, add)).transpose()?,
        grantees: recipients(reader, is_grant)?,
        grant_option: grant_option || is_grant && accept_option(reader, ["with", "grant", "option"])?,
        granted_by: granted_by(reader)?,
        cascade: !is_grant && cascade(reader),
    })
}

fn recipients(reader: &mut Reader<'_, '_>, is_grant: bool) -> Result<Vec<RoleName>> {
    reader.expect_word(if is_grant { "to" } else { "from" })?;
    list(reader, |reader| {
        reader.accept("group");
        role_name(reader)
    })
}

fn granted_by(reader: &mut Reader<'_, '_>) -> Result<Option<RoleName>> {
    if !reader.accept("granted") {
        return Ok(None);
    }
    reader.expect_word("by")?;
    role_name(reader).map(Some)
}

/// Reads CASCADE or RESTRICT, if one is next.
pub(super) fn cascade(reader: &mut Reader<'_, '_>) -> bool {
    !reader.accept("restrict") && reader.accept("cascade")
}
