//! Domains. Their values have the base type; the constraints become expressions around a value that is cast or assigned.

use super::{
    Binder,
    rows::{field_at, internal_call},
    scope::Scope,
    size::count_implied,
    stored::Row,
};
use crate::{
    base::{
        features::Feature,
        fiber,
        types::{DataType, DeclaredType, TypeKind, user_element_oid},
        value::Value,
    },
    catalog::{Domain, UserType},
    error::Result,
    sql::{
        self,
        expr::{Expr, evaluate::elements::CHECK_ELEMENTS},
        plan::expressions::BOOL,
    },
};
use sqlparser::{ast, tokenizer::Span};

impl<'a> Binder<'a> {
    /// CAST and `::`, also to a domain.
    pub(super) fn cast_to(&mut self, expr: Expr, to: DeclaredType, span: Span) -> Result<Expr> {
        let mut value = self.explicit(expr, to.data_type, span)?;
        // A literal has no collation yet. The deparser must find the literal itself.
        if to.data_type.collation().is_some()
            && value.data_type().collation().is_none()
            && self.lookup.trace.is_none()
            && self.context.statistics.require_feature(Feature::CorrectedResults).is_ok()
        {
            value = Expr::Cast { operand: Box::new(value), to: to.data_type, explicit: false };
        }
        self.enforce_domains(value, to)
    }

    /// The value, which fails unless it satisfies every domain in its declared type.
    pub(super) fn enforce_domains(&mut self, value: Expr, declared: DeclaredType) -> Result<Expr> {
        if !self.has_constraints(declared) {
            return Ok(value);
        }
        let local = Expr::Local { index: 0, data_type: declared.data_type };
        let body = fiber::recurse(|| self.checked(local, declared))?;
        Ok(Expr::Let { values: vec![value], body: Box::new(body) })
    }

    /// An untyped value that a function puts into an array of a domain takes that domain. As in PostgreSQL, a typed value makes the
    /// result an array of the base type instead.
    pub(super) fn check_added_element(
        &mut self,
        function: &str,
        arguments: &mut [(Expr, &ast::Expr)],
        scope: Scope<'_>,
    ) -> Result<()> {
        let is_untyped = |value: &Expr| value.data_type().kind == TypeKind::Unknown;
        let ((array, tree), (element, _)) = match (function, arguments) {
            ("array_append", [array, element]) | ("array_prepend", [element, array]) => (array, element),
            ("array_replace", [array, old, element]) if is_untyped(&old.0) => (array, element),
            _ => return Ok(()),
        };
        // The deparser must find the literal itself.
        if is_untyped(element)
            && self.lookup.trace.is_none()
            && let Some(oid) =
                super::written_domain::of_tree(self, tree, scope).filter(|oid| *oid != user_element_oid(*oid))
        {
            let to = DeclaredType { data_type: array.data_type().element(), domain: Some(user_element_oid(oid)) };
            let value = self.assign(element.clone(), "", to.data_type, Span::empty())?;
            *element = self.enforce_domains(value, to)?;
        }
        Ok(())
    }

    /// The default of a domain, or of the domain that it is based on.
    pub(super) fn domain_default(&mut self, domain: u32) -> Result<Option<Expr>> {
        let mut next = self.domain(Some(domain));
        while let Some((_, domain)) = next {
            if let Some(default) = &domain.default {
                return self.stored_expression(default, Row::None, Some(domain.base.data_type)).map(Some);
            }
            next = self.domain(domain.base.domain);
        }
        Ok(None)
    }

    /// `None` also for an array of a domain.
    fn domain(&self, oid: Option<u32>) -> Option<(&'a UserType, &'a Domain)> {
        let found = self.context.catalog.user_type(oid?).filter(|found| Some(found.oid) == oid)?;
        Some((found, found.domain()?))
    }

