//! Access control lists in the text of `aclitem`: `grantee=letters/grantor`, with a star after what may be passed on.

use super::privileges::role_name;
use crate::{
    base::{ids::RoleId, sqlstate::SqlState, value::Value},
    catalog::{Acl, Grant, ObjectKind, Privileges},
    error::{Error, Result},
    sql::{access::find_role, expr::Context},
};

/// A list as `aclitem[]`.
pub fn items(context: &Context, acl: &Acl) -> Value {
    let name = |role: RoleId| match role_name(context, role.0) {
        _ if role == RoleId::PUBLIC => String::new(),
        name if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') => name,
        name => format!("\"{}\"", name.replace('"', "\"\"")),
    };
    let item = |grant: &Grant| {
        let letters = grant.privileges.each().flat_map(|(privilege, _, letter)| {
            std::iter::once(letter).chain(grant.grantable.contains(privilege).then_some('*'))
        });
        Value::text(format!("{}={}/{}", name(grant.grantee), letters.collect::<String>(), name(grant.grantor)))
    };
    Value::array(acl.grants().iter().map(item).collect())
}

/// `acldefault`: the list of an object on which nothing was granted or revoked, by PostgreSQL's letter for its kind.
pub fn initial(kind: &str, owner: RoleId) -> Result<Acl> {
    let of = |kind: ObjectKind| (kind.all_privileges(), kind.public_privileges());
    let (own, public) = match kind {
        "r" => of(ObjectKind::Table),
        "s" => of(ObjectKind::Sequence),
        "d" => of(ObjectKind::Database),
        "n" => of(ObjectKind::Schema),
        "f" => of(ObjectKind::Function),
        "T" | "l" => of(ObjectKind::Type),
        "F" | "S" => (Privileges::USAGE, Privileges::NONE),
        "L" => (Privileges::SELECT | Privileges::UPDATE, Privileges::NONE),
        "t" => (Privileges::CREATE, Privileges::NONE),
        "c" | "p" => (Privileges::NONE, Privileges::NONE),
        _ => {
            let error =
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized objtype abbreviation: {kind}"));
            return Err(error.with_hint("The kinds are c, r, s, d, f, l, L, n, p, t, F, S and T."));
        }
    };
    let mut acl = Acl::default();
    for (grantee, privileges) in [(RoleId::PUBLIC, public), (owner, own)] {
        acl.grant(Grant { grantee, grantor: owner, privileges, grantable: Privileges::NONE });
    }
    Ok(acl)
}

/// Reads one item.
pub fn parse(context: &Context, item: &str) -> Result<Grant> {
    let invalid = || {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type aclitem: \"{item}\""))
            .with_hint("Write it as grantee=privileges/grantor.")
    };
    let role = |name: &str| match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        None if name.is_empty() => Ok(RoleId::PUBLIC),
        quoted => {
            let name = quoted.map_or_else(|| name.to_owned(), |name| name.replace("\"\"", "\""));
            find_role(&context.session.catalog, &name, context.session.login_name()).map(|role| role.id)
        }
    };
    let mut is_quoted = false;
    let equals = item.find(|character| {
        is_quoted ^= character == '"';
        character == '=' && !is_quoted
    });
    let (grantee, rest) = item.split_at(equals.ok_or_else(invalid)?);
    let (letters, grantor) = rest[1..].split_once('/').ok_or_else(invalid)?;
    let (mut privileges, mut grantable, mut last) = (Privileges::NONE, Privileges::NONE, Privileges::NONE);
    let kinds = [ObjectKind::Table, ObjectKind::Database, ObjectKind::Schema, ObjectKind::Function];
    for letter in letters.chars() {
        let mut known = kinds.iter().flat_map(|kind| kind.known_privileges().each());
        match letter {
            '*' => grantable = grantable | last,
            _ => last = known.find(|known| known.2 == letter).ok_or_else(invalid)?.0,
        }
        privileges = privileges | last;
    }
    Ok(Grant { grantee: role(grantee)?, grantor: role(grantor)?, privileges, grantable })
}
