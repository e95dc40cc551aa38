//! The objects that DROP, ALTER, COMMENT and GRANT name.

use super::{Names, schemas::no_schema, text_search::find_changeable, types};
use crate::{
    base::{
        ids::{ColumnId, SchemaId, TableId},
        sqlstate::SqlState,
        types::{DeclaredType, TypeKind},
    },
    catalog::{
        Address, Catalog, Object, PartKind, Privileges, Relation, Role, TypeDefinition, key_constraint_oid,
        temporary_alias,
    },
    error::{Error, Result},
    sql::{
        actor::Scope,
        builtin::relations,
        syntax::{
            name::QualifiedName,
            target::{Kind, Target},
        },
    },
};
use sqlparser::ast;

/// Whether an error of [`Finder::find`] is one that IF EXISTS suppresses.
pub fn is_missing(error: &Error) -> bool {
    ["3D000", "3F000", "42P01", "42704", "42883"].contains(&error.state().as_str())
}

/// The role that a name means to a session, or 42704.
pub fn find_role<'c>(catalog: &'c Catalog, name: &str, session_name: &str) -> Result<&'c Role> {
    catalog.roles().resolve(name, session_name).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
            .with_hint("Create it with CREATE ROLE; pg_roles lists the roles.")
    })
}

/// Looks up names for a session.
#[derive(Clone, Copy)]
pub struct Finder<'a> {
    pub catalog: &'a Catalog,
    pub session: Scope<'a>,
}

