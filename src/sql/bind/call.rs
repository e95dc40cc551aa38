//! Calls of functions: their names and arguments, and which overload they mean.

use super::{
    Binder, arguments,
    collation::{pass_rules, require_ordering, with_derived_collation},
    composite::Argument,
    position::Start,
    scope::{Clause, Scope, nearest},
    setting_changes::noted,
    share::Shared,
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, DeclaredType, RowField, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Comparison, Expr, aggregate,
            function::{self, Function, Volatility},
            functions::{math, quote, session},
            kinds, operator,
            registry::{self, Kind},
            resolve::{Failure, Slot, is_unknown},
        },
        names,
        plan::{SortKey, SubplanKind, expressions::data_type},
    },
};
use sqlparser::{
    ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned, helpers::attached_token::AttachedToken},
    tokenizer::Span,
};
use std::borrow::Cow;

pub(super) use super::aggregate_call::placed;

/// Columns from this position on stand for aggregate calls until the grouping of their SELECT is laid out.
pub(super) const AGGREGATE_BASE: usize = 1 << 32;

/// What stands between and behind the brackets of a call.
#[derive(Default)]
pub(super) struct CallParts<'t> {
    pub arguments: Vec<Argument<'t>>,
    /// For each argument, the name of its parameter if it was given.
    pub names: Vec<Option<String>>,
    /// The last argument is written `VARIADIC array`.
    pub variadic: bool,
    /// `(*)`
    pub star: bool,
    pub distinct: bool,
    pub order_by: Vec<&'t ast::OrderByExpr>,
    pub filter: Option<&'t ast::Expr>,
    /// It stands for `JSON_OBJECTAGG` with `ABSENT ON NULL` and without `RETURNING`.
    pub lacks_returning: bool,
}

impl<'t> CallParts<'t> {
    /// The arguments as expressions, in which `table.*` is the table's whole row.
    pub fn trees(&self) -> Vec<Cow<'t, ast::Expr>> {
        let tree = |argument: &Argument<'t>| match *argument {
            Argument::Value(tree) => Cow::Borrowed(tree),
            Argument::Columns(table) => Cow::Owned(ast::Expr::QualifiedWildcard(table.clone(), AttachedToken::empty())),
        };
        self.arguments.iter().map(tree).collect()
    }
}

