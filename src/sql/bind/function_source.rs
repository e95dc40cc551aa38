//! Functions in FROM: alone, in ROWS FROM, with ordinality and with column definition lists.

use super::{
    Binder,
    clauses::alias_clauses,
    collation::with_derived_collation,
    from::Source,
    json_domains::{domain_condition, populates_row},
    rows::field_origin,
    scope::{Clause, Namespace, Scope, ScopeColumn, plain},
    set_calls::{has_set_call, set_call},
    size::check_output_width,
    table_function, written_domain,
};
use crate::{
    base::{
        sqlstate::SqlState,
        text,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Expr,
            functions::series::{SERIES, UNNEST},
        },
        names,
        parse::markers::{self, RowsFromItem},
        plan::{
            Generator, SubplanRuns,
            coordinated::{Operation, SetCall, SetFunction, SetFunctions},
            expressions::{any, column, needs_coordinator},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, FunctionArg, Spanned},
    tokenizer::Span,
};

/// An item of FROM that calls functions.
pub(super) struct Functions<'t> {
    pub calls: Vec<Called<'t>>,
    pub has_ordinality: bool,
    pub alias: Option<&'t ast::TableAlias>,
}

/// One call, with the names and types that are defined for its columns.
pub(super) struct Called<'t> {
    tree: ast::Function,
    definitions: Vec<(&'t ast::Ident, &'t ast::DataType)>,
}

/// A call that is bound.
struct BoundCall {
    call: SetCall,
    name: String,
    /// The name of its only OUT parameter or defined column, if it does not return rows.
    column: Option<String>,
    /// The fields of its results that it fills without checking their domains.
    unchecked: Vec<RowField>,
    /// The domain of its results, if the statement asks for domains.
    domain: Option<u32>,
    span: Span,
}

/// The calls that `name(arguments)` in FROM stands for: several for ROWS FROM, and for unnest of several arrays.
pub(super) fn calls<'t>(name: &ast::ObjectName, arguments: &'t [FunctionArg]) -> Option<Vec<Called<'t>>> {
    if !markers::is_rows_from(name) {
        return Some(each_array(name, arguments));
    }
    let mut calls: Vec<Called<'t>> = Vec::new();
    for argument in arguments {
        match markers::rows_from_item(argument)? {
            RowsFromItem::Columns(definitions) => calls.last_mut()?.definitions = definitions,
            RowsFromItem::Call(call) => match &call.args {
                ast::FunctionArguments::List(list) if is_named(&call.name, UNNEST) => {
                    calls.extend(each_array(&call.name, &list.args));
                }
                _ => calls.push(Called { tree: call.clone(), definitions: Vec::new() }),
            },
        }
    }
    Some(calls)
}

/// `unnest(a, b)` is `ROWS FROM (unnest(a), unnest(b))`.
pub(super) fn each_array<'t>(name: &ast::ObjectName, arguments: &[FunctionArg]) -> Vec<Called<'t>> {
    let called = |arguments: &[FunctionArg]| {
        let list =
            ast::FunctionArgumentList { duplicate_treatment: None, args: arguments.to_vec(), clauses: Vec::new() };
        let tree = ast::Function {
            name: name.clone(),
            uses_odbc_syntax: false,
            parameters: ast::FunctionArguments::None,
            args: ast::FunctionArguments::List(list),
            within_group: Vec::new(),
            filter: None,
            null_treatment: None,
            over: None,
        };
        Called { tree, definitions: Vec::new() }
    };
    match is_named(name, UNNEST) && arguments.len() > 1 {
        true => arguments.chunks(1).map(called).collect(),
        false => vec![called(arguments)],
    }
}

fn is_named(name: &ast::ObjectName, wanted: &str) -> bool {
    matches!(name.0.as_slice(), [ast::ObjectNamePart::Identifier(only)] if only.value == wanted)
}

