//! CREATE SEQUENCE, ALTER SEQUENCE, and the sequences of serial and identity columns.

use crate::{
    base::{
        ids::{ColumnId, SchemaId},
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{
        Catalog, Defaults, Object, Relation, Table,
        sequence::{OwnedBy, Sequence, SequenceOptions, SequenceValue},
    },
    error::{Error, Result},
    sql::{
        edit::{CatalogEdit, Editor},
        syntax::{
            name::QualifiedName,
            sequence::{AlterSequence, CreateSequence, SequenceClauses},
        },
    },
};

impl CatalogEdit for CreateSequence {
    fn tag(&self) -> &'static str {
        "CREATE SEQUENCE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let schema = edit.creation_schema(&self.name, self.is_temporary)?;
        match edit.require_free_relation(schema, &self.name.name) {
            Err(error) if self.if_not_exists && error.state() == SqlState::DUPLICATE_TABLE => {
                edit.skip(error);
                return Ok(());
            }
            free => free?,
        }
        let data_type = written_type(edit, &self.clauses)?.unwrap_or(DataType::of(TypeKind::Int8));
        let generation = edit.context.transaction_id;
        let mut sequence =
            new(&mut edit.catalog, (schema, self.name.name.clone()), data_type, &self.clauses, generation)?;
        sequence.owned_by = owning_column(edit, &sequence, &self.clauses)?;
        let oid = sequence.oid;
        edit.catalog.put_sequence(sequence);
        edit.adopt(Object::Sequence(oid));
        Ok(())
    }
}

impl CatalogEdit for AlterSequence {
    fn tag(&self) -> &'static str {
        "ALTER SEQUENCE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let missing = Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", self.name));
        match edit.relation(&self.name)? {
            Some(Relation::Sequence(oid)) => {
                edit.require_owner(Object::Sequence(oid))?;
                alter(edit, oid, &self.clauses)
            }
            Some(_) => {
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a sequence", self.name.name)))
            }
            None if self.if_exists => {
                edit.skip(missing);
                Ok(())
            }
            None => Err(missing),
        }
    }
}

/// Changes the options of a sequence. The caller has checked that the session owns it.
pub fn alter(edit: &mut Editor<'_>, oid: u32, clauses: &SequenceClauses) -> Result<()> {
    let old = edit.catalog.sequence(oid).cloned().ok_or_else(|| Error::internal("there is no such sequence"))?;
    let data_type = written_type(edit, clauses)?.unwrap_or(old.options.data_type);
    let options = options(Some(&old.options), data_type, clauses)?;
    let owned_by = owning_column(edit, &old, clauses)?;
    let mut sequence = Sequence { options, owned_by, ..Sequence::clone(&old) };
    if let Some(value) = clauses.restart {
        sequence.restart(within("RESTART", value.unwrap_or(options.start), &options)?, edit.context.transaction_id);
    } else if options.min > old.options.min || options.max < old.options.max {
        let schema = edit.catalog.schema(old.schema).map_or("", |schema| &schema.name);
        let name = [schema, &old.name].map(|part| format!("\"{}\"", part.replace('"', "\"\""))).join(".");
        let (min, max) = (options.min, options.max);
        let error = invalid(format!("the current value of the sequence is not between {min} and {max}"));
        let query = format!("SELECT 1 FROM {name} WHERE last_value NOT BETWEEN '{min}' AND '{max}'");
        edit.require_no_rows(query, error.with_hint("Add RESTART."));
    }
    edit.catalog.put_sequence(sequence);
    Ok(())
}

/// Adds the sequence of a serial or identity column, and gives its oid. It has the owner of the table.
pub fn create_owned(
    catalog: &mut Catalog,
    (table, column): (&Table, ColumnId),
    is_identity: bool,
    clauses: &SequenceClauses,
    generation: u64,
) -> Result<u32> {
    let owner = table.columns.get(usize::from(column.0)).ok_or_else(|| Error::internal("there is no such column"))?;
    if clauses.data_type.is_some() || clauses.owned_by.is_some() {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"));
    }
    if range_of(owner.data_type).is_none() {
        return Err(invalid("identity column type must be smallint, integer, or bigint".into()));
    }
    let schema = catalog.schema(table.schema).map(|schema| &schema.name);
    let name = match &clauses.name {
        Some(name) if name.schema.is_some() && name.schema.as_ref() != schema => return Err(in_other_schema()),
        Some(QualifiedName { name, .. }) if catalog.relation(table.schema, name).is_some() => {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
        }
        Some(name) => name.name.clone(),
        None => free_name(catalog, table, &owner.name),
    };
    let mut sequence = new(catalog, (table.schema, name), owner.data_type, clauses, generation)?;
    // A multi-leader table takes inserts on a node that is cut off, which an ordered sequence does not serve.
    sequence.options.is_ordered &= !table.is_multi() || clauses.is_ordered.is_some();
    let (oid, owned_by) = (sequence.oid, Some(OwnedBy { table: table.id, column, is_identity }));
    catalog.put_sequence(Sequence { owned_by, ..sequence });
    catalog.adopt(Object::Sequence(oid), catalog.owner(Object::Table(table.id)));
    Ok(oid)
}

