//! Column definitions and constraints, for CREATE TABLE and ALTER TABLE.

use super::Binder;
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{define::ColumnDefinition, names},
};
use sqlparser::{
    ast::{self, ColumnOption, Spanned, TableConstraint},
    tokenizer::Span,
};

const CHECK_IN_APPLICATION: &str = "Leave the constraint out and check the values in the application.";

/// A PRIMARY KEY or UNIQUE constraint whose columns are not looked up yet.
pub(super) struct Key {
    pub name: Option<String>,
    pub is_primary: bool,
    columns: Vec<(String, Span)>,
    /// INCLUDE does not change what the constraint allows. Its columns must exist, and are not stored in the index.
    included: Vec<(String, Span)>,
}

impl Binder<'_> {
    /// A column and the position of its name. Its key constraints are added to `keys`.
    pub(super) fn column_definition(
        &mut self,
        tree: &ast::ColumnDef,
        keys: &mut Vec<Key>,
    ) -> Result<(ColumnDefinition, Span)> {
        let ast::ColumnDef { name, data_type, options } = tree;
        let (name, span) = located(name);
        let crdt = super::modes::crdt_type(data_type);
        let data_type = match crdt {
            Some(kind) => kind.data_type(),
            None => super::types::data_type(data_type).map_err(|error| self.at(error, self.behind(span)))?,
        };
        if matches!(data_type.kind, TypeKind::Unknown | TypeKind::Void | TypeKind::Record) {
            let message = format!("column \"{name}\" has pseudo-type {}", data_type.name());
            return Err(self.error(SqlState::INVALID_TABLE_DEFINITION, message, span));
        }
        self.check_column_name(&name, span)?;
        self.check_column_options(options, &name, span)?;
        let default = crdt.map(|kind| super::modes::empty_default(kind).to_owned());
        let mut column = ColumnDefinition { name, data_type, not_null: crdt.is_some(), default, crdt };
        for ast::ColumnOptionDef { name, option } in options {
            fiber::charge(100);
            let own = |key: Key| Key {
                name: name.as_ref().map(names::fold),
                columns: vec![(column.name.clone(), span)],
                ..key
            };
            match option {
                ColumnOption::NotNull => column.not_null = true,
                ColumnOption::Null => {}
                ColumnOption::PrimaryKey(key) => keys.push(own(self.primary_key(key, span)?)),
                ColumnOption::Unique(key) => keys.push(own(self.unique_key(key, span)?)),
                ColumnOption::Default(tree) => {
                    column.default = Some(self.default_text(tree, &column.name, data_type)?)
                }
                ColumnOption::Collation(collation) => self.check_collation(collation, data_type)?,
                ColumnOption::Check(_) => self.reject_feature(true, "CHECK", CHECK_IN_APPLICATION, span)?,
                ColumnOption::ForeignKey(_) => self.reject_feature(true, "REFERENCES", CHECK_IN_APPLICATION, span)?,
                ColumnOption::Generated {
                    generated_as: _,
                    sequence_options: _,
                    generation_expr: _,
                    generation_expr_mode: _,
                    generated_keyword: _,
                } => {
                    let hint = "Supply the value in INSERT, or use a DEFAULT such as gen_random_uuid().";
                    self.reject_feature(true, "a generated column", hint, span)?;
                }
                other => return Err(self.no_such_clause("a column", &other.to_string(), span)),
            }
        }
        Ok((column, span))
    }

    pub(super) fn check_column_name(&self, name: &str, span: Span) -> Result<()> {
        if !matches!(name, "ctid" | "xmin" | "xmax" | "cmin" | "cmax" | "tableoid") {
            return Ok(());
        }
        let message = format!("column name \"{name}\" conflicts with a system column name");
        Err(self.error(SqlState::DUPLICATE_COLUMN, message, span))
    }

    /// No option twice, and none against another.
    fn check_column_options(&self, options: &[ast::ColumnOptionDef], name: &str, span: Span) -> Result<()> {
        let count = |test: fn(&ColumnOption) -> bool| {
            options.iter().filter(|ast::ColumnOptionDef { name: _, option }| test(option)).count()
        };
        let message = if count(|option| matches!(option, ColumnOption::Default(_))) > 1 {
            format!("multiple default values specified for column \"{name}\"")
        } else if count(|option| matches!(option, ColumnOption::Collation(_))) > 1 {
            "multiple COLLATE clauses not allowed".to_owned()
        } else if count(|option| matches!(option, ColumnOption::NotNull)) > 0
            && count(|option| matches!(option, ColumnOption::Null)) > 0
        {
            format!("conflicting NULL/NOT NULL declarations for column \"{name}\"")
        } else {
            return Ok(());
        };
        Err(self.error(SqlState::SYNTAX_ERROR, message, span))
    }

    pub(super) fn table_constraint(&self, constraint: &TableConstraint) -> Result<Key> {
        let span = constraint.span();
        let (feature, hint) = match constraint {
            TableConstraint::PrimaryKey(key) => return self.primary_key(key, span),
            TableConstraint::Unique(key) => return self.unique_key(key, span),
            TableConstraint::ForeignKey(_) => ("FOREIGN KEY", CHECK_IN_APPLICATION),
            TableConstraint::Check(_) => ("CHECK", CHECK_IN_APPLICATION),
            TableConstraint::Exclude(_) => ("EXCLUDE", CHECK_IN_APPLICATION),
            TableConstraint::PrimaryKeyUsingIndex(_) | TableConstraint::UniqueUsingIndex(_) => {
                ("a constraint USING INDEX", "List the columns in the constraint, and drop the index.")
            }
            TableConstraint::Index(_) | TableConstraint::FulltextOrSpatial(_) => {
                return Err(self.no_such_clause("a table", "an index among its constraints", span));
            }
        };
        Err(self.unsupported(feature, span).with_hint(hint))
    }

    fn primary_key(&self, tree: &ast::PrimaryKeyConstraint, span: Span) -> Result<Key> {
        let ast::PrimaryKeyConstraint {
            name,
            index_name,
            index_type,
            columns,
            include,
            index_options,
            characteristics,
        } = tree;
        let foreign = [
            (index_name.is_some(), "an index name"),
            (index_type.is_some() || !index_options.is_empty(), "USING or COMMENT"),
        ];
        self.reject_clauses("PRIMARY KEY", &foreign, span)?;
        self.check_characteristics(characteristics.as_ref(), span)?;
        self.key(name.as_ref(), true, columns, include)
    }

    fn unique_key(&self, tree: &ast::UniqueConstraint, span: Span) -> Result<Key> {
        #[rustfmt::skip]
        let ast::UniqueConstraint {
            name, index_name, index_type_display, index_type, columns, include, index_options, characteristics,
            nulls_distinct,
        } = tree;
        let foreign = [
            (index_name.is_some(), "an index name"),
            (*index_type_display != ast::KeyOrIndexDisplay::None, "KEY or INDEX"),
            (index_type.is_some() || !index_options.is_empty(), "USING or COMMENT"),
        ];
        self.reject_clauses("UNIQUE", &foreign, span)?;
        self.reject_nulls_not_distinct(*nulls_distinct == ast::NullsDistinctOption::NotDistinct, span)?;
        self.check_characteristics(characteristics.as_ref(), span)?;
        self.key(name.as_ref(), false, columns, include)
    }

    pub(super) fn reject_nulls_not_distinct(&self, used: bool, span: Span) -> Result<()> {
        let hint = "NULLs never conflict. Make the columns NOT NULL and store another value in place of NULL.";
        self.reject_feature(used, "NULLS NOT DISTINCT", hint, span)
    }

    fn check_characteristics(&self, tree: Option<&ast::ConstraintCharacteristics>, span: Span) -> Result<()> {
        let Some(ast::ConstraintCharacteristics { deferrable, initially, enforced }) = tree else { return Ok(()) };
        self.reject_clauses("a constraint", &[(enforced.is_some(), "ENFORCED")], span)?;
        let is_deferred = *initially == Some(ast::DeferrableInitial::Deferred);
        if is_deferred && *deferrable == Some(false) {
            let message = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
        }
        let hint = "Constraints are checked as each row is written. Leave out DEFERRABLE and INITIALLY DEFERRED.";
        self.reject_feature(is_deferred || *deferrable == Some(true), "a DEFERRABLE constraint", hint, span)
    }

    fn key(
        &self,
        name: Option<&ast::Ident>,
        is_primary: bool,
        trees: &[ast::IndexColumn],
        include: &[ast::Ident],
    ) -> Result<Key> {
        let mut columns = Vec::with_capacity(trees.len());
        for ast::IndexColumn { column, operator_class } in trees {
            let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = column;
            let ast::Expr::Identifier(name) = expr else {
                let message = format!("a {} takes column names", kind(is_primary));
                return Err(self.error(SqlState::SYNTAX_ERROR, message, expr.span()));
            };
            let foreign = [
                (sort.is_some() || nulls_first.is_some() || with_fill.is_some(), "a sort order"),
                (operator_class.is_some(), "an operator class"),
            ];
            self.reject_clauses(&format!("a {}", kind(is_primary)), &foreign, expr.span())?;
            columns.push(located(name));
        }
        Ok(Key { name: name.map(names::fold), is_primary, columns, included: include.iter().map(located).collect() })
    }

    /// Positions of the columns of a key. `find` gives the position and type of a column.
    pub(super) fn key_positions(
        &self,
        key: &Key,
        find: impl Fn(&str) -> Option<(usize, DataType)>,
    ) -> Result<Vec<usize>> {
        let resolve = |(name, span): &(String, Span)| {
            fiber::charge(1_000);
            find(name).ok_or_else(|| {
                self.error(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" named in key does not exist"), *span)
            })
        };
        let mut positions = Vec::with_capacity(key.columns.len());
        for column @ (name, span) in &key.columns {
            let (position, data_type) = resolve(column)?;
            if positions.contains(&position) {
                let what = if key.is_primary { "primary key" } else { "unique" };
                let message = format!("column \"{name}\" appears twice in {what} constraint");
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, *span));
            }
            self.check_indexable(data_type, *span)?;
            positions.push(position);
        }
        key.included.iter().try_for_each(|column| resolve(column).map(drop))?;
        Ok(positions)
    }

    pub(super) fn second_primary_key(&self, table: &str, key: &Key) -> Error {
        let message = format!("multiple primary keys for table \"{table}\" are not allowed");
        let span = key.columns.first().map_or(Span::empty(), |(_, span)| *span);
        self.error(SqlState::INVALID_TABLE_DEFINITION, message, span)
    }
}

fn kind(is_primary: bool) -> &'static str {
    if is_primary { "primary key" } else { "unique constraint" }
}

/// The name that an identifier means, and its position.
pub(super) fn located(identifier: &ast::Ident) -> (String, Span) {
    let ast::Ident { value: _, quote_style: _, span } = identifier;
    (names::fold(identifier), *span)
}
