//! The items for extensions, types, sequences, routines and views.

use super::{
    Action, Dump, Step, access, block,
    order::{Key, Phase, Placeholder},
    rows, tables,
};
use crate::{
    base::{
        ids::RoleId,
        search::tokens::KINDS,
        types::{DeclaredType, TypeKind},
    },
    catalog::{
        Address, BodyForm, Defaults, Dependency, Domain, Extension, Object, Routine, Sequence, SequenceOptions,
        TypeDefinition, UserType, View,
        text_search::{self, SearchObject},
    },
    error::{Error, Result},
    sql::{
        bind::stored::Row,
        names::quote,
        resolve,
        system::{
            self, Viewer,
            class::{self, Class},
            constraints::{Constraint, Kind},
            definitions::{self, literal},
            routines,
        },
    },
};

pub fn extension(dump: &mut Dump<'_>, extension: &Extension) {
    let (name, schema) = (quote(&extension.name), quote(dump.viewer.schema_name(extension.schema)));
    dump.create(Phase::Schemas, extension.oid, format!("CREATE EXTENSION IF NOT EXISTS {name} WITH SCHEMA {schema}"));
    dump.comment(Address::of(extension.oid), &format!("EXTENSION {name}"));
    if dump.contents.owners && dump.viewer.catalog.owner(Object::Extension(extension.oid)) != RoleId::ADMINISTRATOR {
        dump.warn(format!("extension {name} will belong to the role that restores it"));
    }
}

/// It precedes all routines, whose bodies may name it.
pub fn search_object(dump: &mut Dump<'_>, found: &SearchObject) {
    let viewer = dump.viewer;
    let target = format!("{} {}", found.kind_name().to_uppercase(), viewer.qualified(found.schema, &found.name));
    describe(dump, Object::TextSearch(found.oid), &target);
    let options = match text_search::dictionary(viewer.catalog, found.oid) {
        Some(dictionary) => {
            let template = format!("TEMPLATE = {}", if dictionary.stemmer.is_some() { "snowball" } else { "simple" });
            [vec![template], system::text_search::options(dictionary)].concat().join(", ")
        }
        None => "PARSER = \"default\"".to_owned(),
    };
    let item = dump.create(Phase::Sequences, found.oid, format!("CREATE {target} ({options})"));
    let mappings = KINDS.into_iter().zip(text_search::mappings(viewer.catalog, found.oid).unwrap_or_default());
    for ((_, alias, _), dictionaries) in mappings.filter(|(_, dictionaries)| !dictionaries.is_empty()) {
        let name = |oid| resolve::text_search::name(viewer.names(), TypeKind::Regdictionary, oid);
        let names: Vec<String> = dictionaries.into_iter().filter_map(name).collect();
        item.steps.push(Step::print(format!(
            "ALTER {target} ADD MAPPING FOR {} WITH {}",
            quote(alias),
            names.join(", ")
        )));
    }
}

pub fn collation(dump: &mut Dump<'_>, found: &crate::catalog::collation::UserCollation) {
    let (target, locale) = (format!("COLLATION {}", dump.viewer.qualified(found.schema, &found.name)), &found.locale);
    let options = match &locale.name {
        Some(name) => format!("provider = {}, locale = {}", locale.provider.name(), literal(name)),
        None => format!("lc_collate = {}, lc_ctype = {}", literal(&locale.collate), literal(&locale.ctype)),
    };
    // Before all that can name it.
    dump.create(Phase::Schemas, found.oid, format!("CREATE {target} ({options})"));
    access::owner(dump, Object::Collation(found.oid), &target);
    dump.comment(Address::of(found.oid), &target);
}

/// A type with its collation.
pub fn collated_type(viewer: &Viewer<'_>, declared: DeclaredType) -> String {
    viewer.type_name(declared) + &viewer.names().collate_clause(declared.data_type.collation())
}

fn class_of<'a>(viewer: &Viewer<'a>, oid: u32) -> Result<Class<'a>> {
    class::find(viewer, oid).ok_or_else(|| Error::internal(format!("relation {oid} is not in the catalog")))
}

/// The owner, privileges and comment of an object that all three statements name alike.
fn describe(dump: &mut Dump<'_>, object: Object, target: &str) {
    access::owner(dump, object, target);
    access::privileges(dump, object, target);
    dump.comment(Address::of(object.oid()), target);
}