impl Binder<'_> {
    /// The rows of the functions, and where the first is named. Their arguments may read the FROM items from level `base` on.
    pub(super) fn function_source(&mut self, mut functions: Functions<'_>, base: usize) -> Result<(Source, Span)> {
        let (alias, renamed) = self.function_alias(&mut functions)?;
        let bound = self.laterally(base, |binder| {
            functions.calls.iter().map(|call| binder.bound_call(call)).collect::<Result<Vec<_>>>()
        })?;
        let (name, span) =
            bound.first().map(|first| (first.name.clone(), first.span)).unwrap_or((String::new(), Span::empty()));
        let table = alias.map_or(name, names::fold);

        let (mut outputs, is_alone) = (Vec::new(), bound.len() == 1);
        let mut checks = Vec::new();
        for (position, BoundCall { call, name, column: named, unchecked, domain: _, span }) in bound.iter().enumerate()
        {
            let value = column(position, call.data_type);
            checks.extend(domain_condition(self, &value, unchecked)?);
            match named {
                None if is_row(call.data_type) => {
                    // Only the record and the trace may take such a field for a column of its type's table.
                    let is_followed = self.lookup.follows_columns();
                    let origin = |at: usize| field_origin(call.data_type, at).filter(|_| is_followed);
                    outputs.extend(
                        self.field_values(value, *span)?.into_iter().map(|(at, name, it)| (name, it, origin(at))),
                    );
                    if let Some(trace) = &self.lookup.trace {
                        trace.borrow_mut().function(&table, call.data_type.oid());
                    }
                }
                _ => {
                    outputs.push((named.as_ref().unwrap_or(if is_alone { &table } else { name }).clone(), value, None))
                }
            }
        }
        let is_scalar = is_alone && !functions.has_ordinality && bound.iter().all(|only| !is_row(only.call.data_type));
        let ordinality = ("ordinality".to_owned(), column(bound.len(), DataType::of(TypeKind::Int8)), None);
        outputs.extend(functions.has_ordinality.then_some(ordinality));

        let domain = |value: &Expr| match value {
            Expr::Column { position, .. } => bound.get(*position)?.domain,
            field => written_domain::of_field(self, field),
        };
        let named = outputs.iter().enumerate().map(|(position, (name, value, origin))| ScopeColumn {
            domain: written_domain::is_wanted(self).then(|| domain(value)).flatten(),
            ..plain(name, position, value.data_type(), *origin)
        });
        let columns = self.renamed_columns(named.collect(), &table, &renamed, span)?;
        let mut namespace = Namespace::of_table(&table, None, columns.clone());
        // The whole row of a scalar function is its value.
        let whole = columns.into_iter().filter(|_| is_scalar).map(|only| ScopeColumn { name: table.clone(), ..only });
        namespace.tables.first_mut().into_iter().zip(whole).for_each(|(own, whole)| own.hidden.push(whole));

        if let [only] = &bound[..]
            && !functions.has_ordinality
            && checks.is_empty()
            && let Some(types) = self.result_columns(only, &outputs)
            && let Some(plan) = table_function::inlined(self, &only.call, &types)?
        {
            return Ok(((plan, namespace), span));
        }
        let calls = SetFunctions::of(bound.into_iter().map(|bound| bound.call).collect());
        let plan = self.function_rows(SetFunctions { has_ordinality: functions.has_ordinality, ..calls })?;
        Ok((
            (plan.filtered(checks).projected(outputs.into_iter().map(|(_, value, _)| value).collect()), namespace),
            span,
        ))
    }

    /// The types of a call's columns, if the query sees each field of its results as one. Stored SQL may know other fields.
    fn result_columns<T>(&self, bound: &BoundCall, outputs: &[(String, Expr, T)]) -> Option<Vec<DataType>> {
        let types: Vec<DataType> = outputs.iter().map(|(_, value, _)| value.data_type()).collect();
        if !is_row(bound.call.data_type) {
            return Some(types);
        }
        let fields = self.context.catalog.row_fields(bound.call.data_type).filter(|_| bound.column.is_none())?;
        let is_constant = |(_, value, _): &(String, Expr, T)| matches!(value, Expr::Literal { .. });
        let live = fields.iter().filter(|field| !field.dropped).count();
        (live == types.len() && !outputs.iter().any(is_constant)).then_some(types)
    }

    /// The alias and the names that it gives the columns. Where it gives them types too, they become the call's definitions.
    fn function_alias<'t>(
        &self,
        functions: &mut Functions<'t>,
    ) -> Result<(Option<&'t ast::Ident>, Vec<&'t ast::Ident>)> {
        let Some(alias) = functions.alias else { return Ok((None, Vec::new())) };
        let typed = alias.columns.iter().map(|column| Some((&column.name, column.data_type.as_ref()?)));
        let Some(definitions) = typed.collect::<Option<Vec<_>>>().filter(|typed| !typed.is_empty()) else {
            return alias_clauses(self.source, alias).map(|alias| (Some(alias.name), alias.columns));
        };
        let message = match &mut functions.calls[..] {
            _ if functions.has_ordinality => "WITH ORDINALITY cannot be used with a column definition list",
            [only] if only.definitions.is_empty() => {
                only.definitions = definitions;
                return Ok((Some(&alias.name), Vec::new()));
            }
            [_] => "multiple column definition lists are not allowed for the same function",
            _ => "ROWS FROM() with multiple functions cannot have a column definition list",
        };
        Err(self.error(SqlState::SYNTAX_ERROR, message, alias.name.span))
    }

    fn bound_call(&mut self, called: &Called<'_>) -> Result<BoundCall> {
        let span = called.tree.name.span();
        let name = called.tree.name.0.last().and_then(|part| part.as_ident()).map(names::fold).unwrap_or_default();
        let scope = Scope { namespace: &Namespace::default(), clause: Clause::FromFunction };
        let bound = self.function(&called.tree, scope)?;
        let domain = written_domain::is_wanted(self)
            .then(|| written_domain::of_call(self, &name, &called.tree, scope))
            .flatten();
        let mut bound = with_derived_collation(self.settle(bound, span)?)?;
        if bound.children().into_iter().any(has_set_call) {
            let message = "set-returning functions must appear at top level of FROM";
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
        }
        let entry = if let Expr::Call { function, .. } = &bound { function.entry() } else { None };
        let mut column = match entry.map(|entry| entry.columns) {
            Some([(only, _)]) => Some((*only).to_owned()),
            _ => self.routine_column(&bound),
        };
        let (data_type, needs_columns) = (bound.data_type(), entry.is_some_and(|entry| entry.needs_columns));
        let is_record = data_type.kind == TypeKind::Record && !data_type.array;
        let has_parameters = entry.is_some_and(|entry| !entry.columns.is_empty());
        let message = match called.definitions.is_empty() {
            true if is_record && self.context.catalog.row_fields(data_type).is_none() => {
                "a column definition list is required for functions returning \"record\""
            }
            true => {
                let fields = self.context.catalog.row_fields(data_type).filter(|_| populates_row(&bound));
                let unchecked = fields.unwrap_or_default().to_vec();
                return Ok(BoundCall { call: set_call(bound), name, column, unchecked, domain, span });
            }
            false if has_parameters => "a column definition list is redundant for a function with OUT parameters",
            false if !is_record => "a column definition list is only allowed for functions returning \"record\"",
            false => {
                let fields = self.defined_fields(called, data_type)?;
                column = needs_columns.then_some(&fields[..]).and_then(only_name);
                define_columns(&mut bound, fields.clone(), needs_columns);
                return Ok(BoundCall { call: set_call(bound), name, column, unchecked: fields, domain, span });
            }
        };
        Err(self.error(SqlState::SYNTAX_ERROR, message, span))
    }

    /// The fields that are defined for a function that returns records of some type.
    fn defined_fields(&mut self, called: &Called<'_>, returned: DataType) -> Result<Vec<RowField>> {
        let (mut fields, span) = (Vec::<RowField>::new(), called.tree.name.span());
        check_output_width(self.source, called.definitions.len(), span)?;
        for (written, data_type) in &called.definitions {
            let name = names::fold(written);
            if fields.iter().any(|field| field.name == name) {
                let message = format!("column name \"{name}\" specified more than once");
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, written.span));
            }
            let declared = self.declared_type(data_type)?;
            fields.push(RowField { domain: declared.domain, ..RowField::new(name, declared.data_type) });
        }
        let kinds = |fields: &[RowField]| -> Vec<_> {
            fields.iter().map(|it| (it.data_type.kind, it.data_type.array)).collect()
        };
        if self.context.catalog.row_fields(returned).is_some_and(|known| kinds(&known) != kinds(&fields)) {
            let message = "function return row and query-specified return row do not match";
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
        }
        Ok(fields)
    }

    /// A series or an array alone, whose arguments are known when the plan starts, has an operator that is faster.
    fn function_rows(&self, functions: SetFunctions) -> Result<Logical> {
        let is_slot = |part: &Expr| matches!(part, Expr::Subplan { number, .. } if self.subplans[*number].runs == SubplanRuns::Slot);
        let generator = match &functions.calls[..] {
            [SetCall { function: SetFunction::Registered(function), arguments, data_type }]
                if !functions.has_ordinality
                    && !arguments.iter().any(|it| needs_coordinator(it) || any(it, &is_slot)) =>
            {
                match (function.entry().map(|entry| entry.signature.name), &arguments[..]) {
                    (Some(UNNEST), [array]) if array.data_type().array => Some(Generator::Unnest(array.clone())),
                    (Some(SERIES), [start, stop, step @ ..]) => {
                        let one =
                            || text::parse("1", *data_type).map(|value| Expr::Literal { value, data_type: *data_type });
                        let step = step.first().cloned().map_or_else(one, Ok)?;
                        Some(Generator::Series { start: start.clone(), stop: stop.clone(), step })
                    }
                    _ => None,
                }
            }
            _ => None,
        };
        Ok(match generator {
            Some(generator) => Logical::Generate { generator, types: functions.types() },
            None => Logical::one_row().sequential(Operation::SetFunctions(functions)),
        })
    }
}

fn is_row(data_type: DataType) -> bool {
    data_type.kind.is_row() && !data_type.array
}

fn only_name(fields: &[RowField]) -> Option<String> {
    if let [only] = fields { Some(only.name.clone()) } else { None }
}

/// Gives a call the type of its column definitions. A function that `needs_columns` is told them in further arguments, and
/// returns plain values if there is one.
fn define_columns(call: &mut Expr, fields: Vec<RowField>, needs_columns: bool) {
    let Expr::Call { arguments, data_type, .. } = call else { return };
    for field in fields.iter().filter(|_| needs_columns) {
        arguments.push(Expr::Literal { value: Value::text(&field.name), data_type: DataType::of(TypeKind::Text) });
        arguments.push(Expr::Literal { value: Value::Null, data_type: field.data_type });
    }
    *data_type = match &fields[..] {
        [only] if needs_columns => only.data_type,
        _ => DataType::record(fields),
    };
}
