//! CREATE POLICY and ALTER POLICY.

use super::{access::RoleName, name::QualifiedName};
use crate::catalog::PolicyCommand;

/// One of these statements. ALTER leaves what it does not give as it is.
#[derive(Debug)]
pub struct DefinePolicy {
    pub name: String,
    pub table: QualifiedName,
    /// For CREATE: the command, and whether the policy is permissive.
    pub new: Option<(PolicyCommand, bool)>,
    pub roles: Option<Vec<RoleName>>,
    pub using: Option<String>,
    pub check: Option<String>,
}
