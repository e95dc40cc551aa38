//! The functions that clients and pg_dump describe the catalog with: definitions, comments, names, visibility and privileges.

use crate::{
    base::{
        dump_step::Step,
        ids::{ColumnId, RoleId},
        search::tokens::PARSER_OID,
        sqlstate::SqlState,
        types::{Collation, DataType, TypeKind},
        value::Value,
    },
    catalog::{Address, Relation},
    error::{Error, Result},
    sql::{
        edit::extension::EXTENSIONS,
        expr::{
            functions::{Call, rows_of, session::SIZE_UNITS, text},
            kinds::{ANY, ARRAY, BOOL, CHAR, ELEMENT, INT4, INT8, NAME, OID, REGCLASS, REGTYPE, TEXT, TEXT_ARRAY},
            registry::{Entry, Rows, ScalarKernel, scalar, set_of, table},
            resolve::Slot,
        },
        keywords::{self, Category},
        resolve::{reg, text_search},
        system::{
            Viewer, acl, class, constraints,
            database::TABLESPACES,
            definitions::{self, StoredAt},
            dependencies, describe, dump, functions,
            privileges::{Securable, has_privilege},
            routines, statistics_objects,
            text_search::{SIMPLE_TEMPLATE, SNOWBALL_TEMPLATE},
            types::METHODS,
        },
    },
};

const ACL: Slot = Slot::Exact(DataType::array_of(TypeKind::Aclitem));

const fn of(kind: TypeKind) -> Slot {
    Slot::Exact(DataType::of(kind))
}

/// A function of the session's catalog, which has its temporary and uncommitted objects only on the coordinator.
pub(super) const fn reflect(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).stable().reads_catalog().on_coordinator()
}

/// The arguments are `[role,] object, privileges`.
const fn privilege(name: &'static str, with_role: bool, run: ScalarKernel) -> Entry {
    reflect(name, if with_role { &[ANY, ANY, TEXT] } else { &[ANY, TEXT] }, BOOL, run)
}

/// A function about objects of a kind that does not exist here.
const fn about_nothing(name: &'static str, arguments: &'static [Slot], result: Slot) -> Entry {
    scalar(name, arguments, result, |_, _| Ok(Value::Null)).stable()
}

