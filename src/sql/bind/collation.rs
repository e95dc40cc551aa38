//! Collations, and the types that can be compared at all.
//!
//! Operators and indexes order text by its bytes. Where a locale applies, the binder has them order its sort keys instead. A column's
//! collation is part of its type, and `COLLATE` is an explicit cast to such a type. Only the catalog knows what the default collation
//! means, so a function that needs its rules gets them in the type of an argument.

use super::{
    BindContext, Binder, anonymous_rows::with_fields, call_collation::is_sealed, row_comparison::comparable,
    rows::integer_literal,
};
use crate::{
    base::{
        features::Feature,
        fiber,
        sqlstate::SqlState,
        types::{Collation, DataType, RowField, TextRules, TypeKind},
    },
    error::{Error, Result},
    sql::{
        expr::{Comparison, Expr, collation_key::collation_key, comparable::is_incomparable, function::type_name},
        names,
        parse::SourceText,
        plan::{SortKey, expressions::walk},
        resolve::types,
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The collation that `COLLATE name` gives an expression, column or index key of a type.
pub(super) fn collation_named(binder: &Binder<'_>, name: &ast::ObjectName, data_type: DataType) -> Result<Collation> {
    let (context, at) = (binder.context, |error| binder.at(error, name.span()));
    types::require_collatable(data_type).map_err(at)?;
    let mut parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
    let (own, schema) = (parts.pop().unwrap_or_default(), parts.pop());
    let lookup = |schema: Option<&str>, name: &str| binder.lookup_collation(schema, name);
    let found = types::collation(context.catalog, schema.as_deref(), &own, &lookup).map_err(at)?;
    if let Some(of_user) = crate::catalog::collation::numbered(context.catalog, found) {
        context.catalog.require_schema_of(binder.naming_role(), of_user.oid).map_err(at)?;
    }
    Ok(found)
}

/// The type of a column that is declared with `COLLATE name`.
pub(super) fn column_type_with_collation(
    binder: &Binder<'_>,
    data_type: DataType,
    name: &ast::ObjectName,
) -> Result<DataType> {
    types::collated(data_type, collation_named(binder, name, data_type)?).map_err(|error| binder.at(error, name.span()))
}

/// `operand COLLATE name`
pub(super) fn collated(operand: Expr, collation: Collation) -> Expr {
    let operand = without_collate(operand);
    let to = with_collation(operand.data_type(), collation);
    Expr::Cast { operand: Box::new(operand), to, explicit: true }
}

/// What to sort by, for a `key` that has the value of `source`.
pub(super) fn sort_key(binder: &Binder<'_>, key: Expr, source: &Expr) -> Result<Expr> {
    let context = binder.context;
    match order_of(context, of_compared(binder, std::slice::from_ref(source))?.decided()?, &key) {
        Some(order) => collation_key(key, order),
        None => Ok(comparable(ordered_row(context, key)?, true, context.catalog)),
    }
}

/// The order of a value that has a collation, or else that of the database. `None` unless a locale orders it.
fn order_of(context: &BindContext<'_>, collation: Option<Collation>, value: &Expr) -> Option<TextRules> {
    context.catalog.order_in(context.database, collation).filter(|_| is_string(value.data_type()))
}

fn is_string(data_type: DataType) -> bool {
    data_type.kind.is_collatable()
}

/// A row whose fields have their orders in their types, where only the catalog knows those. Any other value stays as it is.
fn ordered_row(context: &BindContext<'_>, row: Expr) -> Result<Expr> {
    let data_type = row.data_type();
    let fields = (data_type.kind.is_row() && !data_type.array).then(|| context.catalog.row_fields(data_type));
    let Some(fields) = fields.flatten() else { return Ok(row) };
    let order = |field: &RowField| {
        let data_type = Some(field.data_type).filter(|it| is_string(*it) && it.kind != TypeKind::Name)?;
        context.catalog.rules_in(context.database, data_type.collation())?.order()
    };
    if !fields.iter().any(|field| order(field).is_some()) {
        return Ok(row);
    }
    let ordered = |field: &RowField| RowField {
        data_type: order(field).map_or(field.data_type, |order| field.data_type.with_rules(order)),
        ..field.clone()
    };
    with_fields(row, &Vec::from_iter(fields.iter().map(ordered)))
}

/// Passes the rules of the arguments' collation to a function, operator or aggregate of this name that follows them.
pub(super) fn pass_rules(context: &BindContext<'_>, name: &str, arguments: &mut [Expr]) {
    // Where there is a pattern it carries them, so that the optimizer still recognises the text as a column.
    let (position, is_for_order) = match name {
        "min" | "max" | "greatest" | "least" | "array_sort" | "width_bucket" => (0, true),
        "lower" | "upper" | "initcap" | "casefold" => (0, false),
        "~~" | "!~~" if arguments.first().is_some_and(|text| text.data_type().kind.is_citext()) => (1, false),
        "~~*" | "!~~*" | "~" | "!~" | "~*" | "!~*" | "substring" => (1, false),
        _ if name.starts_with("regexp_") => (1, false),
        _ if matches!(name, "@?" | "@@") || name.starts_with("jsonb_path_") => {
            return pass_path_rules(context, arguments);
        }
        _ => return,
    };
    let Some(data_type) = arguments.get(position).map(Expr::data_type).filter(|it| is_string(*it)) else {
        return;
    };
    // Columns of different collations have always been allowed to meet here.
    let collation = derive_from(&*arguments).and_then(Derivation::decided).unwrap_or_default();
    // In a database without a locale, the order of a built-in collation is in the type, but its case rules are not.
    let built_in = collation.filter(|_| !is_for_order).map(TextRules::of);
    let rules = context.catalog.rules_in(context.database, collation).or(built_in.filter(|it| it.has_unicode_case()));
    if let Some(rules) = rules.and_then(|rules| if is_for_order { rules.order() } else { Some(rules) }) {
        let operand = Box::new(std::mem::replace(&mut arguments[position], integer_literal(0)));
        arguments[position] = Expr::Cast { operand, to: data_type.with_rules(rules), explicit: false };
    }
}

/// Passes the case rules of the database to `like_regex`, in the type of the JSON path, which is the second argument.
pub(super) fn pass_path_rules(context: &BindContext<'_>, arguments: &mut [Expr]) {
    let Some(path) = arguments.get_mut(1).filter(|it| it.data_type().kind == TypeKind::Jsonpath) else { return };
    let written = if let Expr::Literal { value, .. } = &*path { value.as_text() } else { None };
    if written.is_none_or(|text| text.to_ascii_lowercase().contains("like_regex"))
        && let Some(rules) = context.catalog.rules_in(context.database, None).filter(|it| it.has_unicode_case())
        && context.statistics.require_feature(Feature::CorrectedResults).is_ok()
    {
        let operand = Box::new(std::mem::replace(path, integer_literal(0)));
        *path = Expr::Cast { operand, to: DataType::of(TypeKind::Jsonpath).with_rules(rules), explicit: false };
    }
}

/// Makes keys sort by the collations of their expressions.
pub(super) fn collate_keys(binder: &Binder<'_>, keys: &mut [SortKey]) -> Result<()> {
    for key in keys {
        key.expression = sort_key(binder, key.expression.clone(), &key.expression)?;
    }
    Ok(())
}

/// The type of a result, with the collation that its operands give it.
pub(super) fn derived_type<'e>(result: DataType, operands: impl IntoIterator<Item = &'e Expr>) -> Result<DataType> {
    if !result.kind.is_collatable() {
        return Ok(result);
    }
    Ok(match derive_from(operands)? {
        Derivation::Implicit(collation) | Derivation::Explicit(collation) => with_collation(result, collation),
        Derivation::Default | Derivation::Name | Derivation::Conflict => result,
    })
}

/// The expression with its collation in its type, where a function or an enclosing query finds it.
pub(super) fn with_derived_collation(mut expr: Expr) -> Result<Expr> {
    let own = expr.data_type();
    let to = derived_type(own, [&expr])?;
    match &mut expr {
        _ if to == own => {}
        Expr::Call { data_type, .. } => *data_type = to,
        _ => return Ok(Expr::Cast { operand: Box::new(expr), to, explicit: false }),
    }
    Ok(expr)
}

/// The sides of a comparison, or their sort keys if a locale orders them.
pub(super) fn collated_sides(
    binder: &Binder<'_>,
    comparison: Comparison,
    sides: [Expr; 2],
    span: Span,
) -> Result<[Expr; 2]> {
    let (context, derivation) = (binder.context, of_compared(binder, &sides).map_err(|error| binder.at(error, span))?);
    let [left, right] = sides.map(without_collate);
    if matches!(super::compare::symbol(comparison), "=" | "<>") {
        return Ok([left, right].map(|side| comparable(side, false, context.catalog)));
    }
    let sides = match order_of(context, derivation.decided()?, &left) {
        Some(order) => [collation_key(left, order)?, collation_key(right, order)?],
        None if right.data_type().array => [left, right],
        None => [ordered_row(context, left)?, ordered_row(context, right)?],
    };
    Ok(sides.map(|side| comparable(side, true, context.catalog)))
}

/// The derivation for values that are compared or sorted. Earlier releases gave calls other collations, so their stored definitions
/// may have conflicts. These keep working: the bodies of inlined functions decide as they did then, or else the last collation.
fn of_compared(binder: &Binder<'_>, values: &[Expr]) -> Result<Derivation> {
    let (derived, is_decided) = (derive_from(values), |it: &Derivation| *it != Derivation::Conflict);
    if binder.lookup.replayed().is_none() || derived.as_ref().is_ok_and(is_decided) {
        return derived;
    }
    let mut last = None;
    values.iter().for_each(|value| walk(value, &mut |part| last = part.data_type().collation().or(last)));
    Ok(merged(values, true).ok().filter(is_decided).or(last.map(Derivation::Implicit)).unwrap_or(Derivation::Default))
}

/// For what DISTINCT, GROUP BY or a set operation compares.
pub(super) fn require_equality(source: &SourceText, data_type: DataType, span: Span) -> Result<()> {
    require_operator(source, "equality", data_type, span)
}

/// For what ORDER BY compares.
pub(super) fn require_ordering(source: &SourceText, data_type: DataType, span: Span) -> Result<()> {
    require_operator(source, "ordering", data_type, span)
}

fn require_operator(source: &SourceText, which: &str, data_type: DataType, span: Span) -> Result<()> {
    if !is_incomparable(data_type) {
        return Ok(());
    }
    let message = format!("could not identify an {which} operator for type {}", type_name(data_type));
    Err(source.error(SqlState::UNDEFINED_FUNCTION, message, span).with_hint("Cast the value to jsonb or text."))
}

/// Where the collation of an expression comes from.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Derivation {
    Default,
    /// It is a `name`, which has the collation `C` whatever the default is.
    Name,
    Implicit(Collation),
    Explicit(Collation),
    /// Columns of different collations meet in it, which matters only if it is ordered.
    Conflict,
}

