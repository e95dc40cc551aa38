//! Privileges, and the lists that say who has granted which to whom.

use crate::base::ids::RoleId;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::{BitAnd, BitOr, Sub},
};

/// A set of privileges. The bits are PostgreSQL's, and are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Privileges(u16);

/// Each privilege with its name and its letter in an ACL, in the order in which PostgreSQL shows them.
const NAMES: [(Privileges, &str, char); 13] = [
    (Privileges::INSERT, "INSERT", 'a'),
    (Privileges::SELECT, "SELECT", 'r'),
    (Privileges::UPDATE, "UPDATE", 'w'),
    (Privileges::DELETE, "DELETE", 'd'),
    (Privileges::TRUNCATE, "TRUNCATE", 'D'),
    (Privileges::REFERENCES, "REFERENCES", 'x'),
    (Privileges::TRIGGER, "TRIGGER", 't'),
    (Privileges::EXECUTE, "EXECUTE", 'X'),
    (Privileges::USAGE, "USAGE", 'U'),
    (Privileges::CREATE, "CREATE", 'C'),
    (Privileges::TEMPORARY, "TEMPORARY", 'T'),
    (Privileges::CONNECT, "CONNECT", 'c'),
    (Privileges::MAINTAIN, "MAINTAIN", 'm'),
];

impl Privileges {
    /// The empty set.
    pub const NONE: Privileges = Privileges(0);
    /// Add rows.
    pub const INSERT: Privileges = Privileges(1);
    /// Read rows.
    pub const SELECT: Privileges = Privileges(1 << 1);
    /// Change rows.
    pub const UPDATE: Privileges = Privileges(1 << 2);
    /// Delete rows.
    pub const DELETE: Privileges = Privileges(1 << 3);
    /// Empty a table.
    pub const TRUNCATE: Privileges = Privileges(1 << 4);
    /// Refer to a table in a foreign key.
    pub const REFERENCES: Privileges = Privileges(1 << 5);
    /// Create triggers on a table.
    pub const TRIGGER: Privileges = Privileges(1 << 6);
    /// Call a function or procedure.
    pub const EXECUTE: Privileges = Privileges(1 << 7);
    /// Use the objects of a schema, a sequence or a type.
    pub const USAGE: Privileges = Privileges(1 << 8);
    /// Create schemas in a database, or tables in a schema.
    pub const CREATE: Privileges = Privileges(1 << 9);
    /// Create temporary tables in a database.
    pub const TEMPORARY: Privileges = Privileges(1 << 10);
    /// Open a session in a database.
    pub const CONNECT: Privileges = Privileges(1 << 11);
    /// Those that can be granted on columns.
    pub const OF_COLUMNS: Privileges =
        Privileges(Self::INSERT.0 | Self::SELECT.0 | Self::UPDATE.0 | Self::REFERENCES.0);
    /// No privilege, and never stored. It marks a statement's need that comes with the needs of single columns.
    pub const BY_COLUMNS: Privileges = Privileges(1 << 15);

    /// Analyze, vacuum, reindex, refresh and lock a table.
    pub const MAINTAIN: Privileges = Privileges(1 << 14);

    /// The privilege of a name, in any case.
    pub fn named(name: &str) -> Option<Privileges> {
        let name = if name.eq_ignore_ascii_case("temp") { "temporary" } else { name };
        NAMES.iter().find(|(_, known, _)| known.eq_ignore_ascii_case(name)).map(|(privilege, ..)| *privilege)
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether it has all of the others.
    pub fn contains(self, others: Privileges) -> bool {
        self & others == others
    }

    /// Each of them with its name and its letter.
    pub fn each(self) -> impl Iterator<Item = (Privileges, &'static str, char)> {
        NAMES.into_iter().filter(move |(privilege, ..)| self.contains(*privilege))
    }

    /// Their names, separated by commas.
    pub fn names(self) -> String {
        self.each().map(|(_, name, _)| name).collect::<Vec<_>>().join(", ")
    }
}

impl BitOr for Privileges {
    type Output = Privileges;

