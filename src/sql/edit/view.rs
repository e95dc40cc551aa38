//! CREATE VIEW and ALTER VIEW.

use super::{CatalogEdit, Editor};
use crate::{
    base::{
        ids::TableId,
        limits::TABLE_COLUMNS_MAX,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{CheckOption, Object, Relation, StoredSql, Table, View, ViewColumn},
    error::{Error, Result},
    sql::{
        bind::{
            stored::{store_default, store_query},
            view_target::updatable_columns,
        },
        plan::Field,
        resolve::objects::is_missing,
        syntax::{
            target::Target,
            view::{AlterView, CreateView, ViewAction, ViewOption},
        },
    },
};
use std::collections::BTreeSet;

impl CatalogEdit for CreateView {
    fn tag(&self) -> &'static str {
        "CREATE VIEW"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let (query, fields) = store_query(&self.query, &edit.bind())?;
        let columns = named_columns(&fields, &self.columns, "CREATE VIEW specifies more column names than columns")?;
        let (name, is_temporary) = (&self.name.name, self.is_temporary || uses_temporary(edit, &query));
        if is_temporary && !self.is_temporary {
            edit.notice(Error::new(
                SqlState::SUCCESSFUL_COMPLETION,
                format!("view \"{name}\" will be a temporary view"),
            ));
        }
        let schema = edit.creation_schema(&self.name, is_temporary)?;
        let mut view = View::new(0, schema, name, columns, query);
        self.options.iter().try_for_each(|option| set_option(&mut view, option))?;
        let old = match edit.catalog.relation(schema, name) {
            Some(Relation::View(oid)) if self.or_replace => edit.catalog.view(oid).cloned(),
            Some(_) if self.or_replace => {
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a view")));
            }
            _ => edit.require_free_relation(schema, name).map(|()| None)?,
        };
        match &old {
            Some(old) => {
                edit.require_owner(Object::View(old.oid))?;
                succeed(old, &mut view)?;
            }
            None => view.oid = edit.catalog.next_oid_in(schema),
        }
        let oid = view.oid;
        install(edit, view)?;
        if old.is_none() {
            edit.adopt(Object::View(oid));
        }
        Ok(())
    }
}

/// Whether a query reads a temporary relation.
pub(super) fn uses_temporary(edit: &Editor<'_>, query: &StoredSql) -> bool {
    let mut schemas = query.dependencies().filter_map(|used| edit.catalog.schema_and_name(used.on.oid));
    schemas.any(|(schema, _)| edit.catalog.is_temporary(schema))
}

/// The columns of a query, the first of them under other names.
pub(super) fn named_columns(fields: &[Field], names: &[String], too_many: &str) -> Result<Vec<ViewColumn>> {
    if names.len() > fields.len() {
        return Err(Error::new(SqlState::SYNTAX_ERROR, too_many));
    }
    if fields.len() > TABLE_COLUMNS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("tables can have at most {TABLE_COLUMNS_MAX} columns"),
        ));
    }
    let mut seen = BTreeSet::new();
    let column = |(position, field): (usize, &Field)| {
        let (name, data_type) = (names.get(position).unwrap_or(&field.name).clone(), field.data_type);
        if !seen.insert(name.clone()) {
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once")));
        }
        if data_type.kind.is_pseudo() {
            let message = format!("column \"{name}\" has pseudo-type {}", data_type.name());
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message).with_hint("Cast it to another type."));
        }
        Ok(ViewColumn { name, data_type, default: None })
    };
    fields.iter().enumerate().map(column).collect()
}

