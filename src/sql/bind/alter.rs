//! ALTER TABLE.
//!
//! The actions of a statement run in PostgreSQL's passes, whatever their order in the text, and each is bound against the table
//! as the earlier ones leave it.

use super::{
    Binder,
    constraint::{Key, located},
    modes,
};
use crate::{
    base::{fiber, ids::ColumnId, limits::TABLE_COLUMNS_MAX, sqlstate::SqlState},
    catalog::{Column, PrimaryKey, Table},
    error::{Error, Result},
    sql::{
        define::{AlterTable, ColumnDefinition, Define},
        names,
    },
};
use sqlparser::{
    ast::{self, AlterColumnOperation, AlterTableOperation},
    tokenizer::Span,
};

/// An action whose names are not looked up yet.
enum Action<'a> {
    DropColumn {
        name: &'a ast::Ident,
        if_exists: bool,
    },
    DropConstraint {
        name: String,
        if_exists: bool,
    },
    AddColumn {
        column: ColumnDefinition,
        keys: Vec<Key>,
        if_not_exists: bool,
    },
    SetNotNull {
        column: &'a ast::Ident,
        not_null: bool,
    },
    SetDefault {
        column: &'a ast::Ident,
        default: Option<&'a ast::Expr>,
    },
    AddKey(Key),
    RenameColumn {
        column: &'a ast::Ident,
        name: String,
    },
    RenameTable(String),
    /// It needs no names.
    Bound(AlterTable),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Drop,
    AddColumn,
    SetNotNull,
    AddKey,
    Other,
}

impl Action<'_> {
    fn pass(&self) -> Pass {
        match self {
            Action::DropColumn { .. } | Action::DropConstraint { .. } => Pass::Drop,
            Action::SetNotNull { not_null: false, .. } | Action::SetDefault { default: None, .. } => Pass::Drop,
            Action::AddColumn { .. } => Pass::AddColumn,
            Action::SetNotNull { .. } => Pass::SetNotNull,
            Action::AddKey(_) => Pass::AddKey,
            Action::SetDefault { .. } | Action::RenameColumn { .. } | Action::RenameTable(_) | Action::Bound(_) => {
                Pass::Other
            }
        }
    }
}

/// The table as the actions bound so far leave it, as far as later ones depend on that.
struct Altered {
    table: Table,
    /// Constraints of the columns that were added; they wait for their pass.
    keys: Vec<Key>,
}

