//! The built-in functions that GRANT and REVOKE name. The catalog has an object only for those whose privileges were changed.

use super::Edit;
use crate::{
    base::{ids::SchemaId, sqlstate::SqlState},
    catalog::Object,
    error::{Error, Result},
    sql::{
        builtin::functions::{BuiltIn, built_in},
        resolve::Finder,
        syntax::target::Target,
        system::functions,
    },
};

/// The object for a function, which is created if need be. Fails with `missing` if there is no such function.
pub(super) fn secure(edit: &mut Edit<'_>, target: &Target, missing: Error) -> Result<Object> {
    let (function, extension) = find(Finder { catalog: &edit.catalog, session: edit.scope }, target, missing)?;
    object_of(edit, function, extension)
}

/// The objects for the functions of the extensions in a schema.
pub(super) fn secure_all_in(edit: &mut Edit<'_>, schema: SchemaId) -> Result<Vec<Object>> {
    let installed = |function: BuiltIn| {
        let extension = edit.catalog.extension_named(edit.scope.database, function.definition.extension?)?;
        (extension.schema == schema && !function.is_operator()).then_some((function, extension.oid))
    };
    let functions = Vec::from_iter(built_in().filter_map(installed));
    functions.into_iter().map(|(function, extension)| object_of(edit, function, Some(extension))).collect()
}

fn object_of(edit: &mut Edit<'_>, function: BuiltIn, extension: Option<u32>) -> Result<Object> {
    let object = edit.catalog.secure_function(edit.scope.database, function.key(), extension);
    object.ok_or_else(|| Error::new(SqlState::INVALID_CATALOG_NAME, "the database of this session was dropped"))
}

/// Removes the objects that a role without the grant option has created by naming their functions.
pub(super) fn forget_unchanged(edit: &mut Edit<'_>) {
    edit.catalog.forget_secured_functions(edit.scope.database, |catalog, function| {
        catalog.changed_acl(Object::Routine(function.oid)).is_none()
    });
}

/// A function, and the oid of its extension.
fn find(finder: Finder<'_>, target: &Target, missing: Error) -> Result<(BuiltIn, Option<u32>)> {
    let (name, schemas) = (&target.name, finder.schemas_for(&target.name)?);
    let visible = |function: BuiltIn| match function.definition.extension {
        Some(extension) => {
            let installed = finder.catalog.extension_named(finder.session.database, extension)?;
            // A call finds it whatever the search path is.
            (name.schema.is_none() || schemas.contains(&installed.schema)).then_some((function, Some(installed.oid)))
        }
        None => name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog").then_some((function, None)),
    };
    let named = built_in().filter(|it| it.name() == name.name && !it.is_operator());
    let overloads: Vec<_> = named.filter_map(visible).collect();
    let lists = Vec::from_iter(overloads.iter().filter_map(|(it, _)| functions::arguments(it.oid)));
    let hint = format!("Give one of these argument lists: ({}).", lists.join("), ("));
    match (&overloads[..], &target.arguments) {
        ([], _) => Err(missing),
        ([only], None) => Ok(*only),
        (_, None) => {
            Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("function name \"{name}\" is not unique"))
                .with_hint(hint))
        }
        (_, Some(arguments)) => {
            let inputs = arguments.iter().filter(|(_, is_input)| *is_input);
            let types = inputs.map(|(tree, _)| Ok(finder.declared_type(tree)?.oid())).collect::<Result<Vec<u32>>>()?;
            overloads.iter().find(|(it, _)| it.argument_oids() == types).copied().ok_or_else(|| missing.with_hint(hint))
        }
    }
}
