//! CREATE, ALTER and DROP of roles, the statements about owners, and how a password is kept out of messages.

use super::{
    dialect, grants, keywords,
    normalize::without_passwords,
    scan::{Kind, Scanner},
    tokens,
    utility::Reader,
};
use crate::{
    base::sqlstate::SqlState,
    catalog::ObjectKind,
    error::{Error, Result},
    sql::{
        names,
        syntax::access::{AccessStatement, MembershipChange, Password, RoleName, RoleOptions},
    },
};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Whether the tokens begin a statement of this file or of [`grants`].
pub(super) fn is_access_statement<'t>(token: impl Fn(usize) -> Option<&'t TokenWithSpan>) -> bool {
    let word = |at: usize| token(at).map_or("", tokens::text);
    match word(0) {
        "grant" | "revoke" | "reassign" => true,
        "create" | "alter" | "drop" if matches!(word(1), "role" | "user" | "group") => true,
        "alter" => word(1) == "default" || matches!(word(1), "database" | "schema") && word(3) == "owner",
        "drop" => word(1) == "owned",
        _ => false,
    }
}

/// Reads a statement for which [`is_access_statement`] holds.
pub(super) fn statement(reader: &mut Reader<'_, '_>) -> Result<AccessStatement> {
    let verb = reader.word()?;
    if matches!(verb.as_str(), "grant" | "revoke") {
        return grants::grant_or_revoke(reader, verb == "grant");
    }
    if verb == "reassign" {
        reader.expect_word("owned")?;
        let roles = owned_by(reader)?;
        reader.expect_word("to")?;
        return Ok(AccessStatement::ReassignOwned { roles, owner: role_name(reader)? });
    }
    let object = reader.word()?;
    if object == "user" && reader.next_is("mapping") && matches!(dialect::peek(reader.parser, 1), "for" | "if") {
        return Err(Error::unsupported("USER MAPPING").with_hint("There are no foreign servers."));
    }
    match (verb.as_str(), object.as_str()) {
        ("create", _) => {
            let name = new_role_name(reader)?;
            let mut options = options(reader, true)?;
            options.can_log_in = options.can_log_in.or(Some(object == "user"));
            Ok(AccessStatement::CreateRole { name, options })
        }
        (_, "owned") => Ok(AccessStatement::DropOwned { roles: owned_by(reader)?, cascade: grants::cascade(reader) }),
        ("drop", _) => drop_roles(reader),
        (_, "default") => grants::default_privileges(reader),
        (_, "database" | "schema") => {
            let kind = if object == "schema" { ObjectKind::Schema } else { ObjectKind::Database };
            let name = name(reader)?;
            ["owner", "to"].into_iter().try_for_each(|word| reader.expect_word(word))?;
            Ok(AccessStatement::SetOwner { kind, name, owner: role_name(reader)? })
        }
        _ => alter_role(reader, object == "group"),
    }
}

fn owned_by(reader: &mut Reader<'_, '_>) -> Result<Vec<RoleName>> {
    reader.expect_word("by")?;
    list(reader, role_name)
}

fn drop_roles(reader: &mut Reader<'_, '_>) -> Result<AccessStatement> {
    let if_exists = dialect::peek(reader.parser, 1) == "exists" && reader.accept("if") && reader.accept("exists");
    let names = list(reader, |reader| match role_name(reader)? {
        RoleName::Named(name) => Ok(name),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "cannot use special role specifier in DROP ROLE")),
    })?;
    Ok(AccessStatement::DropRoles { names, if_exists })
}