pub(crate) const ENTRIES: &[Entry] = &[
    reflect("pg_get_expr", &[TEXT, OID, BOOL], TEXT, expression).optional(1),
    reflect("pg_get_indexdef", &[OID, INT4, BOOL], TEXT, index_definition).optional(2),
    reflect("pg_get_constraintdef", &[OID, BOOL], TEXT, constraint_definition).optional(1),
    reflect("pg_get_triggerdef", &[OID, BOOL], TEXT, trigger_definition).optional(1),
    reflect("pg_get_viewdef", &[OID, BOOL], TEXT, view_definition).optional(1),
    reflect("pg_get_viewdef", &[OID, INT4], TEXT, view_definition),
    reflect("pg_get_viewdef", &[TEXT, BOOL], TEXT, view_definition).optional(1),
    reflect("pg_get_ruledef", &[OID, BOOL], TEXT, rule_definition).optional(1),
    reflect("pg_get_functiondef", &[OID], TEXT, function_definition),
    reflect("pg_get_function_arguments", &[OID], TEXT, |call, values| function_arguments(call, values, true)),
    reflect("pg_get_function_identity_arguments", &[OID], TEXT, |call, values| function_arguments(call, values, false)),
    reflect("pg_get_function_arg_default", &[OID, INT4], TEXT, argument_default),
    reflect("pg_get_function_result", &[OID], TEXT, function_result),
    reflect("pg_get_function_sqlbody", &[OID], TEXT, function_body),
    reflect("pg_get_serial_sequence", &[TEXT, TEXT], TEXT, serial_sequence),
    reflect("format_type", &[OID, INT4], TEXT, format_type).nullable(),
    reflect("obj_description", &[OID, NAME], TEXT, description).optional(1),
    reflect("shobj_description", &[OID, NAME], TEXT, description),
    reflect("col_description", &[OID, INT4], TEXT, description),
    reflect("to_regclass", &[TEXT], REGCLASS, to_reg),
    reflect("to_regtype", &[TEXT], REGTYPE, to_reg),
    reflect("to_regproc", &[TEXT], of(TypeKind::Regproc), to_reg),
    reflect("to_regprocedure", &[TEXT], of(TypeKind::Regprocedure), to_reg),
    reflect("to_regoper", &[TEXT], of(TypeKind::Regoper), to_reg),
    reflect("to_regoperator", &[TEXT], of(TypeKind::Regoperator), to_reg),
    reflect("to_regnamespace", &[TEXT], of(TypeKind::Regnamespace), to_reg),
    reflect("to_regrole", &[TEXT], of(TypeKind::Regrole), to_reg),
    reflect("to_regcollation", &[TEXT], of(TypeKind::Regcollation), to_reg),
    reflect("pg_type_is_visible", &[OID], BOOL, |call, values| {
        truth(describe::is_type_visible(&viewer(call), oid(values)))
    }),
    reflect("pg_function_is_visible", &[OID], BOOL, is_function_visible),
    reflect("pg_operator_is_visible", &[OID], BOOL, is_function_visible),
    reflect("pg_collation_is_visible", &[OID], BOOL, |call, values| {
        let viewer = viewer(call);
        let of_user =
            viewer.collations().find(|it| it.oid == oid(values)).map(|it| viewer.names().is_collation_visible(it));
        truth(of_user.or(Collation::built_in().any(|collation| collation.oid() == oid(values)).then_some(true)))
    }),
    reflect("pg_opclass_is_visible", &[OID], BOOL, |_, values| truth(describe::is_operator_class_visible(oid(values)))),
    reflect("pg_opfamily_is_visible", &[OID], BOOL, |_, values| {
        truth(describe::is_operator_class_visible(oid(values)))
    }),
    // No session sees the temporary schema of another.
    scalar("pg_is_other_temp_schema", &[OID], BOOL, |_, _| Ok(Value::Bool(false))).stable(),
    reflect("pg_my_temp_schema", &[], OID, own_temporary_schema),
    reflect("pg_relation_is_updatable", &[REGCLASS, BOOL], INT4, updatable_events),
    reflect("pg_column_is_updatable", &[REGCLASS, of(TypeKind::Int2), BOOL], BOOL, is_column_updatable),
    reflect("row_security_active", &[REGCLASS], BOOL, is_row_security_active),
    reflect("acldefault", &[CHAR, OID], ACL, default_acl),
    privilege("has_function_privilege", false, |call, values| has_privilege(call.context, Securable::Function, values)),
    privilege("has_function_privilege", true, |call, values| has_privilege(call.context, Securable::Function, values)),
    privilege("has_type_privilege", false, |call, values| has_privilege(call.context, Securable::Type, values)),
    privilege("has_type_privilege", true, |call, values| has_privilege(call.context, Securable::Type, values)),
    privilege("has_language_privilege", false, |call, values| has_privilege(call.context, Securable::Language, values)),
    privilege("has_language_privilege", true, |call, values| has_privilege(call.context, Securable::Language, values)),
    privilege("has_tablespace_privilege", false, |call, all| has_privilege(call.context, Securable::Tablespace, all)),
    privilege("has_tablespace_privilege", true, |call, all| has_privilege(call.context, Securable::Tablespace, all)),
    privilege("has_parameter_privilege", false, |call, all| has_privilege(call.context, Securable::Parameter, all))
        .overridable(),
    privilege("has_parameter_privilege", true, |call, all| has_privilege(call.context, Securable::Parameter, all))
        .overridable(),
    reflect("oidvectortypes", &[Slot::Exact(DataType::array_of(TypeKind::Oid))], TEXT, type_list),
    reflect("pg_relation_filenode", &[REGCLASS], OID, |call, values| {
        let stored = class::find(&viewer(call), oid(values)).filter(|class| !matches!(class.kind(), 'v' | 'c'));
        Ok(stored.map_or(Value::Null, |class| Value::Oid(class.oid)))
    }),
    reflect("pg_tablespace_size", &[OID], INT8, tablespace_size),
    reflect("pg_index_column_has_property", &[REGCLASS, INT4, TEXT], BOOL, index_column_property),
    reflect("pg_index_has_property", &[REGCLASS, TEXT], BOOL, index_property),
    scalar("pg_indexam_has_property", &[OID, TEXT], BOOL, method_property).stable(),
    scalar("pg_size_bytes", &[TEXT], INT8, size_bytes),
    reflect("pg_get_statisticsobjdef", &[OID], TEXT, |call, values| {
        let viewer = &viewer(call);
        printed(
            statistics_objects::find(viewer, oid(values))
                .map(|(table, it)| statistics_objects::definition(viewer, table, it)),
        )
    }),
    reflect("pg_get_statisticsobjdef_columns", &[OID], TEXT, |call, values| {
        let viewer = &viewer(call);
        printed(
            statistics_objects::find(viewer, oid(values))
                .map(|(table, it)| statistics_objects::columns(viewer, table, it)),
        )
    }),
    about_nothing("pg_get_partition_constraintdef", &[OID], TEXT),
    about_nothing("pg_partition_root", &[REGCLASS], REGCLASS),
    reflect("pg_ts_parser_is_visible", &[OID], BOOL, |_, values| truth((oid(values) == PARSER_OID).then_some(true))),
    reflect("pg_ts_dict_is_visible", &[OID], BOOL, |call, values| {
        truth(text_search::is_visible(Viewer::of(call.context).names(), TypeKind::Regdictionary, oid(values)))
    }),
    reflect("pg_ts_template_is_visible", &[OID], BOOL, |_, values| {
        truth([SIMPLE_TEMPLATE, SNOWBALL_TEMPLATE].contains(&oid(values)).then_some(true))
    }),
    about_nothing("has_server_privilege", &[OID, TEXT], BOOL),
    about_nothing("has_foreign_data_wrapper_privilege", &[OID, TEXT], BOOL),
    // No table is a partition.
    set_of("pg_partition_ancestors", &[REGCLASS], REGCLASS, |_, _| Ok(rows_of(Vec::new())))
        .with_columns(&[("relid", REGCLASS)]),
    table(
        "aclexplode",
        &[ACL],
        &[("grantor", OID), ("grantee", OID), ("privilege_type", TEXT), ("is_grantable", BOOL)],
        explode,
    )
    .stable()
    .reads_catalog()
    .on_coordinator(),
    table("pg_options_to_table", &[TEXT_ARRAY], &[("option_name", TEXT), ("option_value", TEXT)], options),
    table("_pg_expandarray", &[ARRAY], &[("x", ELEMENT), ("n", INT4)], expand_array),
    table("pg_available_extensions", &[], &[("name", NAME), ("default_version", TEXT), ("comment", TEXT)], |_, _| {
        Ok(rows_of(EXTENSIONS.map(|(name, version, comment)| record([name, version, comment].map(Value::text))).into()))
    }),
    table("pg_get_keywords", &[], KEYWORD_COLUMNS, keyword_rows),
    table("distdb_dump", &[BOOL, BOOL], &[("action", TEXT), ("statement", TEXT), ("query", TEXT)], dump_rows)
        .stable()
        .reads_catalog()
        .on_coordinator(),
];