pub fn user_type(dump: &mut Dump<'_>, found: &UserType) -> Result<()> {
    let viewer = dump.viewer;
    let name = viewer.qualified(found.schema, &found.name);
    describe(dump, Object::Type(found.oid), &format!("TYPE {name}"));
    let definition = match &found.definition {
        TypeDefinition::Domain(it) => return domain(dump, found, it, &name),
        TypeDefinition::Enum(labels) => {
            format!("ENUM ({})", Vec::from_iter(labels.iter().map(|it| literal(&it.label))).join(", "))
        }
        TypeDefinition::Composite(_) => {
            let class = class_of(viewer, found.oid)?;
            tables::column_details(dump, &class, &name)?;
            let fields =
                class.live_attributes().map(|it| format!("{} {}", quote(&it.name), collated_type(viewer, it.declared)));
            format!("({})", Vec::from_iter(fields).join(", "))
        }
    };
    dump.create(Phase::Types, found.oid, format!("CREATE TYPE {name} AS {definition}")).steps[0].action =
        Action::PrintChecked;
    Ok(())
}

/// Its default and constraints are added afterwards, since they may call routines that use the domain.
fn domain(dump: &mut Dump<'_>, found: &UserType, domain: &Domain, name: &str) -> Result<()> {
    let (viewer, not_null) = (dump.viewer, if domain.not_null { " NOT NULL" } else { "" });
    let statement = format!("CREATE DOMAIN {name} AS {}{not_null}", collated_type(viewer, domain.base));
    dump.create(Phase::Types, found.oid, statement).needs =
        domain.base.dependency().into_iter().map(Key::Created).collect();
    if let Some(default) = &domain.default {
        let text = definitions::expression(viewer, default, Row::None, Some(domain.base.data_type), false)?;
        let after = [dump.needs_of(found.oid), vec![found.oid]].concat();
        dump.add(Phase::Types, &after, format!("ALTER DOMAIN {name} SET DEFAULT {text}"));
    }
    for check in &domain.checks {
        let kind = Kind::Domain(found, domain, check);
        let constraint = Constraint { oid: check.oid, schema: found.schema, name: &check.name, kind };
        let (own, text) = (quote(&check.name), definitions::constraint(viewer, &constraint, false)?);
        let phase = if check.validated { Phase::Types } else { Phase::Constraints };
        dump.create(phase, check.oid, format!("ALTER DOMAIN {name} ADD CONSTRAINT {own} {text}"));
        dump.comment(Address::of(check.oid), &format!("CONSTRAINT {own} ON DOMAIN {name}"));
    }
    Ok(())
}

pub fn sequence(dump: &mut Dump<'_>, sequence: &Sequence) {
    let (viewer, oid) = (dump.viewer, sequence.oid);
    let name = viewer.qualified(sequence.schema, &sequence.name);
    let target = format!("SEQUENCE {name}");
    let SequenceOptions { data_type, start, increment, min, max, cache, cycle, is_ordered } = sequence.options;
    let is_default = viewer.catalog.database_by_id(viewer.database).is_some_and(|it| it.defaults == Defaults::Postgres);
    let order = match (is_ordered, is_default) {
        (true, _) => " ORDER",
        (false, true) => " NO ORDER",
        (false, false) => "",
    };
    let options = format!(
        "AS {} START WITH {start} INCREMENT BY {increment} MINVALUE {min} MAXVALUE {max} CACHE {cache}{}{order}",
        viewer.type_name(DeclaredType { data_type, domain: None }),
        if cycle { " CYCLE" } else { "" }
    );
    if sequence.owned_by.as_ref().is_none_or(|by| !by.is_identity) {
        dump.create(Phase::Sequences, oid, format!("CREATE {target} {options}")).needs.clear();
    }
    if let Some(by) = &sequence.owned_by
        && let Some(table) = viewer.catalog.table(by.table)
    {
        let (holder, column) =
            (viewer.qualified(table.schema, &table.name), definitions::column_name(table, by.column));
        if by.is_identity {
            // ALWAYS follows the rows. The type of the sequence may differ from the column's, which only ALTER can say.
            let add = format!(
                "ALTER TABLE {holder} ALTER COLUMN {column} ADD GENERATED BY DEFAULT AS IDENTITY (SEQUENCE NAME {name})"
            );
            dump.create(Phase::Relations, oid, add)
                .steps
                .push(Step::print(format!("ALTER {target} {options} RESTART")));
        } else {
            dump.add(Phase::Relations, &[oid, table.id.0], format!("ALTER {target} OWNED BY {holder}.{column}"));
        }
    } else {
        access::owner(dump, Object::Sequence(oid), &target);
    }
    access::privileges(dump, Object::Sequence(oid), &target);
    dump.comment(Address::of(oid), &target);
    rows::sequence_value(dump, oid, &name);
}