impl Binder<'_> {
    pub(super) fn function(&mut self, call: &ast::Function, scope: Scope<'_>) -> Result<Expr> {
        let ast::Function { name, uses_odbc_syntax, parameters, args, within_group, filter, null_treatment, over: _ } =
            call;
        let span = name.span();
        if let Some((name, items)) = crate::sql::parse::sql_json::items(call) {
            return super::sql_json::sql_json(self, name, &items, scope, span);
        }
        let (schema, name) = self.qualified_function(name, span)?;
        if *uses_odbc_syntax || !matches!(parameters, FunctionArguments::None) {
            return Err(self.other_dialect("this form of a call", span));
        }
        if null_treatment.is_some() {
            return Err(self.other_dialect("IGNORE NULLS or RESPECT NULLS", span));
        }
        if let Some(bound) = self.query_call(call, scope)? {
            return Ok(bound);
        }
        if let (FunctionArguments::Subquery(query), "array", None) = (args, name.as_str(), filter) {
            return self.array_subplan(query, scope);
        }
        let parts = self.call_parts(call)?;
        if !within_group.is_empty() {
            return self.ordered_set_call(&name, &parts, within_group, scope, span);
        }
        if aggregate::exists(&name) && is_built_in(schema.as_deref(), &name) {
            return self.within_aggregate(&name, scope, span, |binder| binder.aggregate_of(&name, &parts, scope, span));
        }
        let bound = self.scalar_call((schema.as_deref(), &name), parts, scope, span)?;
        let bound = self.select.take_set_call(bound, scope).map_err(|error| self.at(error, span))?;
        // FROM checks the rows of its set-returning functions.
        let is_source = scope.clause == Clause::FromFunction && super::set_calls::has_set_call(&bound);
        if is_source || !super::json_domains::populates_row(&bound) {
            return Ok(bound);
        }
        let declared = DeclaredType::from(bound.data_type());
        self.enforce_domains(bound, declared)
    }

    pub(super) fn call_parts<'t>(&self, call: &'t ast::Function) -> Result<CallParts<'t>> {
        let (span, filter) = (call.name.span(), call.filter.as_deref());
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = match &call.args {
            FunctionArguments::None => return Ok(CallParts { filter, ..CallParts::default() }),
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(_) => {
                return Err(self.other_dialect("a subquery as an argument without brackets of its own", span));
            }
        };
        let distinct = matches!(duplicate_treatment, Some(ast::DuplicateTreatment::Distinct));
        let mut parts = CallParts { distinct, filter, ..CallParts::default() };
        for clause in clauses {
            match clause {
                ast::FunctionArgumentClause::OrderBy(keys) => parts.order_by.extend(keys),
                ast::FunctionArgumentClause::JsonNullClause(ast::JsonNullClause::AbsentOnNull)
                    if matches!(
                        &*call.name.to_string(),
                        "json_object_agg_strict" | "json_object_agg_unique_strict"
                    ) =>
                {
                    parts.lacks_returning = true;
                }
                _ => return Err(self.other_dialect("this clause of a call", span)),
            }
        }
        let is_alone = args.len() == 1 && duplicate_treatment.is_none() && clauses.is_empty();
        for argument in args {
            let (name, argument) = self.named_argument(argument, &parts, span)?;
            match argument {
                FunctionArgExpr::Expr(tree) => {
                    let array = arguments::variadic_operand(tree);
                    parts.variadic = array.is_some();
                    parts.arguments.push(Argument::of(array.unwrap_or(tree)));
                }
                FunctionArgExpr::QualifiedWildcard(table) => parts.arguments.push(Argument::Columns(table)),
                FunctionArgExpr::Wildcard if is_alone => return Ok(CallParts { star: true, ..parts }),
                FunctionArgExpr::Wildcard | FunctionArgExpr::WildcardWithOptions(_) => {
                    return Err(self.stray_star(span));
                }
            }
            parts.names.push(name);
        }
        Ok(parts)
    }

    /// An argument and its name, if it may follow those before it.
    fn named_argument<'t>(
        &self,
        argument: &'t FunctionArg,
        before: &CallParts<'_>,
        span: Span,
    ) -> Result<(Option<String>, &'t FunctionArgExpr)> {
        use ast::FunctionArgOperator::{Assignment, RightArrow};
        let (name, argument) = match argument {
            FunctionArg::Unnamed(argument) => (None, argument),
            FunctionArg::Named { name, arg, operator: RightArrow | Assignment }
            | FunctionArg::ExprNamed { name: ast::Expr::Identifier(name), arg, operator: RightArrow | Assignment } => {
                (Some(names::fold(name)), arg)
            }
            _ => return Err(self.other_dialect("this form of an argument", span)),
        };
        let message = match &name {
            _ if before.variadic => "VARIADIC must be the last argument".to_owned(),
            None if before.names.last().is_some_and(Option::is_some) => {
                "positional argument cannot follow named argument".to_owned()
            }
            Some(text) if before.names.contains(&name) => format!("argument name \"{text}\" used more than once"),
            _ => return Ok((name, argument)),
        };
        Err(self.error(SqlState::SYNTAX_ERROR, message, span))
    }

    pub(super) fn stray_star(&self, span: Span) -> Error {
        self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \"*\"", span)
    }

    fn scalar_call(
        &mut self,
        (schema, name): (Option<&str>, &str),
        parts: CallParts<'_>,
        scope: Scope<'_>,
        span: Span,
    ) -> Result<Expr> {
        let trees = parts.trees();
        let CallParts { arguments, mut names, variadic, star, distinct, order_by, filter, lacks_returning: _ } = parts;
        let clauses = [("DISTINCT", distinct), ("ORDER BY", !order_by.is_empty()), ("FILTER", filter.is_some())];
        if let Some((clause, _)) = clauses.into_iter().find(|(_, is_written)| *is_written) {
            let message = format!("{clause} specified, but {name} is not an aggregate function");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        if star {
            return Err(self.stray_star(span));
        }
        if name == "row" {
            return self.row(&arguments, scope);
        }
        let trees: Vec<&ast::Expr> = trees.iter().map(AsRef::as_ref).collect();
        match (name, trees.as_slice()) {
            ("coalesce", _) => self.coalesce(&trees, scope, span),
            ("nullif", _) => self.null_if(&trees, scope, span),
            ("merge_action", []) if self.lookup_routines(schema, name).is_empty() => {
                self.merge_action_call(scope, span)
            }
            ("pg_cancel_backend" | "pg_terminate_backend", [id]) => {
                self.context.need_built_in(name, &[kinds::INT4]);
                let kind = if name == "pg_cancel_backend" { SubplanKind::Cancel } else { SubplanKind::Terminate };
                self.stopped_session(id, kind, scope)
            }
            _ => {
                let bound = trees.iter().map(|tree| Ok((self.expression(tree, scope)?, *tree)));
                let mut bound = bound.collect::<Result<Vec<_>>>()?;
                // JDBC passes a parameter of type void for each OUT parameter of a function.
                bound.retain(
                    |(it, _)| !matches!(it, Expr::Parameter { data_type, .. } if data_type.kind == TypeKind::Void),
                );
                names.truncate(bound.len());
                let may_be_of_citext = schema != Some("pg_catalog") && !variadic && names.iter().all(Option::is_none);
                match self.user_call(schema, name, &bound, &names, variadic, span)? {
                    Some(call) => noted(self, call, scope).map(|call| self.computed_once(call, scope)),
                    None if may_be_of_citext && let Some(call) = super::citext::call(self, name, &bound)? => Ok(call),
                    None if is_built_in(schema, name) => {
                        self.check_added_element(name, &mut bound, scope)?;
                        let call = self.built_in_call(name, bound, (&names, variadic), span)?;
                        noted(self, call, scope)
                    }
                    None => {
                        let types: Vec<DataType> = bound.iter().map(|(argument, _)| data_type(argument)).collect();
                        let name = format!("{}.{name}", schema.unwrap_or_default());
                        Err(self.at(function::unresolved(&name, &types, Failure::None), span))
                    }
                }
            }
        }
    }

    fn built_in_call(
        &mut self,
        name: &str,
        mut bound: Vec<(Expr, &ast::Expr)>,
        (names, is_variadic): (&[Option<String>], bool),
        span: Span,
    ) -> Result<Expr> {
        if names.iter().any(Option::is_some) {
            bound = arguments::in_order(name, bound, names).ok_or_else(|| {
                let message = format!("function {name} with these named arguments does not exist");
                self.error(SqlState::UNDEFINED_FUNCTION, message, span)
            })?;
        }
        if is_variadic { self.variadic_call(name, bound, span) } else { self.call_bound(name, bound, span) }
    }

    /// The schema of a function, if one is given, and its name.
    fn qualified_function(&self, name: &ast::ObjectName, span: Span) -> Result<(Option<String>, String)> {
        let mut parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
        let is_own =
            |database: &str| self.context.catalog.database(database).is_some_and(|it| it.id == self.context.database);
        match (parts.pop(), parts.pop(), parts.as_slice()) {
            (Some(name), schema, []) => Ok((schema, name)),
            (Some(name), schema, [database]) if is_own(database) => Ok((schema, name)),
            _ => Err(self.unsupported(&format!("a reference to another database, as in {name},"), span)),
        }
    }

    /// The name of a built-in function without its schema.
    pub(super) fn function_name(&self, tree: &ast::ObjectName, span: Span) -> Result<String> {
        match self.qualified_function(tree, span)? {
            (schema, name) if is_built_in(schema.as_deref(), &name) => Ok(name),
            _ => Err(self.error(SqlState::UNDEFINED_FUNCTION, format!("function {tree} does not exist"), span)),
        }
    }

    /// A call of a function of the table, with arguments as trees.
    pub(super) fn call(&mut self, name: &str, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        let mut arguments = Vec::with_capacity(trees.len());
        for tree in trees {
            arguments.push((self.expression(tree, scope)?, *tree));
        }
        self.call_bound(name, arguments, span)
    }

    /// A call of a function of the table, with bound arguments.
    pub(super) fn call_bound(
        &mut self,
        name: &str,
        mut arguments: Vec<(Expr, &ast::Expr)>,
        span: Span,
    ) -> Result<Expr> {
        let types: Vec<DataType> = arguments.iter().map(|(argument, _)| data_type(argument)).collect();
        if arguments.len() == 1
            && (!function::exists(name) || name == "text" && function::resolve(name, &types).is_err())
            && let Some(to) = self.type_named(name)
            && let Some((argument, tree)) = arguments.pop()
        {
            // `int4(x)` is a cast written as a call.
            return self.cast_to(argument, to, tree.start());
        }
        if matches!(name, "all" | "any" | "some") {
            return Err(self.unsupported("ANY or ALL with this operator", span));
        }
        if registry::candidates(name, Kind::OrderedSet).next().is_some() {
            let message = format!("function {name} requires WITHIN GROUP or OVER");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let mut resolved = match function::resolve(name, &types) {
            Ok(resolved) => resolved,
            Err(error) => {
                return self.unlisted_call(name, arguments, self.at(with_suggestion(error, name), span), span);
            }
        };
        if resolved.function.is(&math::GREATEST) || resolved.function.is(&math::LEAST) {
            require_ordering(self.source, resolved.result, span)?;
        }
        self.require_extension(resolved.function, span)?;
        self.context.require_known(resolved.function.implementation())?;
        self.row_identity.note_call(name, &types);
        self.context.need_built_in(name, resolved.declared);
        self.reads_sizes |= resolved.function.reads_sizes();
        match (resolved.function, arguments.as_slice()) {
            (function, [(Expr::Literal { data_type, .. }, _)])
                if function.is(&session::TYPE_OF) && is_unknown(*data_type) =>
            {
                return Ok(Expr::Literal { value: Value::Oid(data_type.oid()), data_type: resolved.result });
            }
            (_, [(only, _)]) if name == "unnest" && is_unknown(data_type(only)) => {
                return Err(self.at(function::unresolved(name, &types, Failure::Ambiguous), span));
            }
            _ if name == "session_user" => return self.session_user(resolved.result),
            // They quote what a cast to text gives, which for a boolean is not its output form.
            (function, _) if function.is(&quote::QUOTE_LITERAL) || function.is(&quote::QUOTE_NULLABLE) => {
                resolved.arguments.fill(DataType::of(TypeKind::Text))
            }
            (function, [(first, _), ..])
                if function.implementation().needs_array_type
                    && is_unknown(data_type(first))
                    && !self.is_stored_default() =>
            {
                let message = "could not determine polymorphic type because input has type unknown";
                return Err(
                    Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Cast the first argument to its type.")
                );
            }
            _ => {}
        }
        self.volatile_calls += usize::from(resolved.volatility == Volatility::Volatile);
        self.setting_changes.are_possible |= resolved.function.changes_settings();
        let mut converted = Vec::with_capacity(arguments.len());
        for ((argument, tree), &to) in arguments.into_iter().zip(&resolved.arguments) {
            converted.push(self.argument(argument, to, tree)?);
        }
        self.collated_call(name, resolved.function, converted, resolved.result)
    }

    /// A call that follows the collation of its arguments, and gives it to its result.
    fn collated_call(
        &self,
        name: &str,
        function: Function,
        mut arguments: Vec<Expr>,
        result: DataType,
    ) -> Result<Expr> {
        let data_type = result_type(function, result, &arguments);
        pass_rules(self.context, name, &mut arguments);
        with_derived_collation(super::row_comparison::call(name, function, arguments, data_type, self.context.catalog))
    }

    fn type_named(&self, name: &str) -> Option<DeclaredType> {
        let built_in = DataType::from_name(name).map(|found| found.with_modifier(-1).into());
        let tree = || ast::DataType::Custom(vec![ast::Ident::with_quote('"', name)].into(), Vec::new());
        built_in.or_else(|| self.declared_type(&tree()).ok().filter(|found| !found.data_type.kind.is_row()))
    }

    /// Fails with 42883 for a function of an extension that the database lacks.
    fn require_extension(&mut self, function: Function, span: Span) -> Result<()> {
        let Some((name, extension)) = function.entry().and_then(|it| Some((it.signature.name, it.extension?))) else {
            return Ok(());
        };
        let Some(installed) = self.context.catalog.extension_named(self.context.database, extension) else {
            let error = self.error(SqlState::UNDEFINED_FUNCTION, format!("function {name} does not exist"), span);
            return Err(error.with_hint(format!("Run CREATE EXTENSION \"{extension}\" first.")));
        };
        self.uses_object(installed.oid);
        Ok(())
    }

    /// The plan is made anew when the session's user changes. Its role may change within the statement, so `current_user` stands
    /// in only where there are no settings.
    fn session_user(&self, data_type: DataType) -> Result<Expr> {
        let name = self.context.actor.session_name;
        if name != self.context.actor.name {
            return Ok(Expr::Literal { value: Value::text(name), data_type });
        }
        let [text, truth] = [TypeKind::Text, TypeKind::Bool].map(DataType::of);
        let function = function::resolve("current_setting", &[text, truth])?.function;
        let arguments = vec![
            Expr::Literal { value: Value::text("session_authorization"), data_type: text },
            Expr::Literal { value: Value::Bool(true), data_type: truth },
        ];
        let user = Expr::Call { function: Function::of(&session::CURRENT_USER), arguments: Vec::new(), data_type };
        Ok(Expr::Coalesce { operands: vec![Expr::Call { function, arguments, data_type }, user], data_type })
    }

    fn coalesce(&mut self, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        if trees.is_empty() {
            return Err(self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \")\"", span));
        }
        let mut operands = Vec::with_capacity(trees.len());
        for tree in trees {
            operands.push((self.expression(tree, scope)?, tree.start()));
        }
        let (operands, data_type) = self.unify(operands, "COALESCE")?;
        Ok(Expr::Coalesce { operands, data_type })
    }

    /// NULLIF(a, b) has the type of a: a unless they are equal.
    fn null_if(&mut self, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        let [left, right] = trees else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "NULLIF takes two arguments", span));
        };
        let bound = self.expression(left, scope)?;
        let other = self.expression(right, scope)?;
        // A literal is what it is compared as.
        let bound = match (is_unknown(data_type(&bound)), data_type(&other)) {
            (true, known) if !is_unknown(known) => {
                self.implicit(bound, DataType { modifier: -1, ..known }, left.start())?
            }
            _ => self.settle(bound, left.start())?,
        };
        let data_type = self.compared_as(data_type(&bound), data_type(&other), span)?;
        let mut shared = Shared::default();
        let bound = shared.operand(self.implicit(bound, data_type, left.start())?);
        let equal =
            self.compare_values(Comparison::Equal, (bound.clone(), left.start()), (other, right.start()), span)?;
        let null = Expr::Literal { value: Value::Null, data_type };
        Ok(shared.around(Expr::Case { branches: vec![(equal, null)], otherwise: Some(Box::new(bound)), data_type }))
    }

    /// The type of the left side of `left = right`, as PostgreSQL has it: it has operators over two types of some families only.
    fn compared_as(&self, left: DataType, right: DataType, span: Span) -> Result<DataType> {
        use TypeKind as K;
        let family = |data_type: DataType| match data_type.kind {
            _ if data_type.array => None,
            K::Int2 | K::Int4 | K::Int8 => Some(K::Int8),
            K::Float4 | K::Float8 => Some(K::Float8),
            K::Date | K::Timestamp | K::Timestamptz => Some(K::Timestamp),
            _ => None,
        };
        if left.kind == K::Varchar && !left.array {
            return Ok(DataType::of(K::Text));
        }
        if is_unknown(right) || family(left).is_some() && family(left) == family(right) {
            return Ok(DataType { modifier: -1, ..left });
        }
        operator::comparison("=", left, right).map_err(|error| self.at(error, span))
    }

    /// An ORDER BY key of an aggregate call or a window, before [`collate_keys`](super::collation::collate_keys).
    pub(super) fn sort_key_of(&mut self, key: &ast::OrderByExpr, scope: Scope<'_>) -> Result<SortKey> {
        // `sort_options` takes care of the others.
        let ast::OrderByExpr { expr, options: _, with_fill: _ } = key;
        let bound = self.expression(expr, scope)?;
        let expression = self.settle(bound, expr.start())?;
        require_ordering(self.source, data_type(&expression), expr.start())?;
        let (descending, nulls_first) = self.sort_options(key)?;
        Ok(SortKey { expression, descending, nulls_first })
    }

    /// Direction and place of NULLs: they are greater than everything unless said otherwise.
    pub(super) fn sort_options(&self, key: &ast::OrderByExpr) -> Result<(bool, bool)> {
        let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = key;
        if with_fill.is_some() {
            return Err(self.other_dialect("WITH FILL", expr.start()));
        }
        let descending = match sort {
            None | Some(ast::OrderBySort::Asc) => false,
            Some(ast::OrderBySort::Desc) => true,
            Some(ast::OrderBySort::Using(operator)) => match operator.to_string().trim_start_matches("pg_catalog.") {
                "<" | "~<~" => false,
                ">" | "~>~" => true,
                other => {
                    let message = format!("operator {other} is not a valid ordering operator");
                    return Err(self
                        .error(SqlState::WRONG_OBJECT_TYPE, message, expr.start())
                        .with_hint("Use < or >."));
                }
            },
        };
        Ok((descending, nulls_first.unwrap_or(descending)))
    }
}