const KEYWORD_COLUMNS: &[(&str, Slot)] =
    &[("word", TEXT), ("catcode", CHAR), ("barelabel", BOOL), ("catdesc", TEXT), ("baredesc", TEXT)];

fn viewer<'a>(call: &Call<'a>) -> Viewer<'a> {
    Viewer::of(call.context)
}

/// The first argument.
pub(super) fn oid(values: &[Value]) -> u32 {
    values.first().and_then(Value::as_integer).unwrap_or(0) as u32
}

/// The last argument says so. A column to wrap lines at implies it.
fn is_pretty(values: &[Value]) -> bool {
    matches!(values, [_, .., Value::Bool(true)] | [_, Value::Int4(_)])
}

fn printed(found: Option<Result<String>>) -> Result<Value> {
    Ok(found.transpose()?.map_or(Value::Null, Value::text))
}

fn truth(found: Option<bool>) -> Result<Value> {
    Ok(found.map_or(Value::Null, Value::Bool))
}

fn expression(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    match StoredAt::parse(text(values, 0)?) {
        Some(stored) => printed(stored.print(&viewer(call), is_pretty(values))),
        None => Ok(values[0].clone()),
    }
}

fn index_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    // PostgreSQL shows the whole for any column that cannot be.
    let column = values.get(1).and_then(Value::as_integer).and_then(|column| usize::try_from(column).ok());
    printed(describe::printed_index(
        &viewer(call),
        oid(values),
        column.unwrap_or(0),
        values.len() > 2 && is_pretty(values),
    ))
}

fn constraint_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    printed(constraints::find(&viewer, oid(values)).map(|it| definitions::constraint(&viewer, &it, is_pretty(values))))
}

