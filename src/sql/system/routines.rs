//! The SQL that defines users' functions and procedures, and their rows in `pg_proc`.

use super::{
    Viewer,
    definitions::{self, StoredAt, literal},
    functions,
    row::{Row, non_empty, row},
};
use crate::{
    base::types::DeclaredType,
    catalog::{BodyForm, Object, ParameterMode, Routine, RoutineLanguage, RoutineParameter, RoutineVolatility},
    sql::{bind::stored, deparse, names::quote, settings},
};

/// What PostgreSQL assumes of a function that declares neither.
const DEFAULT_COST: f32 = 100.0;
const DEFAULT_ROWS: f32 = 1000.0;

/// Whether its name and argument types find it.
pub fn is_visible(viewer: &Viewer<'_>, routine: &Routine) -> bool {
    let schemas = viewer.search_path().iter().filter_map(|name| viewer.catalog.resolve_schema(viewer.database, name));
    let mut named = schemas.flat_map(|schema| viewer.catalog.routines_named(schema.id, &routine.name));
    named.find(|other| other.signature() == routine.signature()).is_some_and(|first| first.oid == routine.oid)
}

/// Its name as a call writes it.
pub fn name(viewer: &Viewer<'_>, routine: &Routine) -> String {
    viewer.shortest(routine.schema, &routine.name, is_visible(viewer, routine))
}

/// Routines do not keep the modifiers of types.
pub(super) fn type_name(viewer: &Viewer<'_>, declared: DeclaredType) -> String {
    super::describe::format_type(viewer, declared.oid(), None)
}

/// The default of a parameter; as it was written if it no longer means anything.
pub(crate) fn default(viewer: &Viewer<'_>, parameter: &RoutineParameter) -> Option<String> {
    let (sql, to) = (parameter.default.as_ref()?, Some(parameter.declared.data_type));
    let to = to.filter(|data_type| !data_type.kind.is_pseudo());
    let printed = definitions::expression(viewer, sql, stored::Row::None, to, false);
    Some(printed.unwrap_or_else(|_| sql.text().to_owned()))
}

fn parameter(viewer: &Viewer<'_>, routine: &Routine, parameter: &RoutineParameter) -> String {
    let mode = match parameter.mode {
        ParameterMode::In if routine.is_procedure => "IN ",
        ParameterMode::In | ParameterMode::Table => "",
        ParameterMode::Out => "OUT ",
        ParameterMode::InOut => "INOUT ",
        ParameterMode::Variadic => "VARIADIC ",
    };
    let name = parameter.name.as_ref().map(|name| quote(name) + " ").unwrap_or_default();
    format!("{mode}{name}{}", type_name(viewer, parameter.declared))
}

/// What stands between its parentheses.
pub fn arguments(viewer: &Viewer<'_>, routine: &Routine, with_defaults: bool) -> String {
    let shown = routine.parameters.iter().filter(|it| it.mode != ParameterMode::Table).map(|it| {
        let default = default(viewer, it).filter(|_| with_defaults).map(|default| format!(" DEFAULT {default}"));
        parameter(viewer, routine, it) + &default.unwrap_or_default()
    });
    Vec::from_iter(shown).join(", ")
}

/// What follows RETURNS; `None` for a procedure.
pub fn result(viewer: &Viewer<'_>, routine: &Routine) -> Option<String> {
    let columns = routine.parameters.iter().filter(|it| it.mode == ParameterMode::Table);
    match non_empty(columns.map(|it| parameter(viewer, routine, it))) {
        _ if routine.is_procedure => None,
        Some(columns) => Some(format!("TABLE({})", columns.join(", "))),
        None => {
            Some(format!("{}{}", if routine.returns_set { "SETOF " } else { "" }, type_name(viewer, routine.result)))
        }
    }
}

/// A body in the form of the SQL standard; `None` for a quoted one.
pub fn sql_body(viewer: &Viewer<'_>, routine: &Routine) -> Option<String> {
    let printed = deparse::body(routine, viewer.names());
    let body = printed.as_ref().unwrap_or(&routine.body).trim().trim_end_matches(';');
    match routine.body_form {
        BodyForm::Quoted => None,
        BodyForm::Return => Some(format!("RETURN {body}")),
        BodyForm::Atomic if body.is_empty() => Some("BEGIN ATOMIC\nEND".to_owned()),
        BodyForm::Atomic => Some(format!("BEGIN ATOMIC\n {body};\nEND")),
    }
}

