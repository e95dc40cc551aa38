//! CREATE and ALTER of functions and procedures.

use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, DeclaredType, RowField, TypeKind},
    },
    catalog::{
        Object, StoredSql,
        routine::{BodyForm, ParameterMode, Routine, RoutineLanguage, RoutineParameter},
    },
    error::{Error, Result},
    sql::{
        access::Need,
        bind::{self, Bound, overloads, routine_sql},
        edit::{CatalogEdit, Editor, dependent_indexes},
        expr::cast::is_assignable,
        parse::{self, body},
        plan::Field,
        resolve::types,
        settings::{self, EXTRA_ERRORS, EXTRA_WARNINGS, ExtraCheck, ExtraChecks},
        syntax::{
            routine::{AlterRoutine, CreateRoutine, RoutineOptions, SettingClause, WrittenParameter, WrittenType},
            variables::Resolution,
        },
        utility::Utility,
    },
};

const PARAMETERS_MAX: usize = 100;

impl CatalogEdit for CreateRoutine {
    fn tag(&self) -> &'static str {
        if self.is_procedure { "CREATE PROCEDURE" } else { "CREATE FUNCTION" }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let mut routine = self.described(edit)?;
        self.options.apply(edit, &mut routine)?;
        check_parameters(&routine)?;
        check_types(&routine)?;
        for parameter in &mut routine.parameters {
            if let Some(default) = &mut parameter.default {
                *default = routine_sql::store_default(default.text(), parameter.declared.data_type, &edit.bind())?;
            }
        }
        let same = edit
            .catalog
            .routines_named(routine.schema, &routine.name)
            .find(|old| old.signature() == routine.signature());
        let old = same.cloned();
        routine.oid = match &old {
            Some(old) if self.replaces => {
                edit.require_owner(Object::Routine(old.oid))?;
                check_replacement(old, &routine).map(|()| old.oid)?
            }
            Some(_) => {
                let message = format!("function \"{}\" already exists with same argument types", routine.name);
                return Err(Error::new(SqlState::DUPLICATE_FUNCTION, message).with_hint("Use CREATE OR REPLACE."));
            }
            None => edit.catalog.next_oid_in(routine.schema),
        };
        let oid = routine.oid;
        // Before its body is checked, which may call it.
        edit.catalog.put_routine(routine.clone());
        if old.is_none() {
            edit.adopt(Object::Routine(routine.oid));
        }
        let is_standard = routine.body_form != BodyForm::Quoted;
        if is_standard || (edit.session().settings)("check_function_bodies").as_deref() != Some("off") {
            let uses = check_body(edit, &routine).map_err(Error::without_position)?;
            if is_standard {
                let bound = with_meanings(edit, Routine { uses, ..routine }).map_err(Error::without_position)?;
                edit.catalog.put_routine(bound);
            }
        }
        dependent_indexes::follow_definition(edit, oid);
        Ok(())
    }
}

impl CreateRoutine {
    fn described(&self, edit: &mut Editor<'_>) -> Result<Routine> {
        let schema = edit.creation_schema(&self.name, false)?;
        let parameters = declared_parameters(edit, &self.parameters)?;
        let outputs: Vec<DeclaredType> =
            parameters.iter().filter(|it| it.mode.is_output()).map(|it| it.declared).collect();
        let implied = match outputs.as_slice() {
            [] => self.is_procedure.then(|| DataType::of(TypeKind::Void).into()),
            [only] if !self.is_procedure => Some(*only),
            _ => Some(DataType::of(TypeKind::Record).into()),
        };
        let written = self.result.as_ref().map(|written| declared_type(edit, written)).transpose()?;
        let result = implied.or(written).ok_or_else(|| invalid("function result type must be specified"))?;
        if written.is_some_and(|written| written.oid() != result.oid()) {
            return Err(invalid(format!(
                "function result type must be {} because of OUT parameters",
                result.data_type
            )));
        }
        let plain = Routine::new(schema, self.name.name.clone(), self.language, self.body.clone(), result);
        Ok(Routine { is_procedure: self.is_procedure, parameters, returns_set: self.returns_set, ..plain })
    }
}