fn trigger_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    let found = constraints::find_trigger(&viewer, oid(values));
    printed(found.map(|(class, trigger)| definitions::trigger(&viewer, &class, trigger, is_pretty(values))))
}

fn view_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    let oid = values[0].as_text().map_or(Ok(oid(values)), |name| reg::relation(viewer.names(), name))?;
    printed(StoredAt::Query(oid).print(&viewer, is_pretty(values)))
}

fn rule_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    let found = viewer.views().find(|view| crate::sql::system::relations::rule_oid(view.oid) == oid(values));
    printed(found.map(|view| {
        let (name, query) =
            (viewer.qualified(view.schema, &view.name), definitions::view(&viewer, view, is_pretty(values))?);
        Ok(format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"))
    }))
}

fn routine<'a>(viewer: &Viewer<'a>, values: &[Value]) -> Option<&'a crate::catalog::Routine> {
    viewer.catalog.routine(oid(values)).filter(|routine| viewer.has_schema(routine.schema)).map(|routine| &**routine)
}

fn function_definition(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let (viewer, oid) = (viewer(call), oid(values));
    let built_in = || {
        let (name, arguments, result) =
            (functions::find(oid)?.name(), functions::arguments(oid)?, functions::result(oid)?);
        let head = format!("CREATE OR REPLACE FUNCTION pg_catalog.{name}({arguments})\n RETURNS {result}");
        Some(format!("{head}\n LANGUAGE internal\nAS $function${name}$function$\n"))
    };
    printed(routine(&viewer, values).map(|routine| routines::definition(&viewer, routine)).or_else(built_in).map(Ok))
}

fn function_arguments(call: &Call<'_>, values: &[Value], with_defaults: bool) -> Result<Value> {
    let viewer = viewer(call);
    let own = routine(&viewer, values).map(|routine| routines::arguments(&viewer, routine, with_defaults));
    printed(own.or_else(|| functions::arguments_for(&viewer, oid(values))).map(Ok))
}

/// Parameters are counted from 1, with the outputs.
fn argument_default(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let (viewer, place) = (viewer(call), values[1].as_integer().and_then(|number| usize::try_from(number - 1).ok()));
    let parameter = routine(&viewer, values).zip(place).and_then(|(routine, place)| routine.parameters.get(place));
    printed(parameter.and_then(|parameter| routines::default(&viewer, parameter)).map(Ok))
}

fn function_result(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    let own = routine(&viewer, values).and_then(|routine| routines::result(&viewer, routine));
    printed(own.or_else(|| functions::result(oid(values))).map(Ok))
}

fn function_body(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    printed(routine(&viewer(call), values).and_then(|it| routines::sql_body(&viewer(call), it)).map(Ok))
}

fn is_function_visible(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    truth(describe::is_function_visible(&viewer(call), oid(values)))
}

fn serial_sequence(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let (viewer, name) = (viewer(call), text(values, 1)?);
    let Some(class) = class::find(&viewer, reg::relation(viewer.names(), text(values, 0)?)?) else {
        return Ok(Value::Null);
    };
    let Some(column) = class.live_attributes().find(|attribute| attribute.name == name) else {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", class.name);
        return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
    };
    let mut sequences = viewer.catalog.users_of(class.oid).filter_map(|oid| viewer.catalog.sequence(oid));
    let found = sequences.find(|it| it.owned_by.is_some_and(|owner| usize::from(owner.column.0) + 1 == column.number));
    printed(found.map(|sequence| Ok(viewer.qualified(sequence.schema, &sequence.name))))
}

fn format_type(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let modifier = values.get(1).and_then(Value::as_integer).map(|modifier| modifier as i32);
    printed(values[0].as_integer().map(|oid| Ok(describe::format_type(&viewer(call), oid as u32, modifier))))
}

/// Oids are unique over all catalogs, so the name of the catalog is not needed.
fn description(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let column = match values.get(1) {
        Some(Value::Int4(0)) | Some(Value::Text(_)) | None => None,
        Some(number) => {
            Some(ColumnId(number.as_integer().and_then(|it| u16::try_from(it - 1).ok()).unwrap_or(u16::MAX)))
        }
    };
    Ok(dependencies::comment(&viewer(call), Address { oid: oid(values), column }).map_or(Value::Null, Value::text))
}