    fn bitor(self, other: Privileges) -> Privileges {
        Privileges(self.0 | other.0)
    }
}

impl BitAnd for Privileges {
    type Output = Privileges;

    fn bitand(self, other: Privileges) -> Privileges {
        Privileges(self.0 & other.0)
    }
}

impl Sub for Privileges {
    type Output = Privileges;

    fn sub(self, other: Privileges) -> Privileges {
        Privileges(self.0 & !other.0)
    }
}

/// The kinds of objects that have an owner and privileges. The names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    Database,
    Schema,
    Table,
    Sequence,
    Function,
    Type,
    Extension,
    TextSearch,
    Collation,
    Publication,
}

impl ObjectKind {
    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            ObjectKind::Database => "database",
            ObjectKind::Schema => "schema",
            ObjectKind::Table => "table",
            ObjectKind::Sequence => "sequence",
            ObjectKind::Function => "function",
            ObjectKind::Type => "type",
            ObjectKind::Extension => "extension",
            ObjectKind::TextSearch => "text search object",
            ObjectKind::Collation => "collation",
            ObjectKind::Publication => "publication",
        }
    }

    /// What every role holds on a new object of this kind.
    pub fn public_privileges(self) -> Privileges {
        match self {
            ObjectKind::Database => Privileges::CONNECT | Privileges::TEMPORARY,
            ObjectKind::Function | ObjectKind::Type => self.all_privileges(),
            _ => Privileges::NONE,
        }
    }

    /// What can be granted on it. As in PostgreSQL 15, GRANT ALL and an owner's entry do not have MAINTAIN.
    pub fn known_privileges(self) -> Privileges {
        self.all_privileges() | if self == ObjectKind::Table { Privileges::MAINTAIN } else { Privileges::NONE }
    }

    /// What ALL PRIVILEGES means for it.
    pub fn all_privileges(self) -> Privileges {
        match self {
            ObjectKind::Database => Privileges::CREATE | Privileges::TEMPORARY | Privileges::CONNECT,
            ObjectKind::Schema => Privileges::USAGE | Privileges::CREATE,
            ObjectKind::Table => Privileges(0x7f),
            ObjectKind::Sequence => Privileges::USAGE | Privileges::SELECT | Privileges::UPDATE,
            ObjectKind::Function => Privileges::EXECUTE,
            ObjectKind::Type => Privileges::USAGE,
            ObjectKind::Extension | ObjectKind::TextSearch | ObjectKind::Collation | ObjectKind::Publication => {
                Privileges::NONE
            }
        }
    }
}

/// What one role has granted to another on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// It may be [`RoleId::PUBLIC`].
    pub grantee: RoleId,
    pub grantor: RoleId,
    pub privileges: Privileges,
    /// Those of them that came WITH GRANT OPTION.
    pub grantable: Privileges,
}

/// An access control list. It has at most one entry for a grantee and a grantor, and none without privileges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Acl(Vec<Grant>);

impl Acl {
    /// The list of an object on which nothing was granted or revoked: the owner has everything, and every role has `public`.
    pub fn initial(kind: ObjectKind, owner: RoleId, public: Privileges) -> Acl {
        let mut acl = Acl::default();
        for (grantee, privileges) in [(RoleId::PUBLIC, public), (owner, kind.all_privileges())] {
            acl.grant(Grant { grantee, grantor: owner, privileges, grantable: Privileges::NONE });
        }
        acl
    }

    /// Its entries, oldest first.
    pub fn grants(&self) -> &[Grant] {
        &self.0
    }

    /// Whether a role is a grantee or a grantor.
    pub fn mentions(&self, role: RoleId) -> bool {
        self.0.iter().any(|grant| grant.grantee == role || grant.grantor == role)
    }