impl CatalogEdit for AlterRoutine {
    fn tag(&self) -> &'static str {
        match self.is_procedure {
            Some(true) => "ALTER PROCEDURE",
            Some(false) => "ALTER FUNCTION",
            None => "ALTER ROUTINE",
        }
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let parameters = self.parameters.as_ref().map(|written| declared_parameters(edit, written)).transpose()?;
        let inputs = |all: Vec<RoutineParameter>| {
            Vec::from_iter(all.iter().filter(|it| it.mode.is_input()).map(|it| it.declared.oid()))
        };
        let (name, signature) = (&self.name, parameters.map(inputs));
        let named =
            edit.schemas_for(name)?.into_iter().flat_map(|schema| edit.catalog.routines_named(schema, &name.name));
        let found: Vec<_> =
            named.filter(|it| signature.as_ref().is_none_or(|wanted| it.signature() == *wanted)).collect();
        let Some(mut routine) = found.first().map(|routine| Routine::clone(routine)) else {
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {name} does not exist")));
        };
        if found.iter().any(|other| other.signature() != routine.signature()) {
            return Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("function name \"{name}\" is not unique"))
                .with_hint("Specify the argument list to select the function unambiguously."));
        }
        if self.is_procedure == Some(!routine.is_procedure) {
            let kind = if routine.is_procedure { "function" } else { "procedure" };
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not a {kind}")));
        }
        edit.require_owner(Object::Routine(routine.oid))?;
        self.options.apply(edit, &mut routine)?;
        let oid = routine.oid;
        edit.catalog.put_routine(routine);
        dependent_indexes::follow_definition(edit, oid);
        Ok(())
    }
}

impl RoutineOptions {
    fn apply(&self, edit: &Editor<'_>, routine: &mut Routine) -> Result<()> {
        let RoutineOptions { volatility, is_strict, is_security_definer, is_leakproof, parallel, cost, rows, .. } =
            *self;
        let is_for_functions = volatility.is_some() || is_strict.or(is_leakproof).is_some() || parallel.is_some();
        if routine.is_procedure && (is_for_functions || cost.or(rows).is_some()) {
            return Err(invalid("invalid attribute in procedure definition"));
        }
        if is_leakproof == Some(true) && !edit.catalog.roles().is_superuser(edit.role()) {
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "only superuser can define a leakproof function"));
        }
        if rows.is_some() && !routine.returns_set {
            let message = "ROWS is not applicable when function does not return a set";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        routine.volatility = volatility.unwrap_or(routine.volatility);
        routine.is_strict = is_strict.unwrap_or(routine.is_strict);
        routine.is_security_definer = is_security_definer.unwrap_or(routine.is_security_definer);
        routine.is_leakproof = is_leakproof.unwrap_or(routine.is_leakproof);
        routine.parallel = parallel.unwrap_or(routine.parallel);
        (routine.cost, routine.rows) = (cost.or(routine.cost), rows.or(routine.rows));
        for clause in &self.settings {
            let (name, value) = setting(edit, clause)?;
            routine.settings.retain(|(old, _)| name.as_ref().is_some_and(|name| !old.eq_ignore_ascii_case(name)));
            routine.settings.extend(name.zip(value));
        }
        Ok(())
    }
}

/// The name and value of a clause. RESET has no value, and RESET ALL no name.
fn setting(edit: &Editor<'_>, clause: &SettingClause) -> Result<(Option<String>, Option<String>)> {
    let (name, value) = match clause {
        SettingClause::FromCurrent(name) => (Some(name.clone()), (edit.session().settings)(name)),
        SettingClause::Statement(text) => {
            let bound =
                parse::script(text)?.first().map(|parsed| bind::statement(parsed, &edit.bind(), &[])).transpose()?;
            match bound.map(|statement| statement.bound) {
                Some(Bound::Utility(Utility::Set { name, value, .. })) => (Some(name), value),
                Some(Bound::Utility(Utility::Reset(name))) => (name, None),
                _ => return Err(Error::unsupported("this form of SET in a function's definition")),
            }
        }
    };
    let is_known = |name: &String| name.contains('.') || settings::definition(name).is_some();
    match name.as_ref().filter(|name| !is_known(name)) {
        Some(name) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\"")))
        }
        None => Ok((name, value)),
    }
}

fn declared_parameters(edit: &Editor<'_>, written: &[WrittenParameter]) -> Result<Vec<RoutineParameter>> {
    if written.len() > PARAMETERS_MAX {
        let message = format!("functions cannot have more than {PARAMETERS_MAX} arguments");
        return Err(Error::new(SqlState::TOO_MANY_ARGUMENTS, message));
    }
    let declared = |WrittenParameter { name, mode, written, default }: &WrittenParameter| {
        let declared = declared_type(edit, written)?;
        Ok(RoutineParameter {
            name: name.clone(),
            mode: *mode,
            declared,
            default: default.as_deref().map(StoredSql::from),
        })
    };
    written.iter().map(declared).collect()
}