fn to_reg(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let name = text(values, 0)?;
    match reg::reg_oid(viewer(call).names(), call.context.session.login_name(), call.result.kind, name) {
        // A number is a name here.
        Ok(oid) if oid != 0 && name.trim().parse::<u32>().is_err() => Ok(Value::Oid(oid)),
        Err(error) if !matches!(error.state().as_str(), "42P01" | "42704" | "42883" | "42725" | "3F000") => Err(error),
        _ => Ok(Value::Null),
    }
}

fn own_temporary_schema(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let viewer = viewer(call);
    let own = viewer.schemas().find(|it| viewer.catalog.is_temporary(it.id));
    Ok(Value::Oid(own.map_or(0, |schema| schema.id.0)))
}

/// For each column of the relation, whether it can be written.
fn updatable(call: &Call<'_>, values: &[Value]) -> Vec<bool> {
    let viewer = viewer(call);
    match viewer.catalog.relation_by_oid(oid(values)) {
        Some(Relation::View(oid)) => viewer.catalog.view(oid).map(|view| definitions::updatable_columns(&viewer, view)),
        Some(Relation::Table(id)) if viewer.catalog.materialized_view(id).is_none() => {
            viewer.catalog.table(id).map(|table| table.columns.iter().map(|column| !column.dropped).collect())
        }
        _ => None,
    }
    .unwrap_or_default()
}

fn updatable_events(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    /// PostgreSQL's bits for UPDATE, INSERT and DELETE.
    const ALL_EVENTS: i32 = 4 | 8 | 16;
    Ok(Value::Int4(if updatable(call, values).contains(&true) { ALL_EVENTS } else { 0 }))
}

fn is_row_security_active(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let session = &call.context.session;
    let table = session.catalog.table(crate::base::ids::TableId(oid(values)));
    Ok(Value::Bool(table.is_some_and(|table| session.catalog.restricts_rows(session.current_role(), table))))
}

fn is_column_updatable(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let position = values[1].as_integer().and_then(|number| usize::try_from(number - 1).ok());
    Ok(Value::Bool(position.is_some_and(|position| updatable(call, values).get(position) == Some(&true))))
}

fn type_list(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let oids = elements(values).iter().filter_map(Value::as_integer);
    Ok(Value::text(Vec::from_iter(oids.map(|oid| describe::format_type(&viewer(call), oid as u32, None))).join(", ")))
}

/// All tables lie in the default tablespace.
fn tablespace_size(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let databases = call.context.session.catalog.databases();
    let sizes = databases.filter_map(|database| describe::database_bytes(call.context, None, database.id.0));
    Ok(match TABLESPACES.iter().position(|tablespace| tablespace.0 == oid(values)) {
        None => Value::Null,
        Some(0) => Value::Int8(sizes.sum()),
        Some(_) => Value::Int8(0),
    })
}

fn index_column_property(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let Some(class::Source::Index(_, index)) = class::find(&viewer(call), oid(values)).map(|class| class.source) else {
        return Ok(Value::Null);
    };
    let place = values[1].as_integer().and_then(|number| usize::try_from(number - 1).ok());
    let Some(part) = place.and_then(|place| index.columns.get(place)) else { return Ok(Value::Null) };
    let is_ordered = index.method_name() == "btree";
    truth(match text(values, 2)?.to_ascii_lowercase().as_str() {
        "asc" => Some(is_ordered && !part.descending),
        "desc" => Some(is_ordered && part.descending),
        "nulls_first" => Some(is_ordered && part.nulls_first),
        "nulls_last" => Some(is_ordered && !part.nulls_first),
        "orderable" | "returnable" | "search_array" | "search_nulls" => Some(is_ordered),
        "distance_orderable" => Some(false),
        _ => None,
    })
}

fn index_property(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    let Some(class::Source::Index(_, index)) = class::find(&viewer(call), oid(values)).map(|class| class.source) else {
        return Ok(Value::Null);
    };
    truth(match text(values, 1)?.to_ascii_lowercase().as_str() {
        "index_scan" | "backward_scan" => Some(matches!(index.method_name(), "btree" | "hash")),
        "clusterable" => Some(index.method_name() == "btree"),
        "bitmap_scan" => Some(false),
        _ => None,
    })
}

