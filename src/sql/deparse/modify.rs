//! INSERT, UPDATE, DELETE and MERGE in the body of a routine, with PostgreSQL's line breaks and indentation.

use super::{
    Printer,
    constant::{is_untyped, unnested},
    query::{LEVEL, Untyped},
    with_context,
};
use crate::{
    base::types::{DataType, RowField, TypeCatalog},
    sql::{
        bind::{
            assignment::{is_default, row_fields, steps_of},
            lookup::recorded,
            stored::{Row, trace_expression},
        },
        names::{fold, quote},
        parse::{
            self,
            markers::{self, ListItem, Overriding},
        },
    },
};
use sqlparser::ast::{self, AccessExpr, SetExpr};
use std::sync::Arc;

/// A statement that changes rows. `None` if it has a form that the binder refuses.
pub(super) fn statement(printer: &Printer<'_>, tree: &ast::Statement) -> Option<String> {
    printer.with_tables(true, || match tree {
        ast::Statement::Insert(insert) => {
            let ast::TableObject::TableName(name) = &insert.table else { return None };
            Target::new(printer, name, insert.table_alias.as_ref().map(|it| &it.alias))?.insert(insert)
        }
        ast::Statement::Update(update) => {
            let target = Target::of_factor(printer, &update.table.relation)?;
            let from = match &update.from {
                Some(ast::UpdateTableFromKind::AfterSet(items)) => tables(printer, "FROM", items),
                _ => String::new(),
            };
            let text = format!(" UPDATE {} SET {}{from}", target.name(""), target.assignments(&update.assignments)?);
            let text = text + &condition(printer, 2, "WHERE", update.selection.as_ref());
            Some(text + &printer.returning(update.returning.as_deref()))
        }
        ast::Statement::Delete(delete) => {
            let ast::FromTable::WithFromKeyword(from) = &delete.from else { return None };
            let name = Target::of_factor(printer, &from.first()?.relation)?.name("");
            let using = tables(printer, "USING", delete.using.as_deref().unwrap_or_default());
            let filter = condition(printer, 2, "WHERE", delete.selection.as_ref());
            Some(format!(" DELETE FROM {name}{using}{filter}{}", printer.returning(delete.returning.as_deref())))
        }
        ast::Statement::Merge(merge) => Target::of_factor(printer, &merge.table)?.merge(merge),
        _ => None,
    })
}

/// The table or view that a statement changes.
struct Target<'p> {
    printer: &'p Printer<'p>,
    oid: u32,
    /// Its present columns, by their ids.
    fields: Arc<[RowField]>,
    /// The name that qualifies its columns in the printed text.
    exposed: String,
}

/// A column, or a part of one, that gets a value.
struct Destination {
    text: String,
    data_type: DataType,
}

impl Destination {
    fn of(field: &RowField) -> Destination {
        Destination { text: quote(&field.name), data_type: field.data_type }
    }
}