impl Derivation {
    pub fn decided(self) -> Result<Option<Collation>> {
        match self {
            Derivation::Default => Ok(None),
            Derivation::Name => Ok(Some(Collation::C)),
            Derivation::Implicit(collation) | Derivation::Explicit(collation) => Ok(Some(collation)),
            Derivation::Conflict => {
                let message = "could not determine which collation to use for string comparison";
                Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                    .with_hint("Use the COLLATE clause to set the collation explicitly."))
            }
        }
    }

    fn merge(self, other: Derivation) -> Result<Derivation> {
        Ok(match (self, other) {
            (Derivation::Explicit(a), Derivation::Explicit(b)) if a != b => {
                let mut message = "collation mismatch between explicit collations".to_owned();
                if !a.is_of_user() && !b.is_of_user() {
                    message += &format!(" \"{}\" and \"{}\"", a.name(), b.name());
                }
                return Err(Error::new(SqlState::COLLATION_MISMATCH, message));
            }
            (explicit @ Derivation::Explicit(_), _) | (_, explicit @ Derivation::Explicit(_)) => explicit,
            (Derivation::Default, any) | (any, Derivation::Default) => any,
            (Derivation::Name, any) | (any, Derivation::Name) => any,
            (Derivation::Implicit(a), Derivation::Implicit(b)) if a == b => self,
            _ => Derivation::Conflict,
        })
    }
}

