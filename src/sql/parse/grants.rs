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
        names,
        syntax::{
            access::{AccessStatement, MembershipChange, MembershipOptions, PrivilegeChange, RoleName, Targets},
            target::Kind,
        },
    },
};
use sqlparser::tokenizer::Token;

/// Kinds of objects that PostgreSQL has privileges on, and distdb has not.
const OTHER_KINDS: &str = "language tablespace foreign large parameter";

/// What follows GRANT or REVOKE.
pub(super) fn grant_or_revoke(reader: &mut Reader<'_, '_>, is_grant: bool) -> Result<AccessStatement> {
    let mut options = MembershipOptions::default();
    if !is_grant && reader.peek(1) == "option" && !reader.next_is("grant") {
        *membership_option(reader, &mut options)? = Some(false);
        reader.expect_all(&["option", "for"])?;
    }
    let has_option = options != MembershipOptions::default();
    let grant_option = !is_grant && !has_option && accept_option(reader, ["grant", "option", "for"])?;
    let words = privilege_words(reader)?;
    if let Some(roles) = words.whole.as_ref().filter(|_| !grant_option && (has_option || !reader.next_is("on"))) {
        if !words.of_columns.is_empty() {
            return Err(Error::new(
                SqlState::INVALID_GRANT_OPERATION,
                "column names cannot be included in GRANT/REVOKE ROLE",
            ));
        }
        let members = recipients(reader, is_grant)?;
        if is_grant && reader.accept("with") {
            reader.list(|reader| {
                let option = membership_option(reader, &mut options)?;
                *option = Some(!reader.accept("false"));
                if *option == Some(false) || reader.accept("true") { Ok(()) } else { reader.expect_word("option") }
            })?;
        }
        let change = MembershipChange {
            tag: if is_grant { "GRANT ROLE" } else { "REVOKE ROLE" },
            is_grant,
            roles: roles.iter().cloned().map(RoleName::Named).collect(),
            members,
            options,
            granted_by: granted_by(reader)?,
        };
        // No membership depends on another, so CASCADE and RESTRICT do the same.
        _ = !is_grant && cascade(reader);
        return Ok(AccessStatement::Membership(change));
    }
    if has_option {
        return reader.here();
    }
    reader.expect_word("on")?;
    let (kind, targets) = targets(reader)?;
    Ok(AccessStatement::Privileges { change: change(reader, (is_grant, grant_option), kind, words)?, targets })
}

/// Reads the name of an option.
fn membership_option<'o>(
    reader: &mut Reader<'_, '_>,
    options: &'o mut MembershipOptions,
) -> Result<&'o mut Option<bool>> {
    let option = match reader.peek(0) {
        "admin" => &mut options.admin,
        "inherit" => &mut options.inherit,
        "set" => &mut options.set,
        _ => return reader.here(),
    };
    reader.word().map(|_| option)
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
    let kind = if reader.accept("schemas") { ObjectKind::Schema } else { plural_kind(reader)?.1 };
    let change = change(reader, (is_grant, grant_option), kind, words)?;
    if !change.columns.is_empty() {
        return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, "default privileges cannot be set for columns"));
    }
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

/// The names of privileges or roles. `None` is ALL.
struct Words {
    whole: Option<Vec<String>>,
    /// Those with a list of columns.
    of_columns: Vec<(Option<String>, Vec<String>)>,
}

fn privilege_words(reader: &mut Reader<'_, '_>) -> Result<Words> {
    let columns = |reader: &mut Reader<'_, '_>| {
        let has_list = reader.parser.peek_token_ref().token == Token::LParen;
        has_list.then(|| reader.parenthesized(|reader| reader.list(Reader::identifier))).transpose()
    };
    if reader.accept("all") {
        reader.accept("privileges");
        return Ok(match columns(reader)? {
            Some(columns) => Words { whole: Some(Vec::new()), of_columns: vec![(None, columns)] },
            None => Words { whole: None, of_columns: Vec::new() },
        });
    }
    let (mut whole, mut of_columns) = (Vec::new(), Vec::new());
    for item in list(reader, |reader| Ok((names::cut(reader.word()?), columns(reader)?)))? {
        match item {
            (word, Some(columns)) => of_columns.push((Some(word), columns)),
            (word, None) => whole.push(word),
        }
    }
    Ok(Words { whole: Some(whole), of_columns })
}