    fn has_constraints(&self, declared: DeclaredType) -> bool {
        let is_constrained =
            |oid: u32| self.domain(Some(oid)).is_some_and(|(_, it)| it.not_null || !it.checks.is_empty());
        declared.dependency().is_some() && self.context.catalog.types_within(declared).into_iter().any(is_constrained)
    }

    /// `value` is the first value of the enclosing [`Expr::Let`].
    fn checked(&mut self, value: Expr, declared: DeclaredType) -> Result<Expr> {
        let Some((user_type, domain)) = self.domain(declared.domain) else {
            return match declared.data_type.array {
                true => self.elements_checked(value, declared),
                false => self.fields_checked(value, declared.data_type),
            };
        };
        let (context, data_type) = (self.context, declared.data_type);
        let name = sql::resolve::types::format_type(
            context.catalog,
            context.database,
            context.search_path,
            user_type.declared(),
        );
        let check = |checked: Expr, passes: Expr, constraint: Value| {
            internal_call("domain_check", vec![checked, passes, text(Value::text(&name)), text(constraint)], data_type)
        };
        let mut checked = self.enforce_domains(value.clone(), domain.base)?;
        if domain.not_null {
            checked = check(checked, Expr::Not(Box::new(is_null(value)?)), Value::Null)?;
        }
        let mut constraints: Vec<_> = domain.checks.iter().collect();
        constraints.sort_by_key(|constraint| &constraint.name);
        for constraint in constraints {
            let mut passes = self.stored_expression(&constraint.expression, Row::Value(data_type), Some(BOOL))?;
            count_implied(self.context, sql::plan::expressions::size(&passes))?;
            refer_to_local(&mut passes, 0, data_type);
            checked = check(checked, passes, Value::text(&constraint.name))?;
        }
        Ok(checked)
    }

    fn elements_checked(&mut self, array: Expr, declared: DeclaredType) -> Result<Expr> {
        let element =
            DeclaredType { data_type: declared.data_type.element(), domain: declared.domain.map(user_element_oid) };
        let check = self.enforce_domains(internal_call("current_element", Vec::new(), element.data_type)?, element)?;
        internal_call(CHECK_ELEMENTS, vec![array, check], declared.data_type)
    }

    fn fields_checked(&mut self, row: Expr, data_type: DataType) -> Result<Expr> {
        let mut arguments = vec![row.clone()];
        let fields = self.context.catalog.row_fields(data_type).unwrap_or_default();
        for (position, field) in fields.iter().enumerate() {
            if !field.dropped && self.has_constraints(field.declared()) {
                count_implied(self.context, 4)?;
                arguments
                    .push(self.enforce_domains(field_at(row.clone(), position, field.data_type)?, field.declared())?);
            }
        }
        let otherwise = Some(Box::new(internal_call("first_argument", arguments, data_type)?));
        Ok(Expr::Case { branches: vec![(is_null(row.clone())?, row)], otherwise, data_type })
    }
}

fn text(value: Value) -> Expr {
    Expr::Literal { value, data_type: DataType::of(TypeKind::Text) }
}

fn is_null(value: Expr) -> Result<Expr> {
    internal_call("is_null_value", vec![value], BOOL)
}

/// Replaces VALUE, the only column of a constraint, by a value of the enclosing [`Expr::Let`].
fn refer_to_local(expr: &mut Expr, index: usize, data_type: DataType) {
    match expr {
        Expr::Column { .. } => *expr = Expr::Local { index, data_type },
        // A body sees only the values of its own `Let`.
        Expr::Let { values, body } => {
            values.iter_mut().for_each(|value| fiber::recurse(|| refer_to_local(value, index, data_type)));
            fiber::recurse(|| refer_to_local(body, values.len(), data_type));
            values.push(Expr::Local { index, data_type });
        }
        _ => expr.children_mut().into_iter().for_each(|part| fiber::recurse(|| refer_to_local(part, index, data_type))),
    }
}