impl Binder<'_> {
    pub(super) fn alter_table(&mut self, alter: &ast::AlterTable) -> Result<Define> {
        // ONLY excludes child tables, and there are none.
        let ast::AlterTable { name, if_exists, only: _, operations, location, on_cluster, table_type, end_token: _ } =
            alter;
        let name = self.name(name)?;
        let foreign = [
            (location.is_some(), "LOCATION"),
            (on_cluster.is_some(), "ON CLUSTER"),
            (table_type.is_some(), "this kind of table"),
        ];
        self.reject_clauses("ALTER TABLE", &foreign, name.span)?;
        let table = match self.table_if_exists(&name)? {
            Some(table) => table,
            None if *if_exists => return Ok(Define::AlterMissingTable { name: name.shown() }),
            None => return Err(self.no_table(&name)),
        };
        let mut written = Vec::with_capacity(operations.len());
        for operation in operations {
            written.extend(self.alter_action(&table, operation, name.span)?);
        }
        let renames = written.iter().any(|it| matches!(it, Action::RenameColumn { .. } | Action::RenameTable(_)));
        self.reject_clauses(
            "ALTER TABLE",
            &[(renames && operations.len() > 1, "other actions with RENAME")],
            name.span,
        )?;
        written.sort_by_key(Action::pass);
        let late = written.split_off(written.partition_point(|action| action.pass() < Pass::AddKey));
        let mut altered = Altered { table: Table::clone(&table), keys: Vec::new() };
        let mut actions = Vec::with_capacity(operations.len());
        for action in written {
            actions.push(self.checked_action(action, &mut altered)?);
        }
        for action in std::mem::take(&mut altered.keys).into_iter().map(Action::AddKey).chain(late) {
            actions.push(self.checked_action(action, &mut altered)?);
        }
        Ok(Define::AlterTable { table: table.id, actions })
    }

    /// `None` for an action that is valid and has nothing to change. No object depends on a column or constraint but those that
    /// always go with it, so CASCADE and RESTRICT do the same.
    fn alter_action<'t>(
        &mut self,
        table: &Table,
        operation: &'t AlterTableOperation,
        span: Span,
    ) -> Result<Option<Action<'t>>> {
        use AlterTableOperation as O;
        Ok(Some(match operation {
            O::AddColumn { column_keyword: _, if_not_exists, column_def, column_position } => {
                self.reject_clauses("ADD COLUMN", &[(column_position.is_some(), "FIRST or AFTER")], span)?;
                let mut keys = Vec::new();
                let (column, _) = self.column_definition(column_def, &mut keys)?;
                Action::AddColumn { column, keys, if_not_exists: *if_not_exists }
            }
            O::AddConstraint { constraint, not_valid } => {
                let key = self.table_constraint(constraint)?;
                self.reject_feature(
                    *not_valid,
                    "NOT VALID on a key",
                    "A key is always checked when it is added.",
                    span,
                )?;
                Action::AddKey(key)
            }
            O::DropColumn { has_column_keyword: _, column_names, if_exists, drop_behavior: _ } => {
                let [name] = column_names.as_slice() else {
                    return Err(self.no_such_clause("DROP COLUMN", "several names", span));
                };
                Action::DropColumn { name, if_exists: *if_exists }
            }
            O::DropConstraint { if_exists, name, drop_behavior: _ } => {
                Action::DropConstraint { name: names::fold(name), if_exists: *if_exists }
            }
            O::RenameColumn { old_column_name, new_column_name } => {
                let (name, span) = located(new_column_name);
                self.check_column_name(&name, span)?;
                Action::RenameColumn { column: old_column_name, name }
            }
            O::RenameTable { table_name: ast::RenameTableNameKind::To(name) } => {
                Action::RenameTable(self.plain_name(name)?)
            }
            O::AlterColumn { column_name, op } => self.alter_column(column_name, op)?,
            O::SetOptionsParens { options } => {
                let keyspace = self.context.catalog.keyspace(table.keyspace);
                let mode = keyspace.map(|keyspace| keyspace.replication.mode).unwrap_or_default();
                let action = modes::change(&self.table_parameters(options, span)?, mode);
                return Ok(action.map_err(|error| self.at(error, span))?.map(Action::Bound));
            }
            O::OwnerTo { new_owner } => Action::Bound(AlterTable::SetOwner(match new_owner {
                ast::Owner::Ident(owner) => self.owner_role(owner)?,
                ast::Owner::CurrentRole | ast::Owner::CurrentUser => self.context.actor.role,
                ast::Owner::SessionUser => self.context.actor.session_role,
            })),
            other => return self.check_other_action(table, other, span).map(|()| None),
        }))
    }

    fn alter_column<'t>(&self, column: &'t ast::Ident, operation: &'t AlterColumnOperation) -> Result<Action<'t>> {
        use AlterColumnOperation as O;
        let (feature, hint) = match operation {
            O::SetNotNull => return Ok(Action::SetNotNull { column, not_null: true }),
            O::DropNotNull => return Ok(Action::SetNotNull { column, not_null: false }),
            O::SetDefault { value } => return Ok(Action::SetDefault { column, default: Some(value) }),
            O::DropDefault => return Ok(Action::SetDefault { column, default: None }),
            O::SetDataType { data_type: _, using: _, had_set: _ } => {
                ("ALTER COLUMN … TYPE", "Add a column of the new type, fill it with UPDATE, and drop the old one.")
            }
            O::AddGenerated { generated_as: _, sequence_options: _ } => {
                ("ALTER COLUMN … ADD GENERATED", "Supply the value in INSERT, or set a DEFAULT.")
            }
        };
        Err(self.unsupported(feature, located(column).1).with_hint(hint))
    }

    /// Accepts the actions that ask for what holds anyway or that only tune PostgreSQL, and refuses the rest.
    fn check_other_action(&self, table: &Table, operation: &AlterTableOperation, span: Span) -> Result<()> {
        use AlterTableOperation as O;
        let feature = match operation {
            O::ReplicaIdentity { identity: ast::ReplicaIdentity::Index(index) } => {
                let (name, span) = located(index);
                let is_key = table.primary_key.as_ref().is_some_and(|key| key.name == name);
                if is_key || table.indexes.iter().any(|index| index.unique && index.name == name) {
                    return Ok(());
                }
                let message = format!("unique index \"{name}\" for table \"{}\" does not exist", table.name);
                return Err(self.error(SqlState::UNDEFINED_OBJECT, message, span));
            }
            O::ReplicaIdentity { identity: _ } | O::SetLogged => return Ok(()),
            O::SetUnlogged => "SET UNLOGGED",
            O::RenameConstraint { old_name: _, new_name: _ } => "RENAME CONSTRAINT",
            O::ValidateConstraint { name: _ } => "VALIDATE CONSTRAINT",
            O::EnableRowLevelSecurity | O::DisableRowLevelSecurity => "ROW LEVEL SECURITY",
            O::ForceRowLevelSecurity | O::NoForceRowLevelSecurity => "ROW LEVEL SECURITY",
            O::EnableRule { name: _ } | O::EnableAlwaysRule { name: _ } | O::EnableReplicaRule { name: _ } => {
                "ENABLE RULE"
            }
            O::EnableTrigger { name: _ } | O::EnableAlwaysTrigger { name: _ } | O::EnableReplicaTrigger { name: _ } => {
                "ENABLE TRIGGER"
            }
            O::DisableRule { name: _ } => "DISABLE RULE",
            O::DisableTrigger { name: _ } => "DISABLE TRIGGER",
            _ => return Err(self.no_such_clause("ALTER TABLE", "this action", span)),
        };
        let hint =
            "ALTER TABLE adds, drops and renames columns, changes keys, defaults and NOT NULL, and renames the table.";
        self.reject_feature(true, &format!("ALTER TABLE … {feature}"), hint, span)
    }

    fn checked_action(&mut self, action: Action<'_>, altered: &mut Altered) -> Result<AlterTable> {
        let action = self.apply_action(action, altered)?;
        modes::check_action(&altered.table, &action).map(|()| action)
    }

    fn apply_action(&mut self, action: Action<'_>, altered: &mut Altered) -> Result<AlterTable> {
        let table = &mut altered.table;
        fiber::charge(10 * table.columns.len());
        match action {
            Action::DropColumn { name, if_exists } => match self.altered_column(table, name) {
                Ok(position) => {
                    self.check_partition_key_stays(table, Some(position), located(name).1)?;
                    let id = table.columns[position].id;
                    table.columns[position].dropped = true;
                    table.indexes.retain(|index| index.columns.iter().all(|part| part.column != id));
                    Ok(AlterTable::DropColumn { position })
                }
                Err(error) => skipped(error, if_exists, SqlState::SUCCESSFUL_COMPLETION),
            },
            Action::DropConstraint { name, if_exists } => {
                if table.primary_key.as_ref().is_some_and(|key| key.name == name) {
                    self.check_partition_key_stays(table, None, Span::empty())?;
                }
                drop_constraint(table, name, if_exists)
            }
            Action::AddColumn { column, keys, if_not_exists } => add_column(altered, column, keys, if_not_exists),
            Action::SetNotNull { column, not_null } => {
                let position = self.altered_column(table, column)?;
                Ok(AlterTable::SetNotNull { position, not_null })
            }
            Action::SetDefault { column, default } => {
                let position = self.altered_column(table, column)?;
                let Column { name, data_type, .. } = &table.columns[position];
                let default = default.map(|tree| self.default_text(tree, name, *data_type)).transpose()?;
                Ok(AlterTable::SetDefault { position, default })
            }
            Action::AddKey(key) => {
                let find = |name: &str| table.column_by_name(name).map(|(at, column)| (at, column.data_type));
                let columns = self.key_positions(&key, find)?;
                if !key.is_primary {
                    return Ok(AlterTable::AddUnique { name: key.name, columns });
                }
                let placeholder = PrimaryKey::new(String::new(), 0, Vec::new());
                match table.primary_key.replace(placeholder) {
                    Some(_) => Err(self.second_primary_key(&table.name, &key)),
                    None => Ok(AlterTable::AddPrimaryKey { name: key.name, columns }),
                }
            }
            Action::RenameColumn { column, name } => {
                Ok(AlterTable::RenameColumn { position: self.altered_column(table, column)?, name })
            }
            Action::Bound(action) => Ok(action),
            Action::RenameTable(name) => Ok(AlterTable::RenameTable { name }),
        }
    }

    fn altered_column(&self, table: &Table, name: &ast::Ident) -> Result<usize> {
        let (name, span) = located(name);
        self.column_of_table(table, &name, span)
    }
}