impl<'p> Target<'p> {
    fn new(printer: &'p Printer<'p>, written: &ast::ObjectName, alias: Option<&ast::Ident>) -> Option<Target<'p>> {
        let mut parts = written.0.iter().rev().filter_map(|part| part.as_ident()).map(fold);
        let (name, schema) = (parts.next()?, parts.next());
        let oid = *recorded(&printer.meanings.relations, schema.as_deref(), &name).first()?;
        let exposed = printer.exposed(&alias.map_or(name, fold)).to_owned();
        Some(Target { printer, oid, fields: printer.names.catalog.composite_fields(oid)?, exposed })
    }

    fn of_factor(printer: &'p Printer<'p>, factor: &ast::TableFactor) -> Option<Target<'p>> {
        let ast::TableFactor::Table { name, alias, .. } = factor else { return None };
        Target::new(printer, name, alias.as_ref().map(|alias| &alias.name))
    }

    /// Its name, with `keyword` before an alias.
    fn name(&self, keyword: &str) -> String {
        let names = self.printer.names;
        let name = names.relation(self.oid).unwrap_or_default();
        let is_own = names.catalog.schema_and_name(self.oid).is_some_and(|(_, own)| own == self.exposed);
        if is_own { name } else { format!("{name} {keyword}{}", quote(&self.exposed)) }
    }

    fn column(&self, written: &ast::Ident) -> Option<Destination> {
        let written = fold(written);
        let (id, _) = self.printer.meanings.columns_of(self.oid)?.iter().find(|(_, name)| *name == written)?;
        self.fields.get(usize::from(id.0)).map(Destination::of)
    }

    fn destination(&self, written: &ast::ObjectName) -> Option<Destination> {
        let written = written.0.first()?.as_ident()?;
        if markers::list_item(written) == ListItem::Column {
            return self.column(written);
        }
        let (column, steps) =
            parse::with_expression_at(self.printer.source, written.span, |tree| Ok(steps_of(tree))).ok()??;
        let trace = self.printer.trace.only_names();
        let (printer, mut part) = (self.printer.with_trace(&trace), self.column(&column)?);
        let is_slice = steps.iter().any(|step| matches!(step, AccessExpr::Subscript(ast::Subscript::Slice { .. })));
        for step in &steps {
            match step {
                AccessExpr::Subscript(subscript) => {
                    part.text += &format!("[{}]", printer.generic(subscript, 0));
                    part.data_type = if is_slice { part.data_type } else { part.data_type.element() };
                }
                AccessExpr::Dot(ast::Expr::Identifier(field)) => {
                    let (oid, number) = trace.fields_at(field.span.start).first()?.origin?;
                    part.text += &format!(".{}", printer.name_part(field));
                    part.data_type =
                        printer.names.catalog.composite_fields(oid)?.get(usize::from(number - 1))?.data_type;
                }
                AccessExpr::Dot(_) => return None,
            }
        }
        Some(part)
    }

    fn destinations(&self, written: &[ast::ObjectName]) -> Option<Vec<Destination>> {
        written.iter().map(|name| self.destination(name)).collect()
    }

    fn assignments(&self, set: &[ast::Assignment]) -> Option<String> {
        let (printer, mut printed) = (self.printer, Vec::new());
        let one = |to: &Destination, tree: &ast::Expr| {
            format!("{} = {}", to.text, printer.indented(LEVEL, || value(printer, tree, to.data_type)))
        };
        for ast::Assignment { target, value: source } in set {
            match target {
                ast::AssignmentTarget::ColumnName(name) => printed.push(one(&self.destination(name)?, source)),
                ast::AssignmentTarget::Tuple(names) => {
                    let all = self.destinations(names)?;
                    match row_fields(unnested(source)).filter(|fields| !fields.iter().any(|it| is_several(it))) {
                        Some(fields) => printed.extend(all.iter().zip(fields).map(|(to, tree)| one(to, tree))),
                        None => {
                            let row = printer.indented(LEVEL, || printer.expression(source, None).text);
                            printed.push(format!("({}) = {row}", list(&all)));
                        }
                    }
                }
            }
        }
        Some(printed.join(", "))
    }

    fn insert(&self, insert: &ast::Insert) -> Option<String> {
        let printer = self.printer;
        let rows = match insert.source.as_deref() {
            None => " DEFAULT VALUES".to_owned(),
            Some(ast::Query { body, with: None, order_by: None, limit_clause: None, fetch: None, .. })
                if let SetExpr::Values(values) = &**body =>
            {
                self.values(&insert.columns, values, 2)?
            }
            Some(query) => self.with_column_list(&insert.columns, |types| {
                let (text, width) =
                    printer.indented(LEVEL, || printer.query_with_width(query, Untyped::Assigned(types)));
                (format!(" {text}"), width)
            })?,
        };
        let conflict = match &insert.on {
            Some(ast::OnInsert::OnConflict(clause)) => self.on_conflict(clause)?,
            _ => String::new(),
        };
        let returning = printer.returning(insert.returning.as_deref());
        Some(format!(" INSERT INTO {}{rows}{conflict}{returning}", self.name("AS ")))
    }

    /// Puts the column list and OVERRIDING before the text of `rows`, which also gives their width if that is known.
    fn with_column_list(
        &self,
        written: &[ast::ObjectName],
        rows: impl FnOnce(&[DataType]) -> (String, Option<usize>),
    ) -> Option<String> {
        let (overriding, named) = markers::overriding(written);
        let mut all = self.destinations(named)?;
        all.extend(self.fields.iter().filter(|field| named.is_empty() && !field.dropped).map(Destination::of));
        let (rows, width) = rows(&Vec::from_iter(all.iter().map(|to| to.data_type)));
        all.truncate(named.len().max(width.unwrap_or(0)));
        let columns = if all.is_empty() { String::new() } else { format!(" ({})", list(&all)) };
        let overriding = match overriding {
            Some(Overriding::System) => " OVERRIDING SYSTEM VALUE",
            Some(Overriding::User) => " OVERRIDING USER VALUE",
            None => "",
        };
        Some(columns + overriding + &rows)
    }

    /// A single row has a line of its own, indented by `spaces`.
    fn values(&self, columns: &[ast::ObjectName], values: &ast::Values, spaces: usize) -> Option<String> {
        let printer = self.printer;
        self.with_column_list(columns, |types| {
            if values.rows.iter().flat_map(|row| &row.content).any(is_several) {
                return (printer.values(values), None);
            }
            let (start, separator) =
                if values.rows.len() == 1 { (printer.line(spaces), ", ") } else { (" ".into(), ",") };
            let rows = values.rows.iter().map(|row| {
                let items = row.content.iter().zip(types).map(|(tree, to)| value(printer, tree, *to));
                format!("({})", Vec::from_iter(items).join(separator))
            });
            let rows = printer.indented(LEVEL, || Vec::from_iter(rows)).join(", ");
            (format!("{start}VALUES {rows}"), values.rows.first().map(|row| row.content.len()))
        })
    }

    fn on_conflict(&self, clause: &ast::OnConflict) -> Option<String> {
        let printer = self.printer;
        let arbiter = match &clause.conflict_target {
            Some(ast::ConflictTarget::Columns { columns: items, predicate: _ }) => {
                let (mut keys, mut predicate) = (Vec::new(), String::new());
                for item in items {
                    match markers::list_item(item) {
                        ListItem::Column => keys.push(self.column(item)?.text),
                        ListItem::Expression => keys.push(format!("({})", reparsed(printer, item)?)),
                        ListItem::Predicate => {
                            predicate = format!("{}WHERE {}", printer.line(2), reparsed(printer, item)?)
                        }
                    }
                }
                format!("({}){predicate}", keys.join(", "))
            }
            Some(ast::ConflictTarget::OnConstraint(name)) => {
                format!(" ON CONSTRAINT {}", quote(&fold(name.0.last()?.as_ident()?)))
            }
            None => String::new(),
        };
        let ast::OnConflictAction::DoUpdate(update) = &clause.action else {
            return Some(format!(" ON CONFLICT{arbiter} DO NOTHING"));
        };
        let filter = condition(printer, 2, "WHERE", update.selection.as_ref());
        Some(format!(" ON CONFLICT{arbiter} DO UPDATE SET {}{filter}", self.assignments(&update.assignments)?))
    }

    fn merge(&self, merge: &ast::Merge) -> Option<String> {
        if merge.output.is_some() {
            return None;
        }
        let printer = self.printer;
        let source = printer.indented(LEVEL, || printer.factor(&merge.source));
        let mut text = format!(" MERGE INTO {}{}USING {source}", self.name("AS "), printer.line(3));
        text += &condition(printer, 3, "ON", Some(&*merge.on));
        for clause in &merge.clauses {
            let action = match &clause.action {
                ast::MergeAction::DoNothing { .. } => "DO NOTHING".to_owned(),
                ast::MergeAction::Delete { .. } => "DELETE".to_owned(),
                ast::MergeAction::Update(ast::MergeUpdateExpr { kind: ast::MergeUpdateKind::Set(set), .. }) => {
                    format!("UPDATE SET {}", self.assignments(set)?)
                }
                ast::MergeAction::Insert(ast::MergeInsertExpr {
                    columns,
                    kind: ast::MergeInsertKind::Values(values),
                    ..
                }) => {
                    format!("INSERT{}", self.values(columns, values, 5)?)
                }
                _ => return None,
            };
            let filter = condition(printer, 4, "AND", clause.predicate.as_ref());
            text += &format!("{}WHEN {}{filter}{}THEN {action}", printer.line(3), clause.clause_kind, printer.line(4));
        }
        Some(text)
    }
}

