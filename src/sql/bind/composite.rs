//! Rows and arrays: their constructors, whole-row references, field selection and subscripts.

use super::{
    Binder,
    compare::unnested,
    position::Start,
    scope::{Scope, ScopeTable},
};
use crate::{
    base::{
        ids::TableId,
        limits::ROW_FIELDS_MAX,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr,
            function::{Function, type_name},
        },
        names,
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

const RECORD: DataType = DataType::of(TypeKind::Record);
const INTEGER: DataType = DataType::of(TypeKind::Int4);

/// An argument of a call or a field of a row constructor.
#[derive(Clone, Copy)]
pub(super) enum Argument<'t> {
    Value(&'t ast::Expr),
    /// `table.*`
    Columns(&'t ast::ObjectName),
}

impl<'t> Argument<'t> {
    pub fn of(tree: &'t ast::Expr) -> Argument<'t> {
        match tree {
            ast::Expr::QualifiedWildcard(table, _) => Argument::Columns(table),
            tree => Argument::Value(tree),
        }
    }
}

impl Binder<'_> {
    /// `ROW(…)` and `(a, b)`, in which `table.*` stands for the table's columns.
    pub(super) fn row(&mut self, parts: &[Argument<'_>], scope: Scope<'_>) -> Result<Expr> {
        let mut fields = Vec::with_capacity(parts.len());
        for part in parts {
            match *part {
                Argument::Value(tree) => fields.push(self.expression(tree, scope)?),
                Argument::Columns(table) => {
                    let columns = |_: &Self, table: &ScopeTable| Ok(columns_of(table));
                    fields.extend(self.of_table(&folded(table), table.span(), scope, columns)?);
                }
            }
            if fields.len() > ROW_FIELDS_MAX {
                let message = format!("ROW expressions can have at most {ROW_FIELDS_MAX} entries");
                return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
            }
        }
        Ok(Expr::Row(fields))
    }

    /// A bare name: a column, or else the whole row of a table.
    pub(super) fn column_or_row(&mut self, name: &ast::Ident, scope: Scope<'_>) -> Result<Expr> {
        match self.column(std::slice::from_ref(name), scope) {
            Err(missing) if missing.state() == SqlState::UNDEFINED_COLUMN => {
                let row = self.whole_row(&[names::fold(name)], name.span, scope);
                row.map_err(|error| if error.state() == SqlState::UNDEFINED_TABLE { missing } else { error })
            }
            found => found,
        }
    }

    /// `table.*` as one value.
    pub(super) fn qualified_row(&mut self, table: &ast::ObjectName, scope: Scope<'_>) -> Result<Expr> {
        self.whole_row(&folded(table), table.span(), scope)
    }

    fn whole_row(&mut self, names: &[String], span: Span, scope: Scope<'_>) -> Result<Expr> {
        let row = |binder: &Self, table: &ScopeTable| Ok(vec![binder.row_of_table(table, span)?]);
        self.of_table(names, span, scope, row)?.pop().ok_or_else(|| Error::internal("a table without a row"))
    }

    /// Expressions over a table of this query or of one around it.
    fn of_table(
        &mut self,
        names: &[String],
        span: Span,
        scope: Scope<'_>,
        build: impl Fn(&Self, &ScopeTable) -> Result<Vec<Expr>>,
    ) -> Result<Vec<Expr>> {
        let (schema, name) = match names {
            [name] => (None, name),
            [schema, name] => (Some(schema.as_str()), name),
            _ => return Err(self.unsupported("a whole-row reference that names a database", span)),
        };
        let mut depth = None;
        let mut found = self.find_table(schema, name, scope.namespace, span);
        for (level, namespace) in self.namespaces_around().enumerate().rev() {
            if found.as_ref().is_err_and(|error| error.state() == SqlState::UNDEFINED_TABLE) {
                (found, depth) = (self.find_table(schema, name, namespace, span), Some(level));
            }
        }
        let built = build(self, found?)?;
        let mut exprs = Vec::with_capacity(built.len());
        for expr in built {
            let expr = self.repeat(&expr)?;
            exprs.push(match depth {
                Some(depth) => self.capture(depth, expr, name.clone()),
                None => {
                    self.note_read(&expr, name, span);
                    expr
                }
            });
        }
        Ok(exprs)
    }

    /// Unlike a row constructor, it compares as one value, and it is NULL where an outer join found no row.
    fn row_of_table(&self, table: &ScopeTable, span: Span) -> Result<Expr> {
        let row = Expr::Row(columns_of(table));
        if !table.is_nullable {
            return Ok(Expr::Coalesce { operands: vec![row], data_type: RECORD });
        }
        let is_required = |(oid, number): (u32, u16)| {
            let stored = self.context.catalog.table(TableId(oid));
            let column = stored.and_then(|stored| stored.columns.get(usize::from(number).checked_sub(1)?));
            column.is_some_and(|column| column.not_null)
        };
        let required = table.columns.iter().find(|column| table.is_relation && column.origin.is_some_and(is_required));
        let Some(required) = required else {
            let what = "a whole-row reference to the nullable side of an outer join, other than to a table with a NOT NULL column,";
            return Err(self.unsupported(what, span).with_hint("Name the columns instead."));
        };
        let is_present = Expr::IsNull { operand: Box::new(required.expression.clone()), negated: true };
        Ok(Expr::Case { branches: vec![(is_present, row)], otherwise: None, data_type: RECORD })
    }

    /// ARRAY[…]. Only within one may the word be left out.
    pub(super) fn array(&mut self, array: &ast::Array, is_inner: bool, scope: Scope<'_>) -> Result<Expr> {
        let ast::Array { elem, named } = array;
        if !named && !is_inner {
            let error = self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \"[\"", array.span());
            return Err(error.with_hint("Write ARRAY[…]."));
        }
        let mut bound = Vec::with_capacity(elem.len());
        for element in crate::sql::parse::items(self.source, elem) {
            let element = element?;
            let expr = match &*element {
                ast::Expr::Array(inner) => self.descend(|binder| binder.array(inner, true, scope))?,
                other => self.expression(other, scope)?,
            };
            bound.push((expr, element.start()));
        }
        if bound.is_empty() {
            return Ok(Expr::Array { elements: Vec::new(), data_type: DataType::array_of(TypeKind::Unknown) });
        }
        let (elements, element) = self.unify(bound, "ARRAY")?;
        Ok(Expr::Array { elements, data_type: DataType { array: true, ..element } })
    }

    /// `table.column[i]`, `(row).field` and the like.
    pub(super) fn access(&mut self, root: &ast::Expr, chain: &[ast::AccessExpr], scope: Scope<'_>) -> Result<Expr> {
        let span = root.start();
        let field_of = |access: &ast::AccessExpr| match access {
            ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => Some(name.clone()),
            _ => None,
        };
        let fields: Vec<ast::Ident> = chain.iter().map_while(field_of).collect();
        let subscripts = &chain[fields.len()..];
        let bound = match (root, fields.as_slice()) {
            (_, []) => self.expression(root, scope)?,
            // The grammar takes the parts of a qualified name for fields.
            (ast::Expr::Identifier(name), _) => self.column(&[std::slice::from_ref(name), &fields].concat(), scope)?,
            (ast::Expr::CompoundIdentifier(names), _) => self.column(&[&names[..], &fields].concat(), scope)?,
            (_, [first, rest @ ..]) => {
                let bound = self.first_field(root, first, scope)?;
                rest.iter().try_fold(bound, |row, name| self.field(row, name))?
            }
        };
        if subscripts.is_empty() { Ok(bound) } else { self.subscripted(bound, subscripts, span, scope) }
    }

    /// `(table).column`, or a field of another row.
    fn first_field(&mut self, root: &ast::Expr, name: &ast::Ident, scope: Scope<'_>) -> Result<Expr> {
        let row = match unnested(root) {
            ast::Expr::Identifier(table) => match self.column(std::slice::from_ref(table), scope) {
                Err(error) if error.state() == SqlState::UNDEFINED_COLUMN => {
                    return self.column(&[table.clone(), name.clone()], scope);
                }
                column => column?,
            },
            other => self.expression(other, scope)?,
        };
        self.field(row, name)
    }

    /// The fields of a row constructor are named f1, f2 and so on.
    fn field(&mut self, row: Expr, name: &ast::Ident) -> Result<Expr> {
        let (span, name, data_type) = (name.span, names::fold(name), row.data_type());
        match row {
            Expr::Row(fields) => {
                let mut numbered = fields.into_iter().zip(1..);
                let Some((field, _)) = numbered.find(|(_, number): &(Expr, usize)| format!("f{number}") == name) else {
                    let message = format!("could not identify column \"{name}\" in record data type");
                    return Err(self.error(SqlState::UNDEFINED_COLUMN, message, span));
                };
                self.settle(field, span)
            }
            _ if data_type == RECORD => Err(self
                .unsupported("selecting a field of a computed row", span)
                .with_hint("Select the field where the row is built.")),
            _ => {
                let found = type_name(data_type);
                let message = format!("column notation .{name} applied to type {found}, which is not a composite type");
                Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span))
            }
        }
    }

    /// `a[i]` and `a[low:high]`, of any number of dimensions. Among slices, `i` means `1:i`.
    fn subscripted(&mut self, array: Expr, chain: &[ast::AccessExpr], span: Span, scope: Scope<'_>) -> Result<Expr> {
        let array_type = array.data_type();
        if array_type == DataType::of(TypeKind::Jsonb) {
            return Err(self.unsupported("a subscript of jsonb", span));
        }
        if !array_type.array {
            return Err(self.error(SqlState::DATATYPE_MISMATCH, "cannot subscript a value that is not an array", span));
        }
        let literal = |number| Expr::Literal { value: Value::Int4(number), data_type: INTEGER };
        let has_slice = !chain
            .iter()
            .all(|access| matches!(access, ast::AccessExpr::Subscript(ast::Subscript::Index { index: _ })));
        let mut arguments = vec![array];
        for access in chain {
            let limits = match access {
                ast::AccessExpr::Subscript(ast::Subscript::Index { index }) => {
                    if has_slice {
                        arguments.push(literal(1));
                    }
                    vec![(Some(index), 0)]
                }
                ast::AccessExpr::Subscript(ast::Subscript::Slice { lower_bound, upper_bound, stride }) => {
                    if stride.is_some() {
                        return Err(self.other_dialect("a slice with a step", span));
                    }
                    // What is left out is the array's own.
                    vec![(lower_bound.as_ref(), i32::MIN), (upper_bound.as_ref(), i32::MAX)]
                }
                ast::AccessExpr::Dot(_) => return Err(self.unsupported("field selection", span)),
            };
            for (limit, own) in limits {
                arguments.push(match limit {
                    Some(limit) => {
                        let bound = self.expression(limit, scope)?;
                        self.implicit(bound, INTEGER, limit.start())?
                    }
                    None => literal(own),
                });
            }
        }
        let (function, data_type) =
            if has_slice { (Function::Slice, array_type) } else { (Function::Subscript, array_type.element()) };
        Ok(Expr::Call { function, arguments, data_type })
    }
}

fn columns_of(table: &ScopeTable) -> Vec<Expr> {
    table.columns.iter().map(|column| column.expression.clone()).collect()
}

fn folded(name: &ast::ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect()
}