pub(super) fn derive(expr: &Expr) -> Result<Derivation> {
    derive_from([expr])
}

pub(super) fn derive_from<'e>(operands: impl IntoIterator<Item = &'e Expr>) -> Result<Derivation> {
    merged(operands, false)
}

/// With `opens_calls`, an inlined function has the collation of its body.
fn derive_one(expr: &Expr, opens_calls: bool) -> Result<Derivation> {
    fiber::charge(20);
    // The type of a row constructor is costly to find.
    let Some(data_type) = Some(expr).filter(|expr| !matches!(expr, Expr::Row(_))).map(Expr::data_type) else {
        return Ok(Derivation::Default);
    };
    let own = data_type.collation();
    match (expr, own) {
        _ if !data_type.kind.is_collatable() => Ok(Derivation::Default),
        (Expr::Cast { explicit: true, .. }, Some(collation)) => Ok(Derivation::Explicit(collation)),
        (Expr::Cast { operand, .. }, _) if is_sealed(expr) => match opens_calls {
            true => fiber::recurse(|| merged(operand.children(), true)),
            false => Ok(own.map_or(Derivation::Default, Derivation::Implicit)),
        },
        _ => Ok(match (fiber::recurse(|| merged(expr.children(), opens_calls))?, own) {
            (explicit @ Derivation::Explicit(_), _) => explicit,
            (_, Some(collation)) if collation != Collation::DEFAULT => Derivation::Implicit(collation),
            (Derivation::Default, _) if data_type.kind == TypeKind::Name && !matches!(expr, Expr::Cast { .. }) => {
                Derivation::Name
            }
            (derived, _) => derived,
        }),
    }
}

