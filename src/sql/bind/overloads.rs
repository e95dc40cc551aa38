//! Which of the routines of a name a call means.

use crate::{
    base::types::{DataType, RowField, TypeKind},
    catalog::routine::{ParameterMode, Routine, RoutineParameter},
    sql::expr::{
        cast::{category, is_implicit, is_preferred},
        resolve::{common_type, is_unknown},
    },
};
use std::sync::Arc;

/// The arguments of a call.
pub struct Arguments<'a> {
    pub types: &'a [DataType],
    /// The name that each is given by, if any. It may be shorter than `types`.
    pub names: &'a [Option<String>],
    /// The last is written with VARIADIC.
    pub variadic: bool,
}

/// A routine that can take the arguments.
pub struct Candidate<'a> {
    /// `None` is the built-in function that would be chosen.
    pub routine: Option<&'a Arc<Routine>>,
    /// For each argument: the place of its parameter among [`call_parameters`], and the type that it is declared with.
    pub places: Vec<usize>,
    pub types: Vec<DataType>,
    /// Its last parameter collects several arguments.
    pub spreads: bool,
    /// What `anyelement` stands for.
    pub element: Option<DataType>,
}

/// The parameters that a call gives arguments for. Those of a procedure include its outputs.
pub fn call_parameters(routine: &Routine) -> Vec<&RoutineParameter> {
    routine.parameters.iter().filter(|parameter| routine.is_procedure || parameter.mode.is_input()).collect()
}

fn is_any_array(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::AnyArray | TypeKind::AnyCompatibleArray)
}

/// A declared type with `element` for what is polymorphic.
pub fn resolved(declared: DataType, element: Option<DataType>) -> DataType {
    match element.filter(|_| declared.kind.is_polymorphic()) {
        Some(element) if is_any_array(declared) => DataType { array: true, ..element },
        Some(element) => element,
        None => declared,
    }
}

/// The columns of a routine's outputs.
pub fn output_fields(routine: &Routine, element: Option<DataType>) -> Vec<RowField> {
    let field = |(place, parameter): (usize, &RoutineParameter)| {
        let name = parameter.name.clone().unwrap_or_else(|| format!("column{}", place + 1));
        RowField {
            domain: parameter.declared.domain,
            ..RowField::new(name, resolved(parameter.declared.data_type, element))
        }
    };
    routine.outputs().enumerate().map(field).collect()
}

/// The type of a call's value, or of each of its rows.
pub fn result_type(routine: &Routine, element: Option<DataType>) -> DataType {
    match routine.outputs().count() {
        outputs if outputs > usize::from(!routine.is_procedure) => DataType::record(output_fields(routine, element)),
        _ => resolved(routine.result.data_type, element),
    }
}

impl<'a> Candidate<'a> {
    /// `None` if the number, names or types of the arguments do not fit.
    pub fn of(routine: &'a Arc<Routine>, arguments: &Arguments<'_>) -> Option<Candidate<'a>> {
        let parameters = call_parameters(routine);
        let is_variadic = parameters.last().is_some_and(|last| last.mode == ParameterMode::Variadic);
        let spreads = is_variadic && !arguments.variadic && arguments.types.len() >= parameters.len();
        let (mut places, mut types) = (Vec::new(), Vec::new());
        for position in 0..arguments.types.len() {
            let place = match arguments.names.get(position) {
                Some(name @ Some(_)) if !spreads => parameters.iter().position(|parameter| parameter.name == *name)?,
                Some(Some(_)) => return None,
                _ if spreads => position.min(parameters.len() - 1),
                _ => position,
            };
            let declared = parameters.get(place)?.declared.data_type;
            types.push(match spreads && place == parameters.len() - 1 {
                true if declared.kind == TypeKind::AnyArray => DataType::of(TypeKind::AnyElement),
                true if declared.kind == TypeKind::AnyCompatibleArray => DataType::of(TypeKind::AnyCompatible),
                true => declared.element(),
                false if places.contains(&place) => return None,
                false => declared,
            });
            places.push(place);
        }
        let is_given =
            |(place, parameter): (usize, &&RoutineParameter)| parameter.default.is_some() || places.contains(&place);
        if !parameters.iter().enumerate().all(is_given) {
            return None;
        }
        let element = element_type(arguments.types, &types)?;
        let fits = |(&from, &to): (&DataType, &DataType)| is_unknown(from) || converts(from, resolved(to, element));
        arguments.types.iter().zip(&types).all(fits).then_some(Candidate {
            routine: Some(routine),
            places,
            types,
            spreads,
            element,
        })
    }
}