    /// What a role itself may pass on, apart from what it may as the owner.
    pub fn grantable_by(&self, role: RoleId) -> Privileges {
        let own = self.0.iter().filter(|grant| grant.grantee == role);
        own.fold(Privileges::NONE, |sum, grant| sum | grant.grantable)
    }

    /// Adds privileges and grant options.
    pub fn grant(&mut self, new: Grant) {
        match self.0.iter_mut().find(|old| (old.grantee, old.grantor) == (new.grantee, new.grantor)) {
            Some(old) => {
                (old.privileges, old.grantable) = (old.privileges | new.privileges, old.grantable | new.grantable)
            }
            None if new.privileges.is_empty() => {}
            None => self.0.push(new),
        }
    }

    /// Takes privileges and grant options away. A privilege takes its grant option with it.
    pub fn revoke(&mut self, revoked: Grant) {
        for old in self.0.iter_mut().filter(|old| (old.grantee, old.grantor) == (revoked.grantee, revoked.grantor)) {
            old.privileges = old.privileges - revoked.privileges;
            old.grantable = old.grantable - revoked.privileges - revoked.grantable;
        }
        self.0.retain(|grant| !grant.privileges.is_empty());
    }

    /// Removes all that a role was granted.
    pub fn remove_grantee(&mut self, role: RoleId) {
        self.0.retain(|grant| grant.grantee != role);
    }

    /// Removes the privileges that no chain of grant options leads to from the owner. Whether there were any.
    pub fn remove_abandoned(&mut self, owner: RoleId) -> bool {
        self.remove_abandoned_within(owner, &Acl::default())
    }

    /// The same for the list of a column, for which the grant options on its relation count too.
    pub fn remove_abandoned_within(&mut self, owner: RoleId, relation: &Acl) -> bool {
        let mut passed_on: BTreeMap<RoleId, Vec<&Grant>> = BTreeMap::new();
        self.0.iter().chain(&relation.0).for_each(|grant| passed_on.entry(grant.grantor).or_default().push(grant));
        let (mut options, mut pending) = (BTreeMap::from([(owner, Privileges(u16::MAX))]), vec![owner]);
        while let Some(grantor) = pending.pop() {
            let held = options.get(&grantor).copied().unwrap_or_default();
            for grant in passed_on.get(&grantor).into_iter().flatten() {
                let known = options.entry(grant.grantee).or_default();
                if !known.contains(grant.grantable & held) {
                    *known = *known | (grant.grantable & held);
                    pending.push(grant.grantee);
                }
            }
        }
        let mut has_changed = false;
        self.0.retain_mut(|grant| {
            let held = options.get(&grant.grantor).copied().unwrap_or_default();
            has_changed |= !held.contains(grant.privileges);
            (grant.privileges, grant.grantable) = (grant.privileges & held, grant.grantable & held);
            !grant.privileges.is_empty()
        });
        has_changed
    }

    /// The list after the object has got a new owner, who takes the place of the old one in every entry.
    pub fn with_owner(&self, old: RoleId, new: RoleId) -> Acl {
        let (mut acl, replaced) = (Acl::default(), |role: RoleId| if role == old { new } else { role });
        for grant in &self.0 {
            acl.grant(Grant { grantee: replaced(grant.grantee), grantor: replaced(grant.grantor), ..*grant });
        }
        acl
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_of_grant_options_does_not_keep_itself_alive() {
        let select = |grantor, grantee| Grant {
            grantee: RoleId(grantee),
            grantor: RoleId(grantor),
            privileges: Privileges::SELECT,
            grantable: Privileges::SELECT,
        };
        let mut acl = Acl::default();
        [select(1, 2), select(2, 3), select(3, 2), select(1, 4)].into_iter().for_each(|grant| acl.grant(grant));
        assert!(!acl.remove_abandoned(RoleId(1)));
        acl.revoke(select(1, 2));
        assert!(acl.remove_abandoned(RoleId(1)));
        assert_eq!(acl.grants(), [select(1, 4)]);
    }
}
