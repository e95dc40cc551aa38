//! ALTER SYSTEM, ALTER DATABASE and ALTER ROLE with SET or RESET.

use super::access::RoleName;

/// One of these statements.
#[derive(Debug)]
pub struct AlterSettings {
    pub tag: &'static str,
    /// `None` is every role.
    pub role: Option<RoleName>,
    /// `None` is every database.
    pub database: Option<String>,
    pub change: Change,
}

/// What it does.
#[derive(Debug)]
pub enum Change {
    Set {
        name: String,
        value: String,
    },
    /// SET … FROM CURRENT.
    Copy(String),
    /// RESET ALL is `None`.
    Reset(Option<String>),
}
