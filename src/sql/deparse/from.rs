//! FROM, and the names of the columns that it offers.

use super::{Printer, expression::Piece};
use crate::{
    base::ids::{ColumnId, TableId},
    catalog::TypeDefinition,
    sql::{
        bind::{
            lookup::recorded,
            stored::Row,
            trace::{TracedColumn, UNNAMED_SUBQUERY},
        },
        expr::Expr,
        names::{fold, quote},
    },
};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

impl Printer<'_> {
    /// A name in an expression.
    pub(super) fn column(&self, parts: &[ast::Ident], bound: Option<&Expr>) -> Piece {
        let traced = parts.first().and_then(|first| self.trace.columns_at(first.span.start).first());
        Piece::atom(match (traced, parts) {
            (Some(column), _) => self.traced(column).0,
            (None, _) if let Some(parameter) = self.parameter(parts) => parameter,
            (None, [table]) if bound.is_some_and(|bound| bound.data_type().kind.is_row()) => {
                format!("{}.*", self.whole_row(Some(table)))
            }
            (None, _) => parts.iter().map(|part| self.name_part(part)).collect::<Vec<_>>().join("."),
        })
    }

    /// A parameter of the routine with any fields, in a form that no column hides.
    fn parameter(&self, parts: &[ast::Ident]) -> Option<String> {
        let (routine, names) = (self.routine?, Vec::from_iter(parts.iter().map(fold)));
        let (number, taken) = self.source.variables.find(&names)?;
        let mut relations = self.meanings.relations.iter().filter_map(|it| self.names.catalog.schema_and_name(it.oid));
        let may_be_table = relations.any(|(_, name)| name == routine.name) || self.trace.has_table(&routine.name);
        let text = match (self.has_tables.get(), may_be_table) {
            (false, _) => quote(&names[taken - 1]),
            (true, false) => format!("{}.{}", quote(&routine.name), quote(&names[taken - 1])),
            (true, true) => format!("${}", number + 1),
        };
        Some(parts[taken..].iter().fold(text, |row, field| format!("({row}).{}", self.name_part(field))))
    }

    /// A column as it is to be written now, and its name alone.
    pub(super) fn traced(&self, column: &TracedColumn) -> (String, String) {
        let name = self.present_name(column).unwrap_or(&column.name).to_owned();
        let qualifier = match (self.row, &column.table) {
            (Some(Row::Value(_)), _) => return ("VALUE".to_owned(), name),
            (Some(Row::None | Row::Table(_)), _) | (_, None) => String::new(),
            (_, Some(table)) if table.starts_with(UNNAMED_SUBQUERY) => String::new(),
            (None, _) if self.is_policy && !self.has_tables.get() => String::new(),
            (Some(Row::OldNew(_)), Some(table)) => format!("{table}."),
            (None, Some(table)) => format!("{}.", quote(self.exposed(table))),
        };
        (qualifier + &quote(&name), name)
    }

    /// `None` if the name is not that of a column of a table or view, but an alias.
    fn present_name(&self, column: &TracedColumn) -> Option<&str> {
        let (oid, number) = column.origin?;
        let id = ColumnId(number.checked_sub(1)?);
        if let Some(Row::Table(table) | Row::OldNew(table)) = self.row {
            return Some(&table.columns.get(usize::from(id.0))?.name);
        }
        let (_, recorded) = self.meanings.columns.iter().find(|(relation, _)| *relation == oid)?;
        recorded.iter().find(|(it, name)| *it == id && *name == column.name)?;
        self.column_name(oid, id).filter(|_| column.is_of_target || self.former_names(oid).is_none())
    }

    /// The name that a field of a row has now.
    pub(super) fn field_name<'n>(&'n self, field: &'n TracedColumn) -> &'n str {
        field.origin.and_then(|(oid, number)| self.column_name(oid, ColumnId(number - 1))).unwrap_or(&field.name)
    }

    /// The same for a part of a dotted name, which may be no field.
    pub(super) fn name_part(&self, written: &ast::Ident) -> String {
        let field = self.trace.fields_at(written.span.start).iter().find(|field| field.name == fold(written));
        field.map_or_else(|| quote(&fold(written)), |field| quote(self.field_name(field)))
    }

    /// `None` for a column that was dropped.
    pub(super) fn column_name(&self, oid: u32, id: ColumnId) -> Option<&str> {
        let (catalog, position) = (self.names.catalog, usize::from(id.0));
        match (catalog.table(TableId(oid)), catalog.user_type(oid).map(|it| &it.definition)) {
            (Some(table), _) => Some(&table.columns.get(position).filter(|column| !column.dropped)?.name),
            (_, Some(TypeDefinition::Composite(fields))) => Some(&fields.get(position).filter(|it| !it.dropped)?.name),
            _ => Some(&catalog.view(oid)?.columns.get(position)?.name),
        }
    }

    /// The names that the columns of a relation had, if one was renamed and a join may match columns by name. They become aliases.
    fn former_names(&self, oid: u32) -> Option<String> {
        let joins_by_name =
            self.words.contains("join") && (self.words.contains("using") || self.words.contains("natural"));
        let (_, recorded) = self.meanings.columns.iter().find(|(relation, _)| joins_by_name && *relation == oid)?;
        let pairs = || recorded.iter().filter_map(|(id, former)| Some((former, self.column_name(oid, *id)?)));
        let names = || pairs().map(|(former, _)| quote(former)).collect::<Vec<_>>().join(", ");
        pairs().any(|(former, present)| former != present).then(names)
    }

    /// The name that an item of FROM goes by now. That of a renamed relation follows it, unless the text uses the new name.
    pub(super) fn exposed<'n>(&'n self, written: &'n str) -> &'n str {
        let relation = self.meanings.relations.iter().find(|it| it.name == written);
        let present = relation.and_then(|it| self.names.catalog.schema_and_name(it.oid)).map(|(_, name)| name);
        present.filter(|name| !self.words.contains(*name)).unwrap_or(written)
    }

    /// The qualifier of `t.*`.
    pub(super) fn whole_row(&self, table: Option<&ast::Ident>) -> String {
        let written = table.map(fold).unwrap_or_default();
        match self.row {
            Some(Row::Table(table)) => quote(&table.name),
            Some(_) => written,
            None => quote(self.exposed(&written)),
        }
    }

    /// An item of FROM with its joins.
    pub(super) fn joins(&self, item: &ast::TableWithJoins) -> String {
        let mut text = self.factor(&item.relation);
        for join in &item.joins {
            let (kind, constraint) = match &join.join_operator {
                JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => ("JOIN", constraint),
                JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => ("LEFT JOIN", constraint),
                JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => ("RIGHT JOIN", constraint),
                JoinOperator::FullOuter(constraint) => ("FULL JOIN", constraint),
                _ => ("CROSS JOIN", &JoinConstraint::None),
            };
            let (natural, condition) = match constraint {
                JoinConstraint::On(tree) if self.is_pretty => ("", format!(" ON {}", self.expression(tree, None).text)),
                JoinConstraint::On(tree) => ("", format!(" ON ({})", self.expression(tree, None).text)),
                JoinConstraint::Using(names) => ("", using(names)),
                JoinConstraint::UsingAlias(names, alias) => ("", format!("{} AS {alias}", using(names))),
                JoinConstraint::Natural => ("NATURAL ", String::new()),
                JoinConstraint::None => ("", String::new()),
            };
            let line = format!("\n{}", " ".repeat(self.indent.get().saturating_sub(3)));
            text += &format!("{line}{natural}{kind} {}{condition}", self.factor(&join.relation));
            if !self.is_pretty {
                text = format!("({text})");
            }
        }
        text
    }

    pub(super) fn factor(&self, factor: &TableFactor) -> String {
        let ordinality = |is_numbered: &bool| if *is_numbered { " WITH ORDINALITY" } else { "" };
        let lateral = |is_lateral: &bool| if *is_lateral { "LATERAL " } else { "" };
        let call = |name: &ast::ObjectName, arguments: &[ast::FunctionArg]| {
            let (name, routine) = self.function_name(name);
            format!("{name}({})", self.argument_list(arguments, routine, None))
        };
        let (text, alias) = match factor {
            TableFactor::Table { name, alias, args: None, sample, .. } => {
                let sample = match sample {
                    Some(ast::TableSampleKind::BeforeTableAlias(it) | ast::TableSampleKind::AfterTableAlias(it)) => {
                        format!(" {it}")
                    }
                    None => String::new(),
                };
                return self.relation(name, alias.as_ref()) + &sample;
            }
            TableFactor::Table { name, alias, args: Some(arguments), with_ordinality, .. } => {
                (call(name, &arguments.args) + ordinality(with_ordinality), alias)
            }
            TableFactor::Function { lateral: is_lateral, name, args, with_ordinality, alias } => {
                (format!("{}{}{}", lateral(is_lateral), call(name, args), ordinality(with_ordinality)), alias)
            }
            TableFactor::UNNEST { alias, array_exprs, with_ordinality, .. } => {
                let arrays: Vec<String> = array_exprs.iter().map(|array| self.expression(array, None).text).collect();
                (format!("unnest({}){}", arrays.join(", "), ordinality(with_ordinality)), alias)
            }
            TableFactor::Derived { lateral: is_lateral, subquery, alias, .. } => {
                (format!("{}{}", lateral(is_lateral), self.subquery(subquery)), alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } if self.is_pretty => {
                (format!("({})", self.indented(0, || self.joins(table_with_joins))), alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.indented(0, || self.joins(table_with_joins)), alias)
            }
            other => return self.generic(other, 0),
        };
        text + &alias.iter().map(|alias| format!(" {}", self.alias(alias))).collect::<String>()
    }

    fn relation(&self, written: &ast::ObjectName, alias: Option<&ast::TableAlias>) -> String {
        let mut parts: Vec<String> = written.0.iter().filter_map(|part| part.as_ident()).map(fold).collect();
        let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
        let is_with_query = schema.is_none() && self.with_names.borrow().contains(&name);
        let oid =
            recorded(&self.meanings.relations, schema.as_deref(), &name).first().copied().filter(|_| !is_with_query);
        let (text, own) =
            match oid.and_then(|oid| self.names.relation(oid).zip(self.names.catalog.schema_and_name(oid))) {
                Some((text, (_, present))) => (text, present),
                None => match schema.filter(|schema| schema != "pg_catalog") {
                    Some(schema) => (format!("{}.{}", quote(&schema), quote(&name)), name.as_str()),
                    None => (quote(&name), name.as_str()),
                },
            };
        if let Some(columns) = oid.and_then(|oid| self.former_names(oid))
            && alias.is_none_or(|alias| alias.columns.is_empty())
        {
            let alias = alias.map_or_else(|| quote(self.exposed(&name)), |alias| self.alias(alias));
            return format!("{text} {alias}({columns})");
        }
        match alias {
            Some(alias) => format!("{text} {}", self.alias(alias)),
            None if self.exposed(&name) != own => format!("{text} {}", quote(self.exposed(&name))),
            None => text,
        }
    }

    fn alias(&self, alias: &ast::TableAlias) -> String {
        quote(self.exposed(&fold(&alias.name))) + &self.alias_columns(alias)
    }

    /// `(a, b)`, with types for a function that returns records; empty if the alias has no columns.
    pub(super) fn alias_columns(&self, alias: &ast::TableAlias) -> String {
        let column = |column: &ast::TableAliasColumnDef| {
            let declared = column.data_type.as_ref().and_then(|tree| self.written_type(tree));
            quote(&fold(&column.name))
                + &declared.map(|it| format!(" {}", self.names.declared_type(it))).unwrap_or_default()
        };
        let columns: Vec<String> = alias.columns.iter().map(column).collect();
        if columns.is_empty() { String::new() } else { format!("({})", columns.join(", ")) }
    }
}

fn using(names: &[ast::ObjectName]) -> String {
    format!(" USING ({})", names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}