/// psql finds the end of this statement by counting BEGIN, CASE and END, even where they are names. After a miscount it would
/// read rows as commands, so a statement with more of these words than its body's own two is quoted.
fn create_routine(viewer: &Viewer<'_>, routine: &Routine) -> String {
    // Without OR REPLACE a restore into a database that is in use fails before it changes a routine there.
    let statement = routines::definition(viewer, routine).replacen(" OR REPLACE", "", 1);
    let count = |text: &str, word: &str| {
        text.split(|it: char| !it.is_ascii_alphabetic() && it != '_').filter(|it| it.eq_ignore_ascii_case(word)).count()
    };
    let is_plain = match routine.body_form {
        BodyForm::Quoted => count(&statement, "begin") == count(&routine.body, "begin"),
        BodyForm::Return => count(&statement, "begin") == 0,
        BodyForm::Atomic => ["begin", "case", "end"].map(|word| count(&statement, word)) == [1, 0, 1],
    };
    if is_plain { statement } else { block(&format!("EXECUTE {}", literal(&statement))) }
}

pub fn routine(dump: &mut Dump<'_>, routine: &Routine) {
    let (viewer, oid) = (dump.viewer, routine.oid);
    let creation = |it: &Routine| create_routine(viewer, it);
    if routine.body_form == BodyForm::Quoted {
        dump.create(Phase::Routines, oid, creation(routine));
    } else {
        // Such a body may name the routine itself, or objects that need it.
        let (body, body_form) = ("SELECT NULL".to_owned(), BodyForm::Quoted);
        let empty = Routine { body, body_form, uses: Vec::new(), meanings: None, ..routine.clone() };
        let needs = empty.dependencies().iter().map(|it| it.on.oid).collect();
        let item = dump.create(Phase::Routines, oid, creation(routine));
        item.needs.extend(routine.dependencies().iter().map(|it| Key::Created(it.on.oid)));
        item.placeholder = Some(Placeholder { needs, statement: Some(creation(&empty)) });
        rows::refresh(dump, oid, None);
    }
    let kind = if routine.is_procedure { "PROCEDURE" } else { "FUNCTION" };
    let (name, arguments) =
        (viewer.qualified(routine.schema, &routine.name), routines::arguments(viewer, routine, false));
    describe(dump, Object::Routine(oid), &format!("{kind} {name}({arguments})"));
}

/// The column names of a view, and its query.
pub fn view_parts(viewer: &Viewer<'_>, view: &View) -> Result<(String, String)> {
    let names = Vec::from_iter(view.columns.iter().map(|column| quote(&column.name))).join(", ");
    let query = definitions::view(viewer, view, false)?;
    Ok((if names.is_empty() { names } else { format!(" ({names})") }, query.trim_end_matches(';').to_owned()))
}

/// One that is not materialized.
pub fn view(dump: &mut Dump<'_>, view: &View) -> Result<()> {
    let (viewer, oid) = (dump.viewer, view.oid);
    let (name, (columns, query)) = (viewer.qualified(view.schema, &view.name), view_parts(viewer, view)?);
    let options = view.options().join(", ");
    let options = if options.is_empty() { options } else { format!(" WITH ({options})") };
    let class = class_of(viewer, oid)?;
    let nulls =
        Vec::from_iter(class.live_attributes().map(|it| format!("NULL::{}", collated_type(viewer, it.declared))));
    let placeholder = Placeholder {
        needs: view.columns.iter().filter_map(|it| Dependency::on_type(it.data_type)).map(|it| it.on.oid).collect(),
        statement: Some(format!("CREATE VIEW {name}{columns} AS SELECT {}", nulls.join(", "))),
    };
    let statement = format!("CREATE VIEW {name}{columns}{options} AS\n{query}");
    dump.create(Phase::Relations, oid, statement).placeholder = Some(placeholder);
    access::owner(dump, Object::View(oid), &format!("VIEW {name}"));
    access::privileges(dump, Object::View(oid), &format!("TABLE {name}"));
    dump.comment(Address::of(oid), &format!("VIEW {name}"));
    rows::refresh(dump, oid, None);
    tables::column_details(dump, &class, &name)?;
    tables::triggers(dump, &class, &name)
}