fn alter_role(reader: &mut Reader<'_, '_>, is_group: bool) -> Result<AccessStatement> {
    if dialect::peek(reader.parser, 1) == "rename" {
        let name = new_role_name(reader)?;
        ["rename", "to"].into_iter().try_for_each(|word| reader.expect_word(word))?;
        return Ok(AccessStatement::RenameRole { name, new_name: new_role_name(reader)? });
    }
    let role = role_name(reader)?;
    if is_group {
        let is_grant = reader.accept("add");
        if !is_grant {
            reader.expect_word("drop")?;
        }
        reader.expect_word("user")?;
        let (tag, roles, members) = ("ALTER ROLE", vec![role], list(reader, role_name)?);
        let change = MembershipChange { tag, is_grant, roles, members, options: Default::default(), granted_by: None };
        return Ok(AccessStatement::Membership(change));
    }
    Ok(AccessStatement::AlterRole { role, options: options(reader, false)? })
}

fn options(reader: &mut Reader<'_, '_>, is_new: bool) -> Result<RoleOptions> {
    reader.accept("with");
    let (mut options, mut seen) = (RoleOptions::default(), Vec::new());
    while reader.parser.peek_token_ref().token != Token::EOF {
        let position = reader.source.position(reader.parser.peek_token_ref().span.start);
        let option = option(reader, &mut options, is_new);
        let option =
            option.map_err(|error| if error.position().is_some() { error } else { error.with_position(position) })?;
        if seen.contains(&option) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options").with_position(position));
        }
        seen.push(option);
    }
    Ok(options)
}

/// Reads one option, and gives the name of the attribute that it sets.
fn option(reader: &mut Reader<'_, '_>, options: &mut RoleOptions, is_new: bool) -> Result<String> {
    if dialect::peek(reader.parser, 1) == "password" {
        reader.accept("encrypted");
    }
    let word = reader.word()?;
    let (attribute, is_on) = word.strip_prefix("no").map_or((word.as_str(), true), |rest| (rest, false));
    match (attribute, is_on) {
        ("superuser", _) => options.is_superuser = Some(is_on),
        ("inherit", _) => options.inherits = Some(is_on),
        ("createrole", _) => options.can_create_roles = Some(is_on),
        ("createdb", _) => options.can_create_databases = Some(is_on),
        ("login", _) => options.can_log_in = Some(is_on),
        ("bypassrls", _) => options.bypasses_row_security = Some(is_on),
        ("replication", _) => options.can_replicate = Some(is_on),
        ("unencrypted" | "sysid", true) => {
            let error = Error::unsupported(format_args!("the role option {}", attribute.to_uppercase()));
            return Err(error.with_hint("Leave it out."));
        }
        ("password", true) if reader.accept("null") => options.password = Some(None),
        ("password", true) => options.password = Some(Some(Password(string(reader)?))),
        ("connection", true) => {
            reader.expect_word("limit")?;
            let limit = reader.option_word()?.parse();
            let invalid = |_| Error::new(SqlState::SYNTAX_ERROR, "CONNECTION LIMIT requires an integer value");
            options.connection_limit = Some(limit.map_err(invalid)?);
        }
        ("valid", true) => {
            reader.expect_word("until")?;
            options.valid_until = Some(string(reader)?);
        }
        ("in", true) if is_new && (reader.accept("role") || reader.accept("group")) => {
            options.in_roles = list(reader, role_name)?;
        }
        ("role" | "user", true) if is_new => {
            options.members = list(reader, role_name)?;
            return Ok("role".into());
        }
        ("admin", true) if is_new => options.admins = list(reader, role_name)?,
        _ => return Err(Error::new(SqlState::SYNTAX_ERROR, format!("unrecognized role option \"{word}\""))),
    }
    Ok(attribute.into())
}

fn string(reader: &mut Reader<'_, '_>) -> Result<String> {
    let Token::SingleQuotedString(text) = reader.parser.peek_token_ref().token.clone() else { return reader.here() };
    reader.parser.advance_token();
    Ok(text)
}