impl Finder<'_> {
    /// Fails with 0A000 for a name in another database.
    pub fn check_database(&self, name: &QualifiedName) -> Result<()> {
        match &name.database {
            Some(database) if self.catalog.database(database).is_none_or(|it| it.id != self.session.database) => {
                let message = format!("cross-database references are not implemented: \"{database}.{name}\"");
                Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
            }
            _ => Ok(()),
        }
    }

    /// A schema by name; 3F000 if there is none.
    pub fn schema(&self, name: &str) -> Result<SchemaId> {
        let found = self.catalog.resolve_schema(self.session.database, temporary_alias(name, self.session.search_path));
        found.map(|schema| schema.id).ok_or_else(|| no_schema(name))
    }

    /// The schemas in which a name is looked for. A qualifier must exist and be usable.
    pub fn schemas_for(&self, name: &QualifiedName) -> Result<Vec<SchemaId>> {
        self.check_database(name)?;
        match name.schema.as_deref() {
            Some(schema) if relations::namespace_oid(schema).is_some() => Ok(Vec::new()),
            Some(schema) => {
                let schema = self.schema(schema)?;
                self.catalog
                    .require(self.session.actor.role, Object::Schema(schema), Privileges::USAGE)
                    .map(|()| vec![schema])
            }
            None => Ok(self.session.search_path.iter().filter_map(|schema| self.schema(schema).ok()).collect()),
        }
    }

    /// What has a name among the relations; `None` also if its schema does not exist.
    pub fn relation(&self, name: &QualifiedName) -> Result<Option<Relation>> {
        match self.schemas_for(name) {
            Ok(schemas) => Ok(schemas.into_iter().find_map(|schema| self.catalog.relation(schema, &name.name))),
            Err(error) if error.state() == SqlState::INVALID_SCHEMA_NAME => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The same for one that must exist and be no system catalog.
    pub fn existing_relation(&self, name: &QualifiedName) -> Result<Relation> {
        self.schemas_for(name)?;
        self.relation(name)?.ok_or_else(|| match relations::relation(name.schema.as_deref(), &name.name) {
            Some(found) => found.refusal(false),
            None => Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")),
        })
    }

    /// The address of an object, which must be of the kind that the statement says.
    pub fn find(&self, target: &Target) -> Result<Address> {
        let (catalog, session, name) = (self.catalog, self.session, &target.name.name);
        let missing = |state| Error::new(state, format!("{} \"{name}\" does not exist", target.kind.words().0));
        let oid = match target.kind {
            Kind::Table | Kind::View | Kind::MaterializedView | Kind::Index | Kind::Sequence => {
                self.find_relation(&target.name, target.kind)?
            }
            Kind::Type | Kind::Domain => self.find_type(&target.name, target.kind)?,
            Kind::Function | Kind::Procedure | Kind::Routine => self.find_routine(target)?,
            Kind::Trigger | Kind::Policy | Kind::Constraint => self.find_part(target)?,
            Kind::SearchConfiguration => find_changeable(*self, TypeKind::Regconfig, &target.name)?,
            Kind::SearchDictionary => find_changeable(*self, TypeKind::Regdictionary, &target.name)?,
            Kind::Statistics => {
                let mut named = self
                    .schemas_for(&target.name)?
                    .into_iter()
                    .filter_map(|schema| catalog.statistics_object(schema, name));
                let message = || format!("statistics object \"{}\" does not exist", target.name);
                named.next().ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))?
            }
            Kind::Column => return self.find_column(&target.name, &target.member),
            Kind::Schema if relations::namespace_oid(name).is_some() => return Err(required("schema", name)),
            Kind::Schema => self.schema(name)?.0,
            Kind::Database => catalog.database(name).ok_or_else(|| missing(SqlState::INVALID_CATALOG_NAME))?.id.0,
            Kind::Extension if name == "plpgsql" => return Err(required("extension", name)),
            Kind::Extension => {
                catalog.extension_named(session.database, name).ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT))?.oid
            }
            Kind::Collation => {
                let mut schemas = self.schemas_for(&target.name)?.into_iter();
                let is_system = matches!(target.name.schema.as_deref(), None | Some("pg_catalog"));
                if is_system && crate::base::types::Collation::named(name).is_some() {
                    return Err(required("collation", name));
                }
                let found = schemas.find_map(|schema| crate::catalog::collation::named(catalog, schema, name));
                found.ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT))?.oid
            }
            Kind::Publication => {
                let found = crate::catalog::publication::named(catalog, session.database, name);
                found.ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT))?.oid
            }
            Kind::Role => find_role(catalog, name, session.actor.session_name)?.id.0,
        };
        Ok(Address::of(oid))
    }

    /// The object whose owner also owns what has this OID.
    pub fn owning_object(&self, oid: u32) -> Result<Object> {
        let key = oid.wrapping_sub(key_constraint_oid(0));
        let holder = self.catalog.holder_of(oid).or_else(|| self.catalog.holder_of(key));
        self.catalog.object(holder.unwrap_or(oid)).ok_or_else(|| Error::internal("an object has no owner"))
    }

    /// The kind of a relation, as statements name it.
    fn kind_of(&self, relation: Relation) -> Kind {
        match relation {
            Relation::Table(id) if self.catalog.materialized_view(id).is_some() => Kind::MaterializedView,
            Relation::Table(_) => Kind::Table,
            Relation::Index(..) => Kind::Index,
            Relation::Sequence(_) => Kind::Sequence,
            Relation::View(_) => Kind::View,
            Relation::Composite(_) => Kind::Type,
        }
    }

    fn find_relation(&self, name: &QualifiedName, wanted: Kind) -> Result<u32> {
        let relation = self.existing_relation(name)?;
        let found = self.kind_of(relation);
        if found != wanted {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not {}", name.name, wanted.with_article()),
            )
            .with_hint(format!(
                "It is {}: name it as {}.",
                found.with_article(),
                found.words().0.to_uppercase()
            )));
        }
        self.oid_of(relation)
    }

    pub fn oid_of(&self, relation: Relation) -> Result<u32> {
        self.catalog.relation_oid(relation).ok_or_else(|| Error::internal("a relation has no descriptor"))
    }

    fn find_type(&self, name: &QualifiedName, kind: Kind) -> Result<u32> {
        let found =
            self.schemas_for(name)?.into_iter().find_map(|schema| self.catalog.type_oid_named(schema, &name.name));
        let is_built_in = name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog")
            && crate::base::types::DataType::from_name(&name.name).is_some();
        let wrong = |what: &str| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is {what}")));
        match found.map(|oid| self.catalog.user_type(oid)) {
            None if is_built_in && kind == Kind::Type => Err(required("type", &name.name)),
            None if !is_built_in => {
                Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist")))
            }
            Some(Some(it)) if kind == Kind::Type || matches!(it.definition, TypeDefinition::Domain(_)) => Ok(it.oid),
            Some(None) if kind == Kind::Type => wrong("the row type of a table or view"),
            _ => wrong("not a domain"),
        }
    }

    fn find_routine(&self, target: &Target) -> Result<u32> {
        let (name, kind) = (&target.name, if target.kind == Kind::Procedure { "procedure" } else { "function" });
        let resolve = |(tree, is_input): &(ast::DataType, bool)| Ok((self.declared_type(tree)?, *is_input));
        let arguments =
            target.arguments.as_ref().map(|all| all.iter().map(resolve).collect::<Result<Vec<_>>>()).transpose()?;
        let inputs: Vec<DeclaredType> = arguments.iter().flatten().filter(|it| it.1).map(|it| it.0).collect();
        let signature: Vec<u32> = inputs.iter().map(DeclaredType::oid).collect();
        let is_of_kind =
            |is_procedure: bool| target.kind == Kind::Routine || is_procedure == (target.kind == Kind::Procedure);
        let named =
            self.schemas_for(name)?.into_iter().flat_map(|schema| self.catalog.routines_named(schema, &name.name));
        let mut found = named.filter(|routine| match &arguments {
            // The OUT parameters of a procedure may be listed like the others.
            Some(all) if routine.is_procedure && all.len() == routine.parameters.len() => {
                routine.parameters.iter().zip(all).all(|(parameter, it)| parameter.declared.oid() == it.0.oid())
            }
            Some(_) => routine.signature() == signature,
            None => is_of_kind(routine.is_procedure),
        });
        let shown = inputs
            .iter()
            .map(|it| Names::of(self.catalog, self.session).declared_type(*it))
            .collect::<Vec<_>>()
            .join(", ");
        let Some(first) = found.next() else {
            let message = match arguments {
                Some(_) => format!("{kind} {name}({shown}) does not exist"),
                None => format!("{kind} \"{name}\" does not exist"),
            };
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
        };
        if arguments.is_none() && found.any(|other| other.signature() != first.signature()) {
            return Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("{kind} name \"{name}\" is not unique"))
                .with_hint(format!("Specify the argument list to select the {kind} unambiguously.")));
        }
        match is_of_kind(first.is_procedure) {
            true => Ok(first.oid),
            false => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name}({shown}) is not a {kind}"))),
        }
    }

    /// The type of a name.
    pub fn declared_type(&self, tree: &ast::DataType) -> Result<DeclaredType> {
        let found = types::resolve(self.catalog, self.session.database, self.session.search_path, tree)?;
        self.catalog.nameable_type(self.session.actor.role, found)
    }

    fn find_part(&self, target: &Target) -> Result<u32> {
        let (holder, of) = match target.is_of_domain {
            true => (self.find_type(&target.name, Kind::Domain)?, "domain"),
            false => (self.oid_of(self.existing_relation(&target.name)?)?, "table"),
        };
        let mut named = self.catalog.parts_of(holder).into_iter().filter(|part| part.name == target.member);
        let found = named.find_map(|part| match (target.kind, part.kind) {
            (Kind::Trigger, PartKind::Trigger)
            | (Kind::Policy, PartKind::Policy)
            | (Kind::Constraint, PartKind::Constraint) => Some(part.oid),
            (Kind::Constraint, PartKind::Key) => Some(key_constraint_oid(part.oid)),
            _ => None,
        });
        found.ok_or_else(|| {
            let message = format!(
                "{} \"{}\" for {of} \"{}\" does not exist",
                target.kind.words().0,
                target.member,
                target.name.name
            );
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// A column of a table, view or composite type.
    pub fn find_column(&self, relation: &QualifiedName, name: &str) -> Result<Address> {
        let (catalog, oid) = (self.catalog, self.oid_of(self.existing_relation(relation)?)?);
        let position =
            match (catalog.table(TableId(oid)), catalog.view(oid), catalog.user_type(oid).map(|it| &it.definition)) {
                (Some(table), _, _) => table.column_by_name(name).map(|(position, _)| position),
                (_, Some(view), _) => view.columns.iter().position(|column| column.name == name),
                (_, _, Some(TypeDefinition::Composite(fields))) => {
                    fields.iter().position(|it| it.name == name && !it.dropped)
                }
                _ => {
                    let message = format!("\"{}\" is not a table, view or composite type", relation.name);
                    return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
            };
        position.map(|position| Address::column(oid, ColumnId(position as u16))).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{relation}\" does not exist"),
            )
        })
    }
}

fn required(kind: &str, name: &str) -> Error {
    let message = format!("cannot drop or change {kind} {name} because it is required by the database system");
    Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
}