fn converts(from: DataType, to: DataType) -> bool {
    let are_rows = from.kind.is_row() && to.kind.is_row() && from.array == to.array;
    is_same(from, to) || is_implicit(from, to) || are_rows && [from.kind, to.kind].contains(&TypeKind::Record)
}

/// Whether two types differ in their modifiers at most.
pub fn is_same(left: DataType, right: DataType) -> bool {
    (left.kind, left.array) == (right.kind, right.array)
}

/// What the polymorphic arguments agree on. The outer `None` says that they do not.
fn element_type(given: &[DataType], declared: &[DataType]) -> Option<Option<DataType>> {
    let (mut elements, mut is_strict) = (Vec::new(), false);
    for (&given, &declared) in given.iter().zip(declared).filter(|(_, declared)| declared.kind.is_polymorphic()) {
        let is_compatible = matches!(declared.kind, TypeKind::AnyCompatible | TypeKind::AnyCompatibleArray);
        is_strict |= !is_compatible;
        match declared.kind {
            _ if is_unknown(given) && is_compatible => elements.push(given),
            _ if is_unknown(given) => {}
            _ if is_any_array(declared) => elements.push(given.array.then(|| given.element().bare())?),
            TypeKind::AnyNonArray if given.array => return None,
            TypeKind::AnyEnum if given.array || !given.kind.is_enum() => return None,
            _ => elements.push(given.bare()),
        }
    }
    match elements.first() {
        None => Some(None),
        Some(&first) if is_strict => elements.iter().all(|other| is_same(first, *other)).then_some(Some(first)),
        Some(_) => common_type(&elements).map(Some),
    }
}

/// Leaves the best of the candidates, which come in the order of the search path. Several are left if the call is ambiguous.
pub fn keep_best(candidates: &mut Vec<Candidate<'_>>, given: &[DataType]) {
    let schema = |candidate: &Candidate<'_>| candidate.routine.map(|routine| routine.schema);
    let hides = |(first, one): (usize, &Candidate<'_>), (second, other): (usize, &Candidate<'_>)| {
        let is_ahead = if schema(one) == schema(other) { !one.spreads && other.spreads } else { first < second };
        is_ahead && one.types.iter().zip(&other.types).all(|(one, other)| is_same(*one, *other))
    };
    let all = || candidates.iter().enumerate();
    let mut is_hidden = all().map(|other| all().any(|one| hides(one, other))).collect::<Vec<_>>().into_iter();
    candidates.retain(|_| is_hidden.next() != Some(true));
    let known = given.iter().copied().find(|given| !is_unknown(*given));
    let tests: [&dyn Fn(DataType, DataType) -> bool; 5] = [
        &is_same,
        &|from, to| !is_unknown(from) && !is_same(from, to) && is_preferred(to) && category(from) == category(to),
        &|from, to| is_unknown(from) && category(to) == 'S',
        &|from, to| is_unknown(from) && category(to) == 'S' && is_preferred(to),
        &|from, to| is_unknown(from) && known.is_some_and(|known| is_same(known, to)),
    ];
    for test in tests {
        let score = |one: &Candidate<'_>| given.iter().zip(&one.types).filter(|(from, to)| test(**from, **to)).count();
        let best = candidates.iter().map(score).max();
        candidates.retain(|one| Some(score(one)) == best);
    }
}