fn merged<'e>(operands: impl IntoIterator<Item = &'e Expr>, opens_calls: bool) -> Result<Derivation> {
    operands
        .into_iter()
        .try_fold(Derivation::Default, |so_far, operand| so_far.merge(derive_one(operand, opens_calls)?))
}

/// The type of a column that stands for an expression, whose operands then no longer give it their collation.
pub(super) fn collated_type(expr: &Expr) -> DataType {
    match derive(expr) {
        Ok(Derivation::Implicit(collation) | Derivation::Explicit(collation)) => {
            with_collation(expr.data_type(), collation)
        }
        _ => expr.data_type(),
    }
}

/// The type without its length or precision, but with its collation.
pub(super) fn without_length(data_type: DataType) -> DataType {
    data_type.collation().map_or(data_type.bare(), |collation| with_collation(data_type.bare(), collation))
}

/// The type of the result column for an expression; see [`Output::drops_modifier`](super::aggregate::Output).
pub(super) fn field_type(expr: &Expr, drops_modifier: bool) -> DataType {
    if drops_modifier { without_length(expr.data_type()) } else { expr.data_type() }
}

/// A value needs no declared length, so one that leaves no room for the collation is dropped.
pub(super) fn with_collation(data_type: DataType, collation: Collation) -> DataType {
    data_type.with_collation(collation).or_else(|| data_type.bare().with_collation(collation)).unwrap_or(data_type)
}

/// The operand of `COLLATE`, in which the optimizer may recognise an indexed column.
fn without_collate(expr: Expr) -> Expr {
    match expr {
        Expr::Cast { operand, to, explicit: true }
            if to.collation().is_some() && to.without_collation() == operand.data_type().without_collation() =>
        {
            *operand
        }
        other => other,
    }
}