/// A value that is assigned to a type.
pub(super) fn value(printer: &Printer<'_>, tree: &ast::Expr, to: DataType) -> String {
    if is_default(tree) {
        return "DEFAULT".to_owned();
    }
    if !is_untyped(tree) {
        return printer.refitted_row(tree, to).unwrap_or_else(|| printer.expression(tree, None)).text;
    }
    // The trace has the literal as it was before the assignment, and so without the present labels and fields of its type.
    let bound = with_context(printer.names, |context| {
        trace_expression(printer.stored, tree, printer.source, (Row::None, Some(to.bare())), context)
    });
    printer.argument_as(tree, bound.as_ref().ok().map(|(_, bound)| bound), Some(to)).text
}

/// Whether an item of a row stands for several values or rows.
fn is_several(tree: &ast::Expr) -> bool {
    match tree {
        ast::Expr::QualifiedWildcard(..) => true,
        ast::Expr::CompoundFieldAccess { access_chain, .. } => {
            matches!(access_chain.last(), Some(AccessExpr::Dot(ast::Expr::Wildcard(_))))
        }
        _ => parse::is_deferred(tree),
    }
}

fn list(all: &[Destination]) -> String {
    Vec::from_iter(all.iter().map(|to| to.text.as_str())).join(", ")
}

/// The expression that a marker of the parser stands for.
fn reparsed(printer: &Printer<'_>, marker: &ast::Ident) -> Option<String> {
    let printed = parse::with_expression_at(printer.source, marker.span, |tree| {
        let trace = printer.trace.of_reparsed(marker.span, tree);
        Ok(printer.with_trace(&trace).expression(tree, None).text)
    });
    printed.ok()
}

fn condition(printer: &Printer<'_>, spaces: usize, keyword: &str, tree: Option<&ast::Expr>) -> String {
    let Some(tree) = tree else { return String::new() };
    let text = match markers::current_of(tree) {
        Some(cursor) => format!("CURRENT OF {}", quote(&fold(cursor))),
        None => printer.indented(LEVEL, || printer.expression(tree, None).text),
    };
    format!("{}{keyword} {text}", printer.line(spaces))
}

fn tables(printer: &Printer<'_>, keyword: &str, items: &[ast::TableWithJoins]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items = printer.indented(LEVEL, || Vec::from_iter(items.iter().map(|item| printer.joins(item))));
    format!("{}{keyword} {}", printer.line(3), items.join(&format!(",{}", printer.line(4))))
}