/// `table_column_seq`, with a number if that is taken. The longer of the two names is cut first.
fn free_name(catalog: &Catalog, table: &Table, column: &str) -> String {
    let candidate = |number: u32| {
        let suffix = if number == 0 { "seq".to_owned() } else { format!("seq{number}") };
        let (mut first, mut second) = (table.name.clone(), column.to_owned());
        while first.len() + second.len() + suffix.len() + 2 > IDENTIFIER_BYTES_MAX {
            if first.len() > second.len() {
                first.pop()
            } else {
                second.pop()
            };
        }
        format!("{first}_{second}_{suffix}")
    };
    (0..u32::MAX).map(candidate).find(|name| catalog.relation(table.schema, name).is_none()).unwrap_or_default()
}

fn new(
    catalog: &mut Catalog,
    (schema, name): (SchemaId, String),
    data_type: DataType,
    clauses: &SequenceClauses,
    generation: u64,
) -> Result<Sequence> {
    let database = catalog.schema(schema).and_then(|schema| catalog.database_by_id(schema.database));
    let is_ordered = clauses.is_ordered.unwrap_or(database.is_some_and(|it| it.defaults == Defaults::Postgres));
    let options = SequenceOptions { is_ordered, ..options(None, data_type, clauses)? };
    let last_value = within("RESTART", clauses.restart.flatten().unwrap_or(options.start), &options)?;
    let initial = SequenceValue { last_value, is_called: false };
    Ok(Sequence { oid: catalog.next_oid_in(schema), schema, name, options, generation, initial, owned_by: None })
}

fn written_type(edit: &Editor<'_>, clauses: &SequenceClauses) -> Result<Option<DataType>> {
    if clauses.name.is_some() {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "invalid sequence option SEQUENCE NAME"));
    }
    clauses.data_type.as_ref().map(|written| edit.data_type(written)).transpose()
}

fn range_of(data_type: DataType) -> Option<(i64, i64)> {
    match data_type.kind {
        _ if data_type.array => None,
        TypeKind::Int2 => Some((i16::MIN.into(), i16::MAX.into())),
        TypeKind::Int4 => Some((i32::MIN.into(), i32::MAX.into())),
        TypeKind::Int8 => Some((i64::MIN, i64::MAX)),
        _ => None,
    }
}

/// The options after these clauses. A bound that was the limit of the old type becomes that of the new one.
pub fn options(
    old: Option<&SequenceOptions>,
    data_type: DataType,
    clauses: &SequenceClauses,
) -> Result<SequenceOptions> {
    let (least, greatest) =
        range_of(data_type).ok_or_else(|| invalid("sequence type must be smallint, integer, or bigint".into()))?;
    let increment = clauses.increment.or(old.map(|old| old.increment)).unwrap_or(1);
    if increment == 0 {
        return Err(invalid("INCREMENT must not be zero".into()));
    }
    let limits = old.and_then(|old| range_of(old.data_type)).unwrap_or_default();
    let kept_min = old.map(|old| if old.min == limits.0 { least } else { old.min });
    let kept_max = old.map(|old| if old.max == limits.1 { greatest } else { old.max });
    let min = clauses.min.unwrap_or(kept_min).unwrap_or(if increment > 0 { 1 } else { least });
    let max = clauses.max.unwrap_or(kept_max).unwrap_or(if increment > 0 { greatest } else { -1 });
    for (name, bound) in [("MAXVALUE", max), ("MINVALUE", min)] {
        if !(least..=greatest).contains(&bound) {
            return Err(invalid(format!("{name} ({bound}) is out of range for sequence data type {data_type}")));
        }
    }
    if min >= max {
        return Err(invalid(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
    }
    let start = clauses.start.or(old.map(|old| old.start)).unwrap_or(if increment > 0 { min } else { max });
    let cache = clauses.cache.or(old.map(|old| old.cache)).unwrap_or(1);
    if cache < 1 {
        return Err(invalid(format!("CACHE ({cache}) must be greater than zero")));
    }
    let cycle = clauses.cycle.or(old.map(|old| old.cycle)).unwrap_or(false);
    let is_ordered = clauses.is_ordered.or(old.map(|old| old.is_ordered)).unwrap_or(false);
    let options = SequenceOptions { data_type, start, increment, min, max, cache, cycle, is_ordered };
    within("START", start, &options).map(|_| options)
}

fn within(clause: &str, value: i64, options: &SequenceOptions) -> Result<i64> {
    let SequenceOptions { min, max, .. } = *options;
    match value {
        _ if value < min => Err(invalid(format!("{clause} value ({value}) cannot be less than MINVALUE ({min})"))),
        _ if value > max => Err(invalid(format!("{clause} value ({value}) cannot be greater than MAXVALUE ({max})"))),
        _ => Ok(value),
    }
}

fn owning_column(edit: &Editor<'_>, sequence: &Sequence, clauses: &SequenceClauses) -> Result<Option<OwnedBy>> {
    let Some(written) = &clauses.owned_by else { return Ok(sequence.owned_by) };
    if sequence.owned_by.is_some_and(|owner| owner.is_identity) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot change ownership of identity sequence"));
    }
    let Some((table, column)) = written else { return Ok(None) };
    let table = edit.table(table)?;
    let owner = match edit.catalog.sequence(sequence.oid) {
        Some(_) => edit.catalog.owner(Object::Sequence(sequence.oid)),
        None => edit.role(),
    };
    if edit.catalog.owner(Object::Table(table.id)) != owner {
        let message = "sequence must have same owner as table it is linked to";
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    if table.schema != sequence.schema {
        return Err(in_other_schema());
    }
    let Some((_, column)) = table.column_by_name(column) else {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
        return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
    };
    Ok(Some(OwnedBy { table: table.id, column: column.id, is_identity: false }))
}

fn in_other_schema() -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "sequence must be in same schema as table it is linked to")
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