/// CREATE OR REPLACE FUNCTION.
pub fn definition(viewer: &Viewer<'_>, routine: &Routine) -> String {
    let kind = if routine.is_procedure { "procedure" } else { "function" };
    let (name, arguments) = (viewer.qualified(routine.schema, &routine.name), arguments(viewer, routine, true));
    let mut text = format!("CREATE OR REPLACE {} {name}({arguments})\n", kind.to_uppercase());
    text.extend(result(viewer, routine).map(|result| format!(" RETURNS {result}\n")));
    text += &format!(" LANGUAGE {}\n", routine.language.name());
    let flags = [
        (routine.volatility == RoutineVolatility::Immutable, " IMMUTABLE"),
        (routine.volatility == RoutineVolatility::Stable, " STABLE"),
        (routine.parallel == 's', " PARALLEL SAFE"),
        (routine.parallel == 'r', " PARALLEL RESTRICTED"),
        (routine.is_strict, " STRICT"),
        (routine.is_security_definer, " SECURITY DEFINER"),
        (routine.is_leakproof, " LEAKPROOF"),
    ];
    let mut options: String = flags.into_iter().filter_map(|(is_set, words)| is_set.then_some(words)).collect();
    options.extend(routine.cost.filter(|cost| *cost != DEFAULT_COST).map(|cost| format!(" COST {cost}")));
    options.extend(routine.rows.filter(|rows| *rows != DEFAULT_ROWS).map(|rows| format!(" ROWS {rows}")));
    if !options.is_empty() {
        text += &format!("{options}\n");
    }
    for (name, value) in &routine.settings {
        let values =
            settings::schema_names(value).filter(|_| name == "search_path").unwrap_or_else(|| vec![value.clone()]);
        let values = non_empty(values.iter().map(|value| literal(value))).unwrap_or_else(|| vec![literal("")]);
        text += &format!(" SET {} TO {}\n", quote(name), values.join(", "));
    }
    let mut tag = format!("${kind}");
    while routine.body.contains(&tag) {
        tag.push('x');
    }
    text + &sql_body(viewer, routine).unwrap_or_else(|| format!("AS {tag}${}{tag}$", routine.body)) + "\n"
}

pub(super) fn language_oid(language: RoutineLanguage) -> u32 {
    match language {
        RoutineLanguage::Sql => functions::SQL_LANGUAGE_OID,
        RoutineLanguage::PlPgSql => functions::PLPGSQL_LANGUAGE_OID,
    }
}

pub(super) fn proc_row(viewer: &Viewer<'_>, routine: &Routine) -> Row {
    let (all, object) = (&routine.parameters, Object::Routine(routine.oid));
    let has_modes = all.iter().any(|it| it.mode != ParameterMode::In);
    let modes = all.iter().map(|it| match it.mode {
        ParameterMode::In => 'i',
        ParameterMode::Out => 'o',
        ParameterMode::InOut => 'b',
        ParameterMode::Variadic => 'v',
        ParameterMode::Table => 't',
    });
    let names = all.iter().map(|it| it.name.as_deref().unwrap_or_default());
    let variadic = all.iter().find(|it| it.mode == ParameterMode::Variadic);
    let defaults = all.iter().filter(|it| it.default.is_some()).count();
    row! {
        oid: routine.oid,
        proname: &routine.name,
        pronamespace: routine.schema,
        proowner: viewer.catalog.owner(object),
        prolang: language_oid(routine.language),
        procost: f64::from(routine.cost.unwrap_or(DEFAULT_COST)),
        prorows: if routine.returns_set { f64::from(routine.rows.unwrap_or(DEFAULT_ROWS)) } else { 0.0 },
        provariadic: variadic.map_or(0, |it| it.declared.data_type.element().oid()),
        prokind: if routine.is_procedure { 'p' } else { 'f' },
        prosecdef: routine.is_security_definer,
        proleakproof: routine.is_leakproof,
        proisstrict: routine.is_strict,
        proretset: routine.returns_set,
        provolatile: match routine.volatility {
            RoutineVolatility::Immutable => 'i',
            RoutineVolatility::Stable => 's',
            RoutineVolatility::Volatile => 'v',
        },
        proparallel: routine.parallel,
        pronargs: routine.inputs().count(),
        pronargdefaults: defaults,
        prorettype: routine.result.oid(),
        proargtypes: routine.signature(),
        proallargtypes: has_modes.then(|| Vec::from_iter(all.iter().map(|it| it.declared.oid()))),
        proargmodes: has_modes.then(|| Vec::from_iter(modes)),
        proargnames: all.iter().any(|it| it.name.is_some()).then(|| Vec::from_iter(names)),
        proargdefaults: (defaults > 0).then(|| StoredAt::Arguments(routine.oid).to_string()),
        prosrc: if routine.body_form == BodyForm::Quoted { routine.body.as_str() } else { "" },
        prosqlbody: sql_body(viewer, routine),
        proconfig: non_empty(routine.settings.iter().map(|(name, value)| format!("{name}={value}"))),
        proacl: viewer.acl(object),
    }
}
