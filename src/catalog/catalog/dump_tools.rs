//! What distdb knows of `pg_dump` and `pg_dumpall`, which write only what PostgreSQL 15 has.
//!
//! Their sessions see some other options in the catalog as a comment or a setting. PostgreSQL stores those as they are, and distdb
//! turns them back into the options.

use super::{Address, Catalog, Defaults, Membership, Role, Roles, Sequence};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The setting with the version that a session of `pg_dumpall` is told. No one version serves all: the tool refuses a server that
/// is newer than itself, and writes the options of memberships only from version 16 on.
pub const DUMPALL_VERSION: &str = "distdb.dumpall_version";
/// The setting under which `pg_catalog` lists the built-in `kv.records`. A session of `pg_dump` has it if that table has rows.
pub const DUMP_RECORDS: &str = "distdb.dump_records";
/// The setting of a role that stands for a membership with options.
pub const MEMBERSHIP: &str = "distdb.membership";
/// The end of the comment on a sequence with ORDER.
const ORDER_MARK: &str = "[distdb: ORDER]";

/// The program behind a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DumpTool {
    Dump,
    /// `pg_dumpall` for a server of version 15.
    All15,
    /// `pg_dumpall` for a server of version 16.
    All16,
}

impl DumpTool {
    /// `None` for any other client.
    pub fn of(setting: impl Fn(&str) -> Option<String>) -> Option<DumpTool> {
        let is = |name: &str, value: &str| setting(name).as_deref() == Some(value);
        match setting("application_name").unwrap_or_default().as_str() {
            "pg_dump" => Some(DumpTool::Dump),
            "pg_dumpall" if is(DUMPALL_VERSION, "16") => Some(DumpTool::All16),
            "pg_dumpall" => Some(DumpTool::All15),
            // PGAPPNAME or a URL can give pg_dump another name. It makes these two settings before it reads the catalog.
            _ => (is("synchronize_seqscans", "off") && is("search_path", "")).then_some(DumpTool::Dump),
        }
    }
}

/// Whether a session is told which columns are virtual. `pg_dump` before version 18 would write their expressions as defaults,
/// which no server restores.
pub fn sees_virtual_columns(tool: Option<DumpTool>) -> bool {
    tool != Some(DumpTool::Dump)
}

/// Whether a plain GRANT would give a member more, or less, than it has.
pub fn has_options(member: &Role, membership: &Membership) -> bool {
    membership.forbids_set || membership.inherits.is_some_and(|inherits| inherits != member.inherits)
}

/// A membership as `pg_auth_members` shows it; `None` if the session gets it from [`membership_settings`].
pub fn shown_membership(tool: Option<DumpTool>, roles: &Roles, member: &Role, it: &Membership) -> Option<Membership> {
    match tool {
        Some(DumpTool::All15) if has_options(member, it) => None,
        Some(DumpTool::All16) if !has_restorable_grantor(roles, member.id, it) => {
            Some(Membership { grantor: RoleId::ADMINISTRATOR, ..*it })
        }
        _ => Some(*it),
    }
}

/// From version 16 on, a grantor must have got the role WITH ADMIN OPTION before. Up to release 0.4 CREATEROLE was enough, and
/// the option may have been revoked since.
fn has_restorable_grantor(roles: &Roles, member: RoleId, membership: &Membership) -> bool {
    let as_admin = |id| roles.get(id)?.member_of.iter().find(|it| it.role == membership.role && it.is_admin);
    let (mut grantor, mut seen) = (membership.grantor, BTreeSet::from([member]));
    while let Some(earlier) = as_admin(grantor) {
        if !seen.insert(grantor) {
            return grantor != member;
        }
        grantor = earlier.grantor;
    }
    seen.len() > 1
}

/// The value of [`MEMBERSHIP`], as JSON.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DumpedMembership {
    pub role: String,
    pub admin: bool,
    pub inherit: Option<bool>,
    pub set: bool,
    pub grantor: Option<String>,
}

impl DumpedMembership {
    /// Fails with 22023 for any other text.
    pub fn parse(text: &str) -> Result<DumpedMembership> {
        serde_json::from_str(text).map_err(|error| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{MEMBERSHIP}\""))
                .with_detail(error.to_string())
                .with_hint("Only dumps set it. Use GRANT.")
        })
    }
}

/// The settings that a session sees in place of a role's memberships.
pub fn membership_settings(tool: Option<DumpTool>, roles: &Roles, member: &Role) -> Vec<String> {
    let name = |id| roles.get(id).map(|role| role.name.clone());
    let setting = |it: &Membership| {
        let dumped = DumpedMembership {
            role: name(it.role)?,
            admin: it.is_admin,
            inherit: it.inherits,
            set: !it.forbids_set,
            grantor: name(it.grantor),
        };
        Some(format!("{MEMBERSHIP}={}", serde_json::to_string(&dumped).ok()?))
    };
    let hidden = member.member_of.iter().filter(|it| shown_membership(tool, roles, member, it).is_none());
    hidden.filter_map(setting).collect()
}

/// The comment that a session sees on a sequence, if that is not the stored one. With PostgreSQL's defaults ORDER needs no mark.
pub fn marked_comment(tool: Option<DumpTool>, catalog: &Catalog, sequence: &Sequence) -> Option<String> {
    let database = catalog.database_by_id(catalog.schema(sequence.schema)?.database)?;
    if tool != Some(DumpTool::Dump) || !sequence.options.is_ordered || database.defaults == Defaults::Postgres {
        return None;
    }
    let stored = catalog.comment(Address::of(sequence.oid));
    Some(stored.map_or(ORDER_MARK.to_owned(), |text| format!("{text} {ORDER_MARK}")))
}

/// The comment that [`marked_comment`] was made from; `None` for a text without the mark.
pub fn unmarked_comment(text: &str) -> Option<&str> {
    text.strip_suffix(ORDER_MARK).map(|rest| rest.strip_suffix(' ').unwrap_or(rest))
}
