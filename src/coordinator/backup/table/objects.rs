//! Translates the oids of a backup into those of the target.
//!
//! Objects are matched by schema and name, since the target may be another cluster. A type, sequence or function that the target
//! lacks is created, and one that it has is never changed. Rows are copied as bytes, so an existing type must read them alike.

use super::{
    access,
    names::{in_sql, is_taken},
};
use crate::{
    base::{
        ids::{DatabaseId, RoleId, SchemaId},
        sqlstate::SqlState,
        types::{DataType, RowField, TypeCatalog, TypeKind, user_array_oid, user_element_oid},
    },
    catalog::{
        Catalog, Domain, Meanings, Object, Relation, Routine, Sequence, StoredSql, TypeDefinition, UserType, collation,
        text_search,
    },
    error::{Error, Result},
};
use std::collections::{BTreeMap, BTreeSet};

/// The longest chain of objects that need each other.
const DEPTH_MAX: usize = 32;

/// The translation of one table or database.
pub struct Importer<'c> {
    pub backup: &'c Catalog,
    pub target: &'c mut Catalog,
    /// The target's database that gets the table.
    pub database: DatabaseId,
    pub oids: BTreeMap<u32, u32>,
    /// The target's functions whose bodies differ from the backup's.
    pub changed_routines: BTreeSet<u32>,
    pub notes: Vec<String>,
    depth: usize,
    /// `oids` has had all objects from the start, so none is looked for or allocated.
    is_numbered: bool,
}

