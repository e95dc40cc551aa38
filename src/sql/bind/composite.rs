//! Rows and arrays: their constructors, whole-row references, field selection and subscripts.

use super::{
    Binder, column_needs,
    compare::unnested,
    position::Start,
    rows::{internal_call, typed_row},
    scope::{Scope, ScopeColumn, ScopeTable},
    share::repeat,
};
use crate::{
    base::{
        limits::ROW_FIELDS_MAX,
        sqlstate::SqlState,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr,
            cast::is_implicit,
            function::{self, Function, type_name},
            functions::arrays,
        },
        names,
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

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
                Argument::Value(tree) if is_expansion(tree) => {
                    let row = self.expression(tree, scope)?;
                    fields.extend(self.expand_row(row, tree.start())?.into_iter().map(|(_, field)| field));
                }
                Argument::Value(tree) => fields.push(self.expression(tree, scope)?),
                Argument::Columns(table) => {
                    let columns = |binder: &Self, table: &ScopeTable| {
                        binder.uses_all_columns(table);
                        Ok(columns_of(table))
                    };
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
        let row = |binder: &Self, table: &ScopeTable| Ok(vec![binder.row_of_table(table)]);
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
            let expr = repeat(self.context, &expr)?;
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
    fn row_of_table(&self, table: &ScopeTable) -> Expr {
        let followed = self.followed_row(table);
        if followed.is_none() {
            self.uses_all_columns(table);
        } else {
            let unnamed = table.hidden.iter().filter(|column| column.name.is_empty());
            table.columns.iter().chain(unnamed).for_each(|column| column_needs::need_to_read(self, column));
        }
        let row = followed.or_else(|| self.named_row(table)).unwrap_or_else(|| {
            let field = |column: &ScopeColumn| RowField {
                name: column.name.clone(),
                ..RowField::numbered(0, column.expression.data_type())
            };
            typed_row(columns_of(table), DataType::record(table.columns.iter().map(field).collect()))
        });
        if !table.is_nullable {
            return row;
        }
        let is_present = super::presence::of(self.context, table);
        let data_type = row.data_type();
        Expr::Case { branches: vec![(is_present, row)], otherwise: None, data_type }
    }

    fn uses_all_columns(&self, table: &ScopeTable) {
        table.columns.iter().for_each(|column| self.uses_column(column, None, Span::empty()));
    }

    /// In stored SQL, the row of a relation with the columns that it has now.
    fn followed_row(&self, table: &ScopeTable) -> Option<Expr> {
        let columns = || table.columns.iter().chain(&table.hidden);
        let (oid, _) = columns().find_map(|column| column.origin).filter(|_| table.is_relation)?;
        if !self.lookup.follows_whole_row(oid, true) {
            return None;
        }
        self.row_of_relation(oid, |number, _| columns().find(|column| column.origin == Some((oid, number))))
    }

    /// The row in the row type of its table or view, unless its columns have other names.
    fn named_row(&self, table: &ScopeTable) -> Option<Expr> {
        let origin = || table.columns.first()?.origin.map(|(oid, _)| oid);
        let oid = table.oid.or_else(origin).filter(|_| table.is_relation)?;
        let mut columns = table.columns.iter();
        let row = self.row_of_relation(oid, |_, name| columns.next().filter(|column| column.name == name))?;
        columns.next().is_none().then_some(row)
    }

    /// A value of a relation's row type. `column_of` finds the column for a field's number and name; dropped fields are NULL.
    fn row_of_relation<'t>(
        &self,
        oid: u32,
        mut column_of: impl FnMut(u16, &str) -> Option<&'t ScopeColumn>,
    ) -> Option<Expr> {
        let value = |(number, field): (u16, &RowField)| match field.dropped {
            true => Some(Expr::Literal { value: Value::Null, data_type: INTEGER }),
            false => column_of(number, &field.name).map(|column| column.expression.clone()),
        };
        let data_type = DataType::of(TypeKind::Composite(oid));
        let values = (1..).zip(self.context.catalog.row_fields(data_type)?.iter()).map(value).collect::<Option<_>>()?;
        Some(typed_row(values, data_type))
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

    /// The operand of a cast. The elements of an array constructor are cast one by one, so they need no common type.
    pub(super) fn cast_operand(&mut self, tree: &ast::Expr, to: DataType, scope: Scope<'_>) -> Result<Expr> {
        match tree {
            ast::Expr::Array(array) if array.named && to.array && !to.is_vector() && to.kind != TypeKind::Record => {
                let bound = self.descend(|binder| binder.array_as(array, to, scope))?;
                self.trace_expression(tree, &bound);
                Ok(bound)
            }
            _ => self.expression(tree, scope),
        }
    }

    fn array_as(&mut self, array: &ast::Array, to: DataType, scope: Scope<'_>) -> Result<Expr> {
        let mut bound = Vec::with_capacity(array.elem.len());
        for element in crate::sql::parse::items(self.source, &array.elem) {
            let element = element?;
            let expr = match &*element {
                ast::Expr::Array(inner) => self.descend(|binder| binder.array_as(inner, to, scope))?,
                other => self.expression(other, scope)?,
            };
            bound.push((expr, element.start()));
        }
        let wanted = if bound.iter().any(|(expr, _)| expr.data_type().array) { to } else { to.element() };
        let elements = bound.into_iter().map(|(expr, span)| self.explicit(expr, wanted, span));
        Ok(Expr::Array { elements: elements.collect::<Result<_>>()?, data_type: to })
    }

    /// `table.column[i]`, `(row).field` and the like.
    pub(super) fn access(&mut self, root: &ast::Expr, chain: &[ast::AccessExpr], scope: Scope<'_>) -> Result<Expr> {
        let span = root.start();
        let field_of = |access: &ast::AccessExpr| match access {
            ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => Some(name.clone()),
            _ => None,
        };
        let fields: Vec<ast::Ident> = chain.iter().map_while(field_of).collect();
        let mut rest = &chain[fields.len()..];
        let mut bound = match (root, fields.as_slice()) {
            (_, []) => self.expression(root, scope)?,
            // The grammar takes the parts of a qualified name for fields.
            (ast::Expr::Identifier(name), _) => self.column(&[std::slice::from_ref(name), &fields].concat(), scope)?,
            (ast::Expr::CompoundIdentifier(names), _) => self.column(&[&names[..], &fields].concat(), scope)?,
            (_, [first, others @ ..]) => {
                let bound = self.first_field(root, first, scope)?;
                others.iter().try_fold(bound, |row, name| self.field(row, name))?
            }
        };
        while let Some(next) = rest.first() {
            let count = rest.iter().take_while(|access| matches!(access, ast::AccessExpr::Subscript(_))).count();
            bound = match next {
                ast::AccessExpr::Subscript(_) => self.subscripted(bound, &rest[..count], span, scope)?,
                ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => self.field(bound, name)?,
                // Where no list takes the fields, `(row).*` is the row.
                ast::AccessExpr::Dot(ast::Expr::Wildcard(_)) if rest.len() == 1 => bound,
                ast::AccessExpr::Dot(other) => {
                    return Err(self.error(SqlState::SYNTAX_ERROR, "improper use of \".\"", other.start()));
                }
            };
            rest = &rest[count.max(1)..];
        }
        Ok(bound)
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

    /// `document[key]…`, where a number is also an index into an array.
    fn jsonb_subscripted(
        &mut self,
        document: Expr,
        chain: &[ast::AccessExpr],
        span: Span,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let (jsonb, text) = (DataType::of(TypeKind::Jsonb), DataType::of(TypeKind::Text));
        let mut arguments = vec![document];
        for access in chain {
            let ast::AccessExpr::Subscript(ast::Subscript::Index { index }) = access else {
                return Err(self.error(SqlState::DATATYPE_MISMATCH, "jsonb subscript does not support slices", span));
            };
            let key = self.expression(index, scope)?;
            let from = key.data_type();
            if !is_implicit(from, text) && !is_implicit(from, INTEGER) {
                let message = format!("subscript type {} is not supported", type_name(from));
                let error = self.error(SqlState::DATATYPE_MISMATCH, message, index.start());
                return Err(error.with_hint("jsonb subscript must be coercible to either integer or text."));
            }
            arguments.push(self.explicit(key, text, index.start())?);
        }
        let function = function::resolve("jsonb_extract_path", &[jsonb, text])?.function;
        Ok(Expr::Call { function, arguments, data_type: jsonb })
    }

    /// `a[i]` and `a[low:high]`, of any number of dimensions. Among slices, `i` means `1:i`.
    pub(super) fn subscripted(
        &mut self,
        array: Expr,
        chain: &[ast::AccessExpr],
        span: Span,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let array_type = array.data_type();
        if array_type.kind == TypeKind::Jsonb && !array_type.array {
            return self.jsonb_subscripted(array, chain, span, scope);
        }
        if let (TypeKind::Name, false, [ast::AccessExpr::Subscript(ast::Subscript::Index { index })]) =
            (array_type.kind, array_type.array, chain)
        {
            let bound = self.expression(index, scope)?;
            let arguments = vec![array, self.implicit(bound, INTEGER, index.start())?];
            return internal_call("name_byte", arguments, DataType::of(TypeKind::Char));
        }
        if !array_type.array {
            let message =
                format!("cannot subscript type {} because it does not support subscripting", type_name(array_type));
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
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
        let (function, data_type) = if has_slice {
            (Function::of(&arrays::SLICE), array_type)
        } else {
            (Function::of(&arrays::SUBSCRIPT), array_type.element())
        };
        Ok(Expr::Call { function, arguments, data_type })
    }
}

/// Whether it is `(row).*`.
fn is_expansion(tree: &ast::Expr) -> bool {
    matches!(tree, ast::Expr::CompoundFieldAccess { root: _, access_chain }
        if matches!(access_chain.last(), Some(ast::AccessExpr::Dot(ast::Expr::Wildcard(_)))))
}

fn columns_of(table: &ScopeTable) -> Vec<Expr> {
    table.columns.iter().map(|column| column.expression.clone()).collect()
}

fn folded(name: &ast::ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect()
}