/// As in PostgreSQL, a signature keeps no length or precision.
fn declared_type(edit: &Editor<'_>, written: &WrittenType) -> Result<DeclaredType> {
    let declared = match written {
        WrittenType::Named(text) => {
            let parsed = types::parse_type(&edit.catalog, edit.session().database, edit.session().search_path, text);
            edit.catalog.nameable_type(edit.role(), parsed.map_err(Error::without_position)?)?
        }
        WrittenType::Column(table, name) => {
            let table = edit.table(table)?;
            let Some((_, column)) = table.column_by_name(name) else {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
            };
            DeclaredType { data_type: column.data_type, domain: column.domain }
        }
    };
    Ok(if declared.domain.is_some() { declared } else { declared.data_type.bare().into() })
}

fn check_parameters(routine: &Routine) -> Result<()> {
    let (mut has_default, mut has_variadic) = (false, false);
    for (place, parameter) in routine.parameters.iter().enumerate() {
        let (mode, data_type) = (parameter.mode, parameter.declared.data_type);
        let is_alike = |other: &RoutineParameter| {
            other.mode.is_input() && mode.is_input() || other.mode.is_output() && mode.is_output()
        };
        let mut earlier = routine.parameters[..place].iter().filter(|other| is_alike(other));
        if let Some(name) = parameter.name.as_ref().filter(|_| earlier.any(|other| other.name == parameter.name)) {
            return Err(invalid(format!("parameter name \"{name}\" used more than once")));
        }
        if !mode.is_input() && parameter.default.is_some() {
            return Err(invalid("only input parameters can have default values"));
        }
        if !mode.is_input() && !routine.is_procedure {
            continue;
        }
        if has_variadic {
            return Err(invalid("VARIADIC parameter must be the last input parameter"));
        }
        if has_default && parameter.default.is_none() {
            return Err(invalid("input parameters after one with a default value must also have defaults"));
        }
        (has_default, has_variadic) = (parameter.default.is_some(), mode == ParameterMode::Variadic);
        if has_variadic
            && !data_type.array
            && !matches!(data_type.kind, TypeKind::AnyArray | TypeKind::AnyCompatibleArray)
        {
            return Err(invalid("VARIADIC parameter must be an array"));
        }
    }
    Ok(())
}

fn check_types(routine: &Routine) -> Result<()> {
    let (result, is_sql) = (routine.result.data_type, routine.language == RoutineLanguage::Sql);
    let kind_of = |parameter: &RoutineParameter| parameter.declared.data_type.kind;
    let is_odd = |kind: TypeKind| kind.is_pseudo() && !kind.is_polymorphic() && kind != TypeKind::Record;
    let (state, language) = match is_sql {
        true => (SqlState::INVALID_FUNCTION_DEFINITION, "SQL"),
        false => (SqlState::FEATURE_NOT_SUPPORTED, "PL/pgSQL"),
    };
    if let Some(kind) = routine.parameters.iter().map(kind_of).find(|kind| is_odd(*kind)) {
        return Err(Error::new(state, format!("{language} functions cannot accept type {}", DataType::of(kind))));
    }
    let is_trigger = result.kind == TypeKind::Trigger && !is_sql && !routine.returns_set;
    if is_odd(result.kind) && result.kind != TypeKind::Void && !is_trigger {
        return Err(Error::new(state, format!("{language} functions cannot return type {result}")));
    }
    if is_trigger && !routine.parameters.is_empty() {
        return Err(invalid("trigger functions cannot have declared arguments")
            .with_hint("The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead."));
    }
    let is_open = routine.outputs().map(kind_of).chain([result.kind]).any(TypeKind::is_polymorphic);
    if is_open && !routine.inputs().map(kind_of).any(TypeKind::is_polymorphic) {
        return Err(invalid("cannot determine result data type")
            .with_detail("A polymorphic result requires at least one polymorphic input."));
    }
    Ok(())
}