impl<'c> Importer<'c> {
    pub fn new(backup: &'c Catalog, target: &'c mut Catalog, database: DatabaseId) -> Importer<'c> {
        let (oids, changed_routines, notes) = Default::default();
        Importer { backup, target, database, oids, changed_routines, notes, depth: 0, is_numbered: false }
    }

    /// For a whole database, whose objects have reserved oids.
    pub fn numbered(self, oids: BTreeMap<u32, u32>) -> Importer<'c> {
        Importer { oids, is_numbered: true, ..self }
    }

    /// Allocates the oid of something that the restore creates.
    pub fn allocate(&mut self, old: u32) -> u32 {
        let reserved = self.oids.get(&old).copied().filter(|_| self.is_numbered);
        let new = reserved.unwrap_or_else(|| self.target.next_oid());
        self.oids.insert(old, new);
        new
    }

    /// The target's schema with the name of one of the backup.
    pub fn schema(&self, old: SchemaId) -> Option<SchemaId> {
        self.target.resolve_schema(self.database, &self.backup.schema(old)?.name).map(|schema| schema.id)
    }

    /// Translates an oid. Those of built-in objects stay.
    pub fn oid(&mut self, old: u32) -> Result<u32> {
        let element = user_element_oid(old);
        if let Some(new) = self.oids.get(&old) {
            return Ok(*new);
        }
        if element != old {
            return self.oid(element).map(user_array_oid);
        }
        if self.is_numbered {
            return Ok(old);
        }
        if self.depth == DEPTH_MAX {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the table's types and functions nest too deeply");
            return Err(error.with_hint("Restore the whole backup."));
        }
        self.depth += 1;
        let new = self.find_or_create(old)?;
        self.depth -= 1;
        self.oids.insert(old, new);
        Ok(new)
    }

    fn find_or_create(&mut self, old: u32) -> Result<u32> {
        let backup = self.backup;
        if let Some(extension) = backup.extension(old) {
            return self.extension(&extension.name);
        }
        if let Some(schema) = backup.schema(SchemaId(old)) {
            return self.schema(schema.id).map(|id| id.0).ok_or_else(|| missing("schema", &schema.name));
        }
        if let Some(role) = backup.roles().get(RoleId(old)) {
            return access::role(self, role.id).map(|id| id.0).ok_or_else(|| missing("role", &role.name));
        }
        let named = backup.schema_and_name(old).or_else(|| backup.relation_name(backup.relation_by_oid(old)?));
        let Some((schema, name)) = named else { return Ok(old) };
        let schema = SchemaId(self.oid(schema.0)?);
        if let Some(saved) = backup.user_type(old) {
            return self.user_type(saved, schema);
        }
        if let Some(saved) = backup.collation(old) {
            return match collation::named(self.target, schema, name) {
                Some(found) if found.locale.rules == saved.locale.rules => Ok(found.oid),
                Some(_) => Err(self.differs(old, "Its locale differs.")),
                None => {
                    let new = collation::create(self.target, schema, name, saved.locale.clone())?;
                    Ok(self.created("collation", old, new))
                }
            };
        }
        if let Some(saved) = backup.routine(old) {
            return self.routine(saved, schema);
        }
        if let Some(saved) = backup.search_object(old) {
            let found = text_search::named(self.target, schema, name, saved.is_configuration());
            return found.ok_or_else(|| missing(saved.kind_name(), name));
        }
        if let Some(saved) = backup.sequence(old) {
            return self.shared_sequence(saved, schema);
        }
        let found = self.target.relation(schema, name).and_then(|relation| self.target.relation_oid(relation));
        let new = found.ok_or_else(|| missing("relation", name))?;
        if self.has_same_fields(old, new)? { Ok(new) } else { Err(self.differs(old, "Its columns differ.")) }
    }

    fn extension(&self, name: &str) -> Result<u32> {
        self.target.extension_named(self.database, name).map(|it| it.oid).ok_or_else(|| missing("extension", name))
    }

    fn differs(&self, old: u32, detail: &str) -> Error {
        let message = format!("the table needs {}, which is different in the target", in_sql(self.backup, old));
        Error::new(SqlState::DATATYPE_MISMATCH, message)
            .with_detail(detail.to_owned())
            .with_hint("Rename the target's, or restore into another database with --as database.schema.table.")
    }

    fn created(&mut self, kind: &str, old: u32, new: u32) -> u32 {
        self.notes.push(format!("created {kind} {}", in_sql(self.target, new)));
        access::copy(self, old, new);
        new
    }

    /// Translates the type of a column, field or parameter.
    pub fn data_type(&mut self, data_type: &mut DataType, domain: &mut Option<u32>) -> Result<()> {
        match &mut data_type.kind {
            TypeKind::Enum(oid) | TypeKind::Composite(oid) => *oid = self.oid(*oid)?,
            TypeKind::Citext | TypeKind::UnicodeCitext => _ = self.extension(TypeKind::Citext.name())?,
            _ => {}
        }
        if let Some(saved) = data_type.collation().and_then(|it| collation::numbered(self.backup, it)) {
            let oid = self.oid(saved.oid)?;
            let new = collation::by_oid(self.target, oid).and_then(|it| data_type.with_collation(it));
            *data_type = new.ok_or_else(|| Error::internal("a collation was not restored"))?;
        }
        *domain = domain.map(|oid| self.oid(oid)).transpose()?;
        Ok(())
    }

    /// Translates a stored expression.
    pub fn sql(&mut self, sql: &mut StoredSql) -> Result<()> {
        let mut meanings = sql.meanings().clone();
        // The default of a serial column has the oid in its text.
        let serial = meanings.uses.iter().map(|on| on.oid).find(|oid| StoredSql::nextval(*oid).text() == sql.text());
        self.meanings(&mut meanings)?;
        *sql = match serial {
            Some(sequence) => StoredSql::nextval(self.oid(sequence)?),
            None => StoredSql::new(sql.text(), meanings),
        };
        Ok(())
    }

    fn meanings(&mut self, meanings: &mut Meanings) -> Result<()> {
        let Meanings { relations, types, collations, routines, columns, whole_rows, literals, uses, .. } = meanings;
        let named = [relations, types, collations, routines].into_iter().flatten().map(|named| &mut named.oid);
        let others = columns.iter_mut().map(|(oid, _)| oid).chain(uses.iter_mut().map(|on| &mut on.oid));
        for oid in named.chain(others).chain(whole_rows) {
            *oid = self.oid(*oid)?;
        }
        uses.sort_unstable();
        for literal in literals {
            literal.type_oid = self.oid(literal.type_oid)?;
            // A label, or the object of a type such as regclass. No date or interval reads as a number.
            if let Ok(oid) = literal.meaning.parse::<u32>() {
                literal.meaning = self.oid(oid)?.to_string();
            }
        }
        Ok(())
    }

    fn fields(&mut self, fields: &mut [RowField]) -> Result<()> {
        let mut live = fields.iter_mut().filter(|field| !field.dropped);
        live.try_for_each(|field| self.data_type(&mut field.data_type, &mut field.domain))
    }

    fn has_same_fields(&mut self, old: u32, new: u32) -> Result<bool> {
        let mut saved = self.backup.composite_fields(old).unwrap_or_default().to_vec();
        self.fields(&mut saved)?;
        let present = self.target.composite_fields(new).unwrap_or_default();
        let is_same = |(old, new): (&RowField, &RowField)| old == new || old.dropped && new.dropped;
        Ok(saved.len() == present.len() && saved.iter().zip(present.iter()).all(is_same))
    }

    fn user_type(&mut self, saved: &UserType, schema: SchemaId) -> Result<u32> {
        if let Some(present) = self.target.type_named(schema, &saved.name).cloned() {
            return self.check_type(saved, &present).map(|()| present.oid);
        }
        if is_taken(self.target, schema, &saved.name) {
            return Err(self.differs(saved.oid, "It is no type there."));
        }
        self.create_type(saved, schema).map(|oid| self.created("type", saved.oid, oid))
    }

    /// Adds a type whose name is free, and returns its oid.
    pub fn create_type(&mut self, saved: &UserType, schema: SchemaId) -> Result<u32> {
        let (oid, mut definition) = (self.allocate(saved.oid), saved.definition.clone());
        match &mut definition {
            TypeDefinition::Enum(labels) => labels.iter_mut().for_each(|label| label.oid = self.allocate(label.oid)),
            TypeDefinition::Composite(fields) => self.fields(fields)?,
            TypeDefinition::Domain(domain) => {
                self.data_type(&mut domain.base.data_type, &mut domain.base.domain)?;
                domain.default.iter_mut().try_for_each(|sql| self.sql(sql))?;
                for check in &mut domain.checks {
                    check.oid = self.allocate(check.oid);
                    self.sql(&mut check.expression)?;
                }
            }
        }
        self.target.put_type(UserType { oid, schema, name: saved.name.clone(), definition });
        Ok(oid)
    }

    /// Fails unless the values of the backup's type are valid in the target's, and mean the same.
    fn check_type(&mut self, saved: &UserType, present: &UserType) -> Result<()> {
        let is_compatible = match (&saved.definition, &present.definition) {
            (TypeDefinition::Enum(old), TypeDefinition::Enum(new)) => old.iter().all(|label| {
                let same = new.iter().find(|it| (&it.label, &it.key) == (&label.label, &label.key));
                self.oids.extend(same.map(|same| (label.oid, same.oid)));
                same.is_some()
            }),
            (TypeDefinition::Composite(_), TypeDefinition::Composite(_)) => {
                self.has_same_fields(saved.oid, present.oid)?
            }
            (TypeDefinition::Domain(old), TypeDefinition::Domain(new)) => {
                let mut base = old.base;
                self.data_type(&mut base.data_type, &mut base.domain)?;
                base == new.base && implies(old, new)
            }
            _ => false,
        };
        let detail = "Its labels, attributes or constraints do not fit the stored values.";
        if is_compatible { Ok(()) } else { Err(self.differs(saved.oid, detail)) }
    }

    /// A sequence that the table uses, but does not own.
    fn shared_sequence(&mut self, saved: &Sequence, schema: SchemaId) -> Result<u32> {
        if let Some(Relation::Sequence(oid)) = self.target.relation(schema, &saved.name) {
            let (name, value) = (in_sql(self.target, oid), saved.initial.last_value);
            self.notes.push(format!("sequence {name} exists and keeps its value; in the backup it stood at {value}"));
            return Ok(oid);
        }
        if is_taken(self.target, schema, &saved.name) {
            return Err(self.differs(saved.oid, "It is no sequence there."));
        }
        let oid = self.allocate(saved.oid);
        self.target.put_sequence(Sequence { oid, schema, owned_by: None, ..saved.clone() });
        Ok(self.created("sequence", saved.oid, oid))
    }

    /// A routine with the target's types in its signature.
    pub fn with_signature(&mut self, saved: &Routine, schema: SchemaId) -> Result<Routine> {
        let mut routine = Routine { schema, ..saved.clone() };
        for declared in routine.parameters.iter_mut().map(|it| &mut it.declared).chain([&mut routine.result]) {
            self.data_type(&mut declared.data_type, &mut declared.domain)?;
        }
        Ok(routine)
    }

    fn routine(&mut self, saved: &Routine, schema: SchemaId) -> Result<u32> {
        let routine = self.with_signature(saved, schema)?;
        let signature = routine.signature();
        let present = self.target.routines_named(schema, &saved.name).find(|it| it.signature() == signature).cloned();
        if let Some(present) = present {
            let kind = |it: &Routine| (it.result, it.returns_set, it.is_procedure);
            if kind(&present) != kind(&routine) {
                return Err(self.differs(saved.oid, "It returns another type there."));
            }
            if (&present.body, present.is_strict, &present.settings) != (&saved.body, saved.is_strict, &saved.settings)
            {
                let name = in_sql(self.target, present.oid);
                self.notes.push(format!("function {name} differs from the backup's; the table uses it as it is now"));
                self.changed_routines.insert(present.oid);
            }
            return Ok(present.oid);
        }
        if saved.is_security_definer {
            // It must not come to run with the administrator's privileges.
            self.oid(self.backup.owner(Object::Routine(saved.oid)).0)?;
        }
        self.create_routine(routine).map(|oid| self.created("function", saved.oid, oid))
    }

    /// Adds what [`Importer::with_signature`] has given, and returns its oid.
    pub fn create_routine(&mut self, mut routine: Routine) -> Result<u32> {
        let oid = self.allocate(routine.oid);
        routine.parameters.iter_mut().flat_map(|it| &mut it.default).try_for_each(|sql| self.sql(sql))?;
        routine.meanings.iter_mut().try_for_each(|meanings| self.meanings(meanings))?;
        let uses = routine.uses.iter().map(|used| self.oid(*used)).collect::<Result<_>>()?;
        self.target.put_routine(Routine { oid, uses, ..routine });
        Ok(oid)
    }
}

/// Whether the values of one domain are known to meet the validated constraints of another.
fn implies(old: &Domain, new: &Domain) -> bool {
    let had = |text: &str| old.checks.iter().any(|check| check.validated && check.expression.text() == text);
    (old.not_null || !new.not_null) && new.checks.iter().all(|it| !it.validated || had(it.expression.text()))
}

fn missing(kind: &str, name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("the table needs {kind} \"{name}\", which the target does not have"))
        .with_hint("Create or restore it first.")
}