fn targets(reader: &mut Reader<'_, '_>) -> Result<(ObjectKind, Targets)> {
    if reader.accept("all") {
        let (kind, object_kind) = plural_kind(reader)?;
        if kind == Kind::Type {
            return reader.here();
        }
        ["in", "schema"].into_iter().try_for_each(|word| reader.expect_word(word))?;
        return Ok((object_kind, Targets::AllInSchemas(kind, list(reader, name)?)));
    }
    // The word for a kind may also be the name of a table.
    let is_name = matches!(dialect::peek(reader.parser, 1), "to" | "from" | "," | ".");
    let word = if is_name { "" } else { reader.peek(0) };
    refuse_other_kind(word)?;
    let (kind, object_kind) = match word {
        "sequence" => (Kind::Sequence, ObjectKind::Sequence),
        "schema" => (Kind::Schema, ObjectKind::Schema),
        "database" => (Kind::Database, ObjectKind::Database),
        "function" => (Kind::Function, ObjectKind::Function),
        "procedure" => (Kind::Procedure, ObjectKind::Function),
        "routine" => (Kind::Routine, ObjectKind::Function),
        "type" => (Kind::Type, ObjectKind::Type),
        "domain" => (Kind::Domain, ObjectKind::Type),
        _ => (Kind::Table, ObjectKind::Table),
    };
    let _ = !is_name && reader.accept(kind.words().0);
    Ok((object_kind, Targets::Named(reader.list(|reader| super::objects::target(reader, kind))?)))
}

fn plural_kind(reader: &mut Reader<'_, '_>) -> Result<(Kind, ObjectKind)> {
    let kinds = match reader.peek(0) {
        "tables" => (Kind::Table, ObjectKind::Table),
        "sequences" => (Kind::Sequence, ObjectKind::Sequence),
        "functions" => (Kind::Function, ObjectKind::Function),
        "procedures" => (Kind::Procedure, ObjectKind::Function),
        "routines" => (Kind::Routine, ObjectKind::Function),
        "types" => (Kind::Type, ObjectKind::Type),
        _ => return reader.here(),
    };
    reader.word().map(|_| kinds)
}

fn refuse_other_kind(word: &str) -> Result<()> {
    if !OTHER_KINDS.split(' ').any(|kind| kind == word) {
        return Ok(());
    }
    Err(Error::unsupported(format_args!("a privilege ON {}", word.to_uppercase()))
        .with_hint("There are privileges on databases, schemas, tables, views, sequences, routines and types."))
}

/// What follows the objects.
fn change(
    reader: &mut Reader<'_, '_>,
    (is_grant, grant_option): (bool, bool),
    kind: ObjectKind,
    words: Words,
) -> Result<PrivilegeChange> {
    let add = |sum: Privileges, word: &String| match Privileges::named(word) {
        Some(privilege) => Ok(sum | privilege),
        None => Err(Error::new(SqlState::SYNTAX_ERROR, format!("unrecognized privilege type \"{word}\""))),
    };
    let of_columns = words
        .of_columns
        .into_iter()
        .map(|(word, columns)| Ok((word.map(|word| add(Privileges::NONE, &word)).transpose()?, columns)));
    Ok(PrivilegeChange {
        is_grant,
        kind,
        privileges: words.whole.map(|words| words.iter().try_fold(Privileges::NONE, add)).transpose()?,
        columns: of_columns.collect::<Result<_>>()?,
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