fn check_replacement(old: &Routine, new: &Routine) -> Result<()> {
    let refusal = |message: String| Err(invalid(message).with_hint(format!("Use DROP FUNCTION {} first.", old.name)));
    if old.is_procedure != new.is_procedure {
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "cannot change routine kind"));
    }
    let result = |routine: &Routine| (routine.result.oid(), routine.returns_set, overloads::result_type(routine, None));
    if result(old) != result(new) {
        return refusal("cannot change return type of existing function".into());
    }
    for (old, new) in old.inputs().zip(new.inputs()) {
        if let Some(name) = old.name.as_ref().filter(|_| old.name != new.name) {
            return refusal(format!("cannot change name of input parameter \"{name}\""));
        }
        if old.default.is_some() && new.default.is_none() {
            return refusal("cannot remove parameter defaults from existing function".into());
        }
    }
    Ok(())
}

/// Gives the oids of the tables and functions that a SQL body uses.
fn check_body(edit: &mut Editor<'_>, routine: &Routine) -> Result<Vec<u32>> {
    if routine.language == RoutineLanguage::PlPgSql {
        return check_shadowing(edit, &body::program(routine)?.shadowing).map(|()| Vec::new());
    }
    let statements = body::statements_with(routine, Resolution::Defining)?;
    let Some(types) = body::input_types(routine) else { return Ok(Vec::new()) };
    let (mut uses, mut last) = (Vec::new(), None);
    for parsed in &statements {
        let mut statement = bind::statement(parsed, &edit.bind(), &types)?;
        if statement.parameters.len() > types.len() {
            let message = format!("there is no parameter ${}", statement.parameters.len());
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        uses.extend(statement.dependencies.iter().map(|(table, _)| table.0));
        let called = |need: &Need| if let Need::Routine { oid, .. } = *need { Some(oid) } else { None };
        uses.extend(statement.needs.iter().filter_map(called).filter(|oid| *oid != routine.oid));
        last = Some(statement.bound.take_fields());
    }
    check_result(edit, routine, &last.unwrap_or_default()).map(|()| uses)
}

/// Reports variables that hide others, if `plpgsql.extra_errors` or `plpgsql.extra_warnings` asks for that.
fn check_shadowing(edit: &mut Editor<'_>, names: &[String]) -> Result<()> {
    let [fails, warns] = [EXTRA_ERRORS, EXTRA_WARNINGS].map(|setting| {
        let checks = (edit.session().settings)(setting).and_then(|value| ExtraChecks::parse(&value));
        checks.is_some_and(|checks| checks.has(ExtraCheck::ShadowedVariables))
    });
    for name in names.iter().filter(|_| fails || warns) {
        let message = format!("variable \"{name}\" shadows a previously defined variable");
        let found = Error::new(SqlState::DUPLICATE_ALIAS, message);
        if fails {
            return Err(found);
        }
        edit.effects.warnings.push(found);
    }
    Ok(())
}

/// Records what the names of a SQL-standard body mean.
fn with_meanings(edit: &Editor<'_>, routine: Routine) -> Result<Routine> {
    let Some(types) = body::input_types(&routine) else { return Ok(routine) };
    let Some(meanings) = routine_sql::record_body(&body::statements(&routine)?, &types, &edit.bind())? else {
        return Ok(routine);
    };
    Ok(routine.with_meanings(meanings))
}

/// Whether the last statement of a SQL body gives what the function returns.
fn check_result(edit: &Editor<'_>, routine: &Routine, given: &[Field]) -> Result<()> {
    let result = overloads::result_type(routine, None);
    let fits = |from: DataType, to: DataType| {
        // A literal without a type has become text, and in RETURN it may be read as anything.
        is_assignable(from, to)
            || from.kind.is_row() && to.kind.is_row()
            || from.kind == TypeKind::Text && routine.body_form == BodyForm::Return
    };
    let fields = result.shape().or_else(|| edit.catalog.row_fields(result)).filter(|_| !result.array);
    let live = |fields: &[RowField]| Vec::from_iter(fields.iter().filter(|it| !it.dropped).map(|it| it.data_type));
    let is_right = match (given, fields.as_deref().map(live)) {
        _ if result.kind == TypeKind::Void => true,
        ([], _) => false,
        ([only], _) if fits(only.data_type, result) => true,
        (_, Some(wanted)) => {
            wanted.len() == given.len() && given.iter().zip(wanted).all(|(field, to)| fits(field.data_type, to))
        }
        (_, None) => result.kind == TypeKind::Record,
    };
    if is_right {
        return Ok(());
    }
    let types = Vec::from_iter(given.iter().map(|field| field.data_type.to_string())).join(", ");
    Err(invalid(format!("return type mismatch in function declared to return {result}"))
        .with_detail(format!("Its final statement returns ({types}).")))
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
}