/// Checks that a view may replace another, and takes over what belongs to that.
fn succeed(old: &View, new: &mut View) -> Result<()> {
    let invalid = |message: String| Error::new(SqlState::INVALID_TABLE_DEFINITION, message);
    if new.columns.len() < old.columns.len() {
        return Err(invalid("cannot drop columns from view".into()));
    }
    for (old, new) in old.columns.iter().zip(&mut new.columns) {
        if old.name != new.name {
            return Err(invalid(format!("cannot change name of view column \"{}\" to \"{}\"", old.name, new.name))
                .with_hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        let (from, to) = (old.data_type.name(), new.data_type.name());
        // Earlier releases have recorded the modifier of a column that a cast removes.
        if from != to && old.data_type.bare().name() != to {
            return Err(invalid(format!(
                "cannot change data type of view column \"{}\" from {from} to {to}",
                old.name
            )));
        }
        new.default.clone_from(&old.default);
    }
    new.oid = old.oid;
    new.triggers.clone_from(&old.triggers);
    Ok(())
}

fn set_option(view: &mut View, (name, value): &ViewOption) -> Result<()> {
    let value = value.as_deref().unwrap_or("true");
    let invalid =
        || Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for option \"{name}\": {value}"));
    let truth =
        || text::parse(value, DataType::of(TypeKind::Bool)).map(|it| it == Value::Bool(true)).map_err(|_| invalid());
    match (name.as_str(), value) {
        ("security_barrier", _) => view.security_barrier = truth()?,
        ("security_invoker", _) => view.security_invoker = truth()?,
        ("check_option", "local") => view.check_option = Some(CheckOption::Local),
        ("check_option", "cascaded") => view.check_option = Some(CheckOption::Cascaded),
        ("check_option", _) => return Err(invalid().with_detail("Valid values are \"local\" and \"cascaded\".")),
        _ => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized parameter \"{name}\""))),
    }
    Ok(())
}

fn install(edit: &mut Editor<'_>, view: View) -> Result<()> {
    if view.check_option.is_some() {
        let refused = Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "WITH CHECK OPTION is supported only on automatically updatable views",
        );
        match updatable_columns(&view, &edit.bind()) {
            Ok(columns) if columns.contains(&true) => {}
            Ok(_) => {
                return Err(refused.with_hint("Views that have no updatable columns are not automatically updatable."));
            }
            Err(error) => return Err(refused.with_hint(error.detail().unwrap_or(error.message()))),
        }
    }
    edit.catalog.put_view(view);
    Ok(())
}

impl CatalogEdit for AlterView {
    fn tag(&self) -> &'static str {
        self.kind.words().2
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let oid = match edit.finder().find(&Target::named(self.kind, self.name.clone())) {
            Err(error) if is_missing(&error) => return edit.skip_if(self.if_exists, error),
            found => found?.oid,
        };
        edit.require_owner(edit.finder().owning_object(oid)?)?;
        for action in &self.actions {
            let mut view =
                edit.catalog.view(oid).map(|view| (**view).clone()).ok_or_else(|| Error::internal("no view"))?;
            self.change(edit, &mut view, action)?;
            install(edit, view)?;
        }
        Ok(())
    }
}

impl AlterView {
    fn change(&self, edit: &mut Editor<'_>, view: &mut View, action: &ViewAction) -> Result<()> {
        let position = |edit: &Editor<'_>, name: &str| {
            edit.finder().find_column(&self.name, name).map(|found| usize::from(found.column.unwrap_or_default().0))
        };
        match action {
            ViewAction::RenameColumn(old, new) => {
                let at = position(edit, old)?;
                if position(edit, new).is_ok() {
                    let message = format!("column \"{new}\" of relation \"{}\" already exists", view.name);
                    return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
                }
                view.columns.get_mut(at).into_iter().for_each(|column| column.name.clone_from(new));
                if let Some(mut table) = edit.catalog.table(TableId(view.oid)).map(|table| Table::clone(table)) {
                    table.columns[at].name.clone_from(new);
                    edit.catalog.put_table(table);
                }
            }
            ViewAction::SetDefault(name, text) => {
                let column = &mut view.columns[position(edit, name)?];
                let store = |text: &String| store_default(text, name, column.data_type, &edit.bind(), edit.context);
                column.default = text.as_ref().map(store).transpose()?.flatten();
            }
            ViewAction::SetOptions(options) => options.iter().try_for_each(|option| set_option(view, option))?,
            ViewAction::ResetOptions(names) => {
                let keeps = |option: &str| names.iter().all(|name| name != option);
                view.security_barrier &= keeps("security_barrier");
                view.security_invoker &= keeps("security_invoker");
                view.check_option = view.check_option.filter(|_| keeps("check_option"));
            }
        }
        Ok(())
    }
}
