//! Security-restricted operations, as in PostgreSQL.
//!
//! REFRESH and index builds run functions that the owner of a table has chosen, often in the session of an administrator. These
//! functions run as the owner, and can leave nothing behind that the session would later run as its own role: their settings are
//! undone, and [`Connection::check_unrestricted`] refuses temporary objects and deferred triggers.

use crate::{
    base::ids::RoleId,
    coordinator::state::{connection::Connection, settings::SettingValues},
};

/// What the session was like before the operation.
#[must_use = "the session stays restricted until `leave`"]
pub(super) struct Restriction {
    definer: Option<RoleId>,
    was_restricted: bool,
    settings: SettingValues,
}

impl Restriction {
    pub fn enter(connection: &mut Connection, owner: RoleId) -> Restriction {
        Restriction {
            definer: connection.set_definer(Some(owner)),
            was_restricted: std::mem::replace(&mut connection.is_restricted, true),
            settings: connection.settings.values(),
        }
    }

    pub fn leave(self, connection: &mut Connection) {
        connection.settings.restore(&self.settings);
        connection.is_restricted = self.was_restricted;
        connection.set_definer(self.definer);
    }
}