/// A column that is skipped takes its constraints with it.
fn add_column(altered: &mut Altered, column: ColumnDefinition, keys: Vec<Key>, may_exist: bool) -> Result<AlterTable> {
    let table = &mut altered.table;
    if table.column_by_name(&column.name).is_some() {
        let message = format!("column \"{}\" of relation \"{}\" already exists", column.name, table.name);
        return skipped(Error::new(SqlState::DUPLICATE_COLUMN, message), may_exist, SqlState::DUPLICATE_COLUMN);
    }
    if table.columns.len() >= TABLE_COLUMNS_MAX {
        let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    table.columns.push(Column {
        not_null: column.not_null,
        crdt: column.crdt,
        ..Column::new(ColumnId(table.columns.len() as u16), &column.name, column.data_type)
    });
    altered.keys.extend(keys);
    Ok(AlterTable::AddColumn { column })
}

fn drop_constraint(table: &mut Table, name: String, if_exists: bool) -> Result<AlterTable> {
    if let Some(at) = table.indexes.iter().position(|index| index.constraint && index.name == name) {
        table.indexes.remove(at);
    } else if table.primary_key.take_if(|key| key.name == name).is_none() {
        let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
        return skipped(Error::new(SqlState::UNDEFINED_OBJECT, message), if_exists, SqlState::SUCCESSFUL_COMPLETION);
    }
    Ok(AlterTable::DropConstraint { name })
}

/// IF EXISTS and IF NOT EXISTS turn an error into a notice with this state.
fn skipped(error: Error, is_allowed: bool, state: SqlState) -> Result<AlterTable> {
    if !is_allowed {
        return Err(error);
    }
    Ok(AlterTable::Skip { state, notice: format!("{}, skipping", error.message()) })
}