fn with_suggestion(error: Error, name: &str) -> Error {
    match nearest(name, function::names().map(|name| (None, name))) {
        // There are many functions: with more than one mistake in three letters another one was meant.
        Some((_, near)) if !function::exists(name) && 3 * strsim::osa_distance(name, near) <= name.len() => {
            error.with_hint(format!("Perhaps you meant the function \"{near}\"."))
        }
        _ => error,
    }
}

/// Whether a name may mean a built-in function. Dumps name the functions of an extension with the schema that it was created in.
fn is_built_in(schema: Option<&str>, name: &str) -> bool {
    match schema {
        None | Some("pg_catalog") => true,
        Some("information_schema") => name.starts_with("_pg_"),
        Some(_) => {
            matches!(name, "gen_random_uuid" | "pg_stat_statements_reset")
                || registry::named(name).any(|found| found.0.extension.is_some())
        }
    }
}

/// A function with several OUT parameters returns a row with their names and types.
fn result_type(function: Function, declared: DataType, arguments: &[Expr]) -> DataType {
    let columns = function.entry().map_or(&[][..], |entry| entry.columns);
    let field = |(name, slot): &(&str, Slot)| match slot {
        Slot::Exact(data_type) => RowField::new(*name, *data_type),
        _ => RowField::new(*name, arguments.first().map_or(declared, |first| first.data_type().element())),
    };
    if columns.len() > 1 { DataType::record(columns.iter().map(field).collect()) } else { declared }
}