/// What CREATE INDEX takes with a method.
fn method_property(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let Some((_, method)) = METHODS.iter().find(|(known, name)| *known == oid(values) && *name != "heap") else {
        return Ok(Value::Null);
    };
    truth(match text(values, 1)?.to_ascii_lowercase().as_str() {
        "can_order" | "can_unique" => Some(*method == "btree"),
        "can_multi_col" => Some(!matches!(*method, "hash" | "spgist")),
        "can_include" => Some(matches!(*method, "btree" | "gist" | "spgist")),
        "can_exclude" => Some(false),
        _ => None,
    })
}

/// The inverse of `pg_size_pretty`.
fn size_bytes(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let written = text(values, 0)?.trim();
    let (number, unit) = written.split_at(written.trim_end_matches(char::is_alphabetic).len());
    let units = SIZE_UNITS;
    let power = if unit.is_empty() || unit.eq_ignore_ascii_case("b") {
        Some(0)
    } else {
        units.iter().position(|known| known.eq_ignore_ascii_case(unit))
    };
    let (Some(power), number) = (power, number.trim()) else { return Err(invalid_size(written)) };
    let bytes = match (number.parse::<i64>(), number.parse::<f64>()) {
        (Ok(whole), _) => i128::from(whole) << (10 * power),
        (_, Ok(fraction)) if fraction.is_finite() => (fraction * (1_u64 << (10 * power)) as f64).round() as i128,
        _ => return Err(invalid_size(written)),
    };
    i64::try_from(bytes)
        .map(Value::Int8)
        .map_err(|_| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range"))
}

fn invalid_size(written: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid size: \"{written}\""))
        .with_hint("Valid units are bytes, kB, MB, GB, TB and PB.")
}

fn default_acl(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    Ok(acl::items(call.context, &acl::initial(text(values, 0)?, RoleId(oid(&values[1..])))?))
}

fn elements(values: &[Value]) -> &[Value] {
    if let [Value::Array(array), ..] = values { &array.values } else { &[] }
}

fn record<const N: usize>(fields: [Value; N]) -> Value {
    Value::Record(fields.into())
}

fn explode(call: &Call<'_>, values: &[Value]) -> Result<Rows> {
    let mut rows = Vec::new();
    for item in elements(values).iter().filter_map(Value::as_text) {
        let grant = acl::parse(call.context, item)?;
        rows.extend(grant.privileges.each().map(|(privilege, name, _)| {
            let is_grantable = Value::Bool(grant.grantable.contains(privilege));
            record([Value::Oid(grant.grantor.0), Value::Oid(grant.grantee.0), Value::text(name), is_grantable])
        }));
    }
    Ok(rows_of(rows))
}

fn options(_: &Call<'_>, values: &[Value]) -> Result<Rows> {
    let row = |option: &str| match option.split_once('=') {
        Some((name, value)) => record([Value::text(name), Value::text(value)]),
        None => record([Value::text(option), Value::Null]),
    };
    Ok(rows_of(elements(values).iter().filter_map(Value::as_text).map(row).collect()))
}

fn expand_array(_: &Call<'_>, values: &[Value]) -> Result<Rows> {
    Ok(rows_of(elements(values).iter().zip(1..).map(|(value, n)| record([value.clone(), Value::Int4(n)])).collect()))
}

fn dump_rows(call: &Call<'_>, values: &[Value]) -> Result<Rows> {
    let is_true = |place: usize| matches!(values.get(place), Some(Value::Bool(true)));
    let steps = dump::steps(call.context, dump::Contents { rows: is_true(0), owners: is_true(1) })?;
    let row =
        |step: Step| record([Value::text(step.action.name()), Value::text(step.statement), Value::text(step.query)]);
    Ok(rows_of(steps.into_iter().map(row).collect()))
}

fn keyword_rows(_: &Call<'_>, _: &[Value]) -> Result<Rows> {
    let rows = keywords::all().map(|(word, category, needs_as)| {
        let (code, meaning) = match category {
            Category::Unreserved => ("U", "unreserved"),
            Category::ColumnName => ("C", "unreserved (cannot be function or type name)"),
            Category::FunctionName => ("T", "reserved (can be function or type name)"),
            Category::Reserved => ("R", "reserved"),
        };
        let label = Value::text(if needs_as { "requires AS" } else { "can be bare label" });
        record([Value::text(word), Value::text(code), Value::Bool(!needs_as), Value::text(meaning), label])
    });
    Ok(rows_of(rows.collect()))
}
