//! The body of a routine, parsed.

use crate::{
    base::types::{DataType, TypeKind},
    catalog::{BodyForm, Routine, RoutineParameter, StoredSql},
    error::Result,
    sql::{
        parse::{
            Parsed, Script,
            plpgsql::{self, Header},
        },
        syntax::{
            program::{Program, TRIGGER_VARIABLES},
            variables::{Resolution, VariableName, Variables},
        },
    },
};

/// The statements of a SQL routine. Their parameters are its inputs.
pub fn statements(routine: &Routine) -> Result<Vec<Parsed>> {
    let resolution = match &routine.meanings {
        Some(meanings) => Resolution::Recorded(StoredSql::new(&routine.body, meanings.clone())),
        None if routine.body_form != BodyForm::Quoted && input_types(routine).is_some() => Resolution::Trusted,
        None => Resolution::Checked,
    };
    statements_with(routine, resolution)
}

/// The types of the parameters of its statements; `None` if only a call decides them.
pub fn input_types(routine: &Routine) -> Option<Vec<Option<DataType>>> {
    routine.inputs().map(|it| it.declared.data_type).map(|it| (!it.kind.is_pseudo()).then_some(Some(it))).collect()
}

/// [`statements`] with another resolution than their own.
pub fn statements_with(routine: &Routine, resolution: Resolution) -> Result<Vec<Parsed>> {
    let label = routine.meanings.as_ref().and_then(|it| it.routine_name.as_ref()).unwrap_or(&routine.name);
    let name = |parameter: &RoutineParameter| VariableName {
        label: Some(label.clone()),
        name: parameter.name.clone().unwrap_or_default(),
    };
    let variables = Variables { list: routine.inputs().map(name).collect(), resolution, ..Variables::default() };
    let mut script = match routine.body_form {
        BodyForm::Return => Script::with_variables(&format!("SELECT {}", routine.body), variables)?,
        BodyForm::Quoted | BodyForm::Atomic => Script::with_variables(&routine.body, variables)?,
    };
    let all: Result<Vec<Parsed>> = std::iter::from_fn(|| script.next().transpose()).collect();
    Ok(all?.into_iter().filter(|parsed| !parsed.is_empty()).collect())
}

/// The program of a PL/pgSQL routine. Its first variables are all its parameters, or those of a trigger.
pub fn program(routine: &Routine) -> Result<Program> {
    let (result, has_outputs) = (routine.result.data_type.kind, routine.outputs().next().is_some());
    let parameters = match result {
        TypeKind::Trigger => TRIGGER_VARIABLES.to_vec(),
        _ => routine.parameters.iter().map(|parameter| parameter.name.as_deref().unwrap_or_default()).collect(),
    };
    let returns_value = result != TypeKind::Void && !routine.returns_set && !has_outputs;
    let header =
        Header { name: &routine.name, parameters, returns_value, returns_set: routine.returns_set, has_outputs };
    plpgsql::parse(&routine.body, &header)
}
