//! `CREATE DOMAIN` and `ALTER DOMAIN`.

use super::{owned_type, stored_columns};
use crate::{
    base::{
        ids::SchemaId,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{Catalog, Domain, DomainCheck, StoredSql, TypeDefinition, UserType},
    error::{Error, Result},
    sql::{
        bind::stored::{Purpose, Row, store_default, store_expression},
        deparse,
        edit::{CatalogEdit, Editor},
        names,
        syntax::types::{AlterDomain, Check, CreateDomain, DomainChange},
    },
};

impl CatalogEdit for CreateDomain {
    fn tag(&self) -> &'static str {
        "CREATE DOMAIN"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        super::create(edit, &self.name, |edit, schema| {
            let base = self.base.resolve(edit)?;
            if base.data_type.kind.is_pseudo() {
                let message = format!("\"{}\" is not a valid base type for a domain", base.data_type);
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            let default = stored_default(edit, &self.name.name, self.default.as_deref(), base.data_type)?;
            let mut domain = Domain { base, not_null: self.not_null, default, checks: Vec::new() };
            for check in &self.checks {
                let check = new_check(edit, (schema, &self.name.name), &domain, check)?;
                domain.checks.push(check);
            }
            Ok(TypeDefinition::Domain(domain))
        })
    }
}

impl CatalogEdit for AlterDomain {
    fn tag(&self) -> &'static str {
        "ALTER DOMAIN"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let found = owned_type(edit, &self.name, "a domain")?;
        let mut domain = found.domain().cloned().ok_or_else(|| super::wrong_kind(&self.name, "a domain"))?;
        let position_of = |domain: &Domain, name: &str| {
            domain.checks.iter().position(|check| check.name == name).ok_or_else(|| {
                let message = format!("constraint \"{name}\" of domain \"{}\" does not exist", found.name);
                Error::new(SqlState::UNDEFINED_OBJECT, message)
            })
        };
        match &self.change {
            DomainChange::Default(text) => {
                domain.default = stored_default(edit, &found.name, text.as_deref(), domain.base.data_type)?;
            }
            DomainChange::NotNull(not_null) => {
                if *not_null && !domain.not_null {
                    check_stored_values(edit, &found, None)?;
                }
                domain.not_null = *not_null;
            }
            DomainChange::Add { check, validate } => {
                let check = DomainCheck {
                    validated: *validate,
                    ..new_check(edit, (found.schema, &found.name), &domain, check)?
                };
                if *validate {
                    check_stored_values(edit, &found, Some(check.expression.text()))?;
                }
                domain.checks.push(check);
            }
            DomainChange::Drop { name, if_exists } => match position_of(&domain, name) {
                Ok(position) => drop(domain.checks.remove(position)),
                Err(error) => return edit.skip_if(*if_exists, error),
            },
            DomainChange::Rename { from, to } => {
                let position = position_of(&domain, from)?;
                require_free(&domain, &found.name, to)?;
                domain.checks[position].name.clone_from(to);
            }
            DomainChange::Validate(name) => {
                let position = position_of(&domain, name)?;
                // What its names meant may have been renamed since.
                let (stored, row) = (&domain.checks[position].expression, Row::Value(domain.base.data_type));
                let condition =
                    deparse::expression(stored, row, Some(DataType::of(TypeKind::Bool)), edit.names(), false)?;
                check_stored_values(edit, &found, Some(&condition))?;
                domain.checks[position].validated = true;
            }
        }
        stored_columns(&edit.catalog, found.oid).iter().for_each(|(table, _)| edit.lock(table.id));
        edit.catalog.put_type(UserType { definition: TypeDefinition::Domain(domain), ..found });
        Ok(())
    }
}

fn stored_default(edit: &Editor<'_>, name: &str, text: Option<&str>, to: DataType) -> Result<Option<StoredSql>> {
    text.map_or(Ok(None), |text| store_default(text, name, to, &edit.bind(), edit.context))
}

fn require_free(domain: &Domain, domain_name: &str, name: &str) -> Result<()> {
    if domain.checks.iter().all(|check| check.name != name) {
        return Ok(());
    }
    let message = format!("constraint \"{name}\" for domain \"{domain_name}\" already exists");
    Err(Error::new(SqlState::DUPLICATE_OBJECT, message))
}

fn new_check(
    edit: &mut Editor<'_>,
    (schema, domain_name): (SchemaId, &str),
    domain: &Domain,
    check: &Check,
) -> Result<DomainCheck> {
    let numbered = |number: usize| {
        let suffix = if number == 0 { "_check".to_owned() } else { format!("_check{number}") };
        let room = crate::base::limits::IDENTIFIER_BYTES_MAX - suffix.len();
        format!("{}{suffix}", crate::base::text::cut_to_bytes(domain_name, room))
    };
    let mut unused = (0..).map(numbered).filter(|name| require_free(domain, domain_name, name).is_ok());
    let name = check.name.clone().or_else(|| unused.next()).unwrap_or_default();
    require_free(domain, domain_name, &name)?;
    let row = Row::Value(domain.base.data_type);
    let (expression, _) = store_expression(&check.text, Purpose::Check, row, None, &edit.bind())?;
    // Binding a cast binds the constraints of the domains in its type, which could lead back to this one.
    let may_have_domain =
        |oid: u32| edit.catalog.type_of_oid(oid).is_some_and(|it| it.domain.is_some() || it.data_type.kind.is_row());
    if expression.meanings().types.iter().any(|named| may_have_domain(named.oid)) {
        return Err(Error::unsupported("a cast to a domain or a composite type in the constraint of a domain"));
    }
    Ok(DomainCheck { oid: edit.catalog.next_oid_in(schema), name, expression, validated: true })
}

/// Whether a column's domain is this one, or is based on it.
fn is_based_on(catalog: &Catalog, column_domain: Option<u32>, oid: u32) -> bool {
    let base = |domain: &u32| catalog.user_type(*domain).filter(|it| it.oid == *domain)?.domain()?.base.domain;
    std::iter::successors(column_domain, base).any(|domain| domain == oid)
}

/// Has every column of the domain checked against a condition, or else for NULLs.
fn check_stored_values(edit: &mut Editor<'_>, found: &UserType, condition: Option<&str>) -> Result<()> {
    for (table, column) in stored_columns(&edit.catalog, found.oid) {
        if !is_based_on(&edit.catalog, column.domain, found.oid) {
            return Err(super::used_by(found, &table, &column));
        }
        let schema = edit.catalog.schema(table.schema).map(|schema| schema.name.clone()).unwrap_or_default();
        let [from_schema, from, value] = [&schema, &table.name, &column.name].map(|name| names::quote(name));
        let (violation, state, problem) = match condition {
            Some(text) => {
                (format!("NOT ({text}\n)"), SqlState::CHECK_VIOLATION, "values that violate the new constraint")
            }
            None => ("value IS NOT DISTINCT FROM NULL".to_owned(), SqlState::NOT_NULL_VIOLATION, "null values"),
        };
        let query = format!(
            "SELECT 1 FROM (SELECT {value} AS value FROM {from_schema}.{from}) AS stored WHERE {violation} LIMIT 1"
        );
        let message = format!("column \"{}\" of table \"{}\" contains {problem}", column.name, table.name);
        edit.require_no_rows(
            query,
            Error::new(state, message).with_table(schema, &table.name).with_column(&column.name),
        );
    }
    Ok(())
}
