//! Descriptors of views and extensions.

use super::{Dependency, StoredSql, trigger::Trigger};
use crate::base::{ids::SchemaId, types::DataType};
use serde::{Deserialize, Serialize};

/// A view, or the query of a materialized view, whose rows are those of the table with the same OID.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    /// A column's id is its position. Columns are never removed.
    pub columns: Vec<ViewColumn>,
    pub query: StoredSql,
    pub check_option: Option<CheckOption>,
    /// The conditions of a query on the view are not evaluated for rows that the view hides.
    pub security_barrier: bool,
    /// Its tables are read with the privileges of the user instead of those of its owner.
    pub security_invoker: bool,
    pub is_materialized: bool,
    /// False for a materialized view WITH NO DATA, which cannot be read.
    pub is_populated: bool,
    pub triggers: Vec<Trigger>,
}

/// A column of a view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewColumn {
    pub name: String,
    pub data_type: DataType,
    /// For INSERT through the view, in place of the default of the table.
    pub default: Option<StoredSql>,
}

/// Which conditions the rows that are written through a view must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOption {
    /// Its own.
    Local,
    /// Its own and those of all views below it.
    Cascaded,
}

impl CheckOption {
    /// Its value in `reloptions`.
    pub fn name(self) -> &'static str {
        match self {
            CheckOption::Local => "local",
            CheckOption::Cascaded => "cascaded",
        }
    }
}

impl View {
    /// An ordinary view without options.
    pub fn new(oid: u32, schema: SchemaId, name: &str, columns: Vec<ViewColumn>, query: StoredSql) -> View {
        View {
            oid,
            schema,
            name: name.into(),
            columns,
            query,
            check_option: None,
            security_barrier: false,
            security_invoker: false,
            is_materialized: false,
            is_populated: true,
            triggers: Vec::new(),
        }
    }

    /// What its query and its columns need.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let types = self.columns.iter().filter_map(|column| Dependency::on_type(column.data_type));
        self.query.dependencies().chain(types).collect()
    }

    /// Its `reloptions`.
    pub fn options(&self) -> Vec<String> {
        let flags = [("security_barrier", self.security_barrier), ("security_invoker", self.security_invoker)];
        let flags = flags.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| format!("{name}=true"));
        flags.chain(self.check_option.map(|option| format!("check_option={}", option.name()))).collect()
    }
}

/// An extension that is installed in a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    pub oid: u32,
    /// Where its functions are found.
    pub schema: SchemaId,
    pub name: String,
    pub version: String,
}