/// Items with commas between them.
pub(super) fn list<'a, 'p, T>(
    reader: &mut Reader<'a, 'p>,
    item: impl Fn(&mut Reader<'a, 'p>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut items = vec![item(reader)?];
    while reader.parser.consume_token(&Token::Comma) {
        items.push(item(reader)?);
    }
    Ok(items)
}

/// An identifier that is quoted or not reserved.
pub(super) fn name(reader: &mut Reader<'_, '_>) -> Result<String> {
    match keywords::category(dialect::peek(reader.parser, 0)) {
        keywords::Category::Reserved => reader.here(),
        _ => reader.word().map(names::cut),
    }
}

/// A role by its name or by a keyword.
pub(super) fn role_name(reader: &mut Reader<'_, '_>) -> Result<RoleName> {
    if reader.accept("current_user") || reader.accept("current_role") {
        return Ok(RoleName::CurrentUser);
    }
    if reader.accept("session_user") {
        return Ok(RoleName::SessionUser);
    }
    match name(reader)? {
        name if name == "public" => Ok(RoleName::Public),
        name if name == "none" => Err(Error::new(SqlState::RESERVED_NAME, "role name \"none\" is reserved")),
        name => Ok(RoleName::Named(name)),
    }
}

fn new_role_name(reader: &mut Reader<'_, '_>) -> Result<String> {
    let message = match role_name(reader)? {
        RoleName::Named(name) => return Ok(name),
        RoleName::Public => "role name \"public\" is reserved",
        RoleName::CurrentUser | RoleName::SessionUser => {
            "CURRENT_USER and SESSION_USER cannot be used as a role name here"
        }
    };
    Err(Error::new(SqlState::RESERVED_NAME, message))
}

/// Where the word PASSWORD ends in a statement about a role.
fn password_offset(mut scanner: Scanner<'_>) -> Option<usize> {
    let mut lexemes = std::iter::from_fn(|| scanner.next().ok().flatten()).take_while(|lexeme| lexeme.text != ";");
    let mut is_next = |words: &[&str]| {
        lexemes.next().is_some_and(|lexeme| words.iter().any(|word| lexeme.text.eq_ignore_ascii_case(word)))
    };
    if !(is_next(&["create", "alter"]) && is_next(&["role", "user", "group"])) {
        return None;
    }
    lexemes.find(|lexeme| lexeme.text.eq_ignore_ascii_case("password")).map(|lexeme| lexeme.end())
}

/// The error of the statement at `scanner`, without a quotation if that might be of a password.
pub(super) fn without_password(error: Error, text: &str, scanner: Scanner<'_>) -> Error {
    let Some(offset) = password_offset(scanner).filter(|_| error.message().contains('"')) else { return error };
    match error.position() {
        Some(position) if position >= super::source::position(text, offset) => {
            Error::new(error.state(), "syntax error after PASSWORD")
                .with_position(position)
                .with_hint("Write the password in single quotes, and double those within it.")
        }
        _ => error,
    }
}

/// The text of a statement about a role, with asterisks in place of its password, and without its comments. In other
/// definitions any string may be code or a part of it, so all are masked if there may be a password.
pub(super) fn redacted(text: &str) -> Option<String> {
    let mut scanner = Scanner::new(text, 0..text.len());
    if password_offset(scanner.clone()).is_none() {
        let first = scanner.next().ok()??;
        let is_definition = ["create", "alter", "do"].iter().any(|word| first.text.eq_ignore_ascii_case(word));
        return is_definition.then(|| without_passwords(text));
    }
    let (mut words, mut is_secret) = (Vec::new(), false);
    while let Ok(Some(lexeme)) = scanner.next() {
        let is_string = matches!(lexeme.kind, Kind::String(_) | Kind::DollarString(_));
        words.push(if is_secret && is_string { "'********'" } else { lexeme.text });
        // Also the value in `SET app.password TO`.
        let is_assignment = lexeme.text == "=" || lexeme.text.eq_ignore_ascii_case("to");
        is_secret = lexeme.text.eq_ignore_ascii_case("password") || is_secret && is_assignment;
    }
    Some(words.join(" "))
}
