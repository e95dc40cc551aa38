//! Users' routines with their parameters, and triggers.

use super::{accessible_of_users, types};
use crate::{
    catalog::{Object, ParameterMode, Routine, RoutineLanguage, RoutineVolatility, Trigger, TriggerEvent},
    sql::system::{
        Provider, Viewer,
        class::Class,
        definitions, routines,
        row::{Row, row},
    },
};

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("routines", |viewer| accessible(viewer).map(|it| routine(viewer, it)).collect()),
    ("parameters", parameters),
    ("triggers", triggers),
    ("triggered_update_columns", update_columns),
];

fn accessible<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = &'a Routine> {
    viewer.routines().filter(|routine| viewer.is_accessible(Object::Routine(routine.oid)))
}

/// The name that tells a routine from its overloads.
pub(super) fn specific(viewer: &Viewer<'_>, routine: &Routine) -> Row {
    place!("specific", viewer, routine.schema, &format!("{}_{}", routine.name, routine.oid))
}

fn routine(viewer: &Viewer<'_>, routine: &Routine) -> Row {
    let (schema, name) = types::identity(viewer, routine.result);
    let of_function =
        row! { data_type: types::standard_name(routine.result), dtd_identifier: 0, is_null_call: routine.is_strict }
            .and(place!("type_udt", viewer, schema, &name));
    let names = specific(viewer, routine).and(place!("routine", viewer, routine.schema, &routine.name));
    names.and(if routine.is_procedure { Row::default() } else { of_function }).and(row! {
        routine_type: if routine.is_procedure { "PROCEDURE" } else { "FUNCTION" },
        routine_body: if routine.language == RoutineLanguage::Sql { "SQL" } else { "EXTERNAL" },
        routine_definition: viewer.owns(Object::Routine(routine.oid)).then_some(&routine.body),
        external_language: routine.language.name().to_uppercase(),
        parameter_style: "GENERAL",
        is_deterministic: routine.volatility == RoutineVolatility::Immutable,
        sql_data_access: "MODIFIES",
        schema_level_routine: true,
        max_dynamic_result_sets: 0,
        security_type: if routine.is_security_definer { "DEFINER" } else { "INVOKER" },
        as_locator: false,
        is_udt_dependent: false,
    })
}

fn parameters(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for routine in accessible(viewer) {
        for (place, parameter) in routine.parameters.iter().enumerate() {
            rows.push(specific(viewer, routine).and(types::udt(viewer, parameter.declared)).and(row! {
                ordinal_position: place + 1,
                parameter_mode: match parameter.mode {
                    ParameterMode::In | ParameterMode::Variadic => "IN",
                    ParameterMode::Out | ParameterMode::Table => "OUT",
                    ParameterMode::InOut => "INOUT",
                },
                is_result: false,
                as_locator: false,
                parameter_name: parameter.name.as_ref(),
                data_type: types::standard_name(parameter.declared),
                dtd_identifier: place + 1,
                parameter_default: routines::default(viewer, parameter).filter(|_| viewer.owns(Object::Routine(routine.oid))),
            }));
        }
    }
    rows
}

fn trigger_on(viewer: &Viewer<'_>, class: &Class<'_>, trigger: &Trigger) -> Row {
    place!("trigger", viewer, class.schema, &trigger.name).and(row! {
        event_object_catalog: viewer.database_name(),
        event_object_schema: viewer.schema_name(class.schema),
        event_object_table: class.name,
    })
}

/// One row for each event. TRUNCATE is not in the standard.
fn triggers(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in accessible_of_users(viewer) {
        for (place, trigger) in class.triggers().iter().enumerate() {
            let condition = definitions::trigger_condition(viewer, &class, trigger, false).and_then(Result::ok);
            for event in trigger.events.iter().filter(|event| **event != TriggerEvent::Truncate) {
                let is_alike = |other: &&Trigger| {
                    (other.timing, other.for_each_row) == (trigger.timing, trigger.for_each_row)
                        && other.events.contains(event)
                };
                rows.push(trigger_on(viewer, &class, trigger).and(row! {
                    event_manipulation: event.name(),
                    action_order: class.triggers().iter().take(place + 1).filter(is_alike).count(),
                    action_condition: condition.as_ref(),
                    action_statement: definitions::trigger_action(viewer, trigger),
                    action_orientation: if trigger.for_each_row { "ROW" } else { "STATEMENT" },
                    action_timing: trigger.timing.name(),
                    action_reference_old_table: trigger.old_table.as_ref(),
                    action_reference_new_table: trigger.new_table.as_ref(),
                }));
            }
        }
    }
    rows
}

fn update_columns(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in accessible_of_users(viewer).filter(|class| !class.triggers().is_empty()) {
        let attributes = class.attributes();
        for trigger in class.triggers() {
            let columns = trigger.columns.iter().filter_map(|column| attributes.get(usize::from(column.0)));
            rows.extend(
                columns.map(|it| trigger_on(viewer, &class, trigger).and(row! { event_object_column: &*it.name })),
            );
        }
    }
    rows
}
