//! Everything that has a row in `pg_class`, with its attributes, in one form.

use super::{Viewer, namespace_oid};
use crate::{
    base::{
        ids::{IndexId, SchemaId},
        types::{DataType, DeclaredType, RowField, TypeKind},
    },
    catalog::{
        Column, Index, IndexColumn, Object, Relation, Sequence, StoredSql, Table, TableKind, Trigger, TypeDefinition,
        UserType, View,
    },
};
use std::borrow::Cow;

/// A relation of any kind.
#[derive(Clone)]
pub struct Class<'a> {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: &'a str,
    pub source: Source<'a>,
}

/// The descriptor behind a [`Class`].
#[derive(Clone)]
pub enum Source<'a> {
    System(&'static super::Relation),
    /// Also a materialized view.
    Table(&'a Table),
    Index(&'a Table, Cow<'a, Index>),
    View(&'a View),
    Sequence(&'a Sequence),
    Composite(&'a [RowField]),
}

/// A column of a [`Class`].
pub struct Attribute<'a> {
    /// From 1.
    pub number: usize,
    pub name: Cow<'a, str>,
    pub declared: DeclaredType,
    pub is_dropped: bool,
    /// What `pg_attrdef` has for it: its default or its generation expression.
    pub expression: Option<&'a StoredSql>,
    /// If it is a column of a table.
    pub column: Option<&'a Column>,
}

/// The indexes of a table, with its primary key as the first.
pub fn indexes(table: &Table) -> impl Iterator<Item = (&str, Cow<'_, Index>)> {
    let primary = table.primary_key.iter().map(|key| {
        let columns = key.columns.iter().copied().map(IndexColumn::ascending).collect();
        let plain = Index::new(IndexId::PRIMARY, key.oid, key.name.clone(), columns);
        let index = Index { unique: true, constraint: true, primary: true, include: key.include.clone(), ..plain };
        (key.name.as_str(), Cow::Owned(index))
    });
    let others = table.indexes.iter().filter(|index| index.copy_of.is_none());
    primary.chain(others.map(|index| (index.name.as_str(), Cow::Borrowed(index))))
}

/// All relations that a session sees.
pub fn all<'a>(viewer: &Viewer<'a>) -> Vec<Class<'a>> {
    // These can always be read, but tools take their presence for that of the extension.
    let has_extension = || viewer.catalog.has_extension(viewer.database, "pg_stat_statements");
    let listed = super::all().filter(|relation| viewer.lists(relation.oid));
    let mut classes: Vec<Class<'a>> = listed
        .filter(|it| !it.name.starts_with("pg_stat_statements") || has_extension())
        .map(Class::of_system)
        .collect();
    classes.extend(of_users(viewer));
    classes
}

/// Those that users have created.
pub fn of_users<'a>(viewer: &Viewer<'a>) -> Vec<Class<'a>> {
    let mut classes = Vec::new();
    for table in viewer.tables() {
        classes.push(Class::of_table(table));
        classes.extend(Class::of_indexes(table));
    }
    classes.extend(viewer.views().filter(|view| !view.is_materialized).map(Class::of_view));
    classes.extend(viewer.sequences().map(Class::of_sequence));
    classes.extend(viewer.user_types().filter_map(Class::of_type));
    classes
}

/// A relation of the session's database by its oid.
pub fn find<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<Class<'a>> {
    let catalog = viewer.catalog;
    let class = match catalog.relation_by_oid(oid) {
        None => return super::all().find(|relation| relation.oid == oid).map(Class::of_system),
        Some(Relation::Table(id)) => Class::of_table(catalog.table(id)?),
        Some(Relation::Index(id, _)) => Class::of_indexes(catalog.table(id)?).find(|index| index.oid == oid)?,
        Some(Relation::View(_)) => Class::of_view(catalog.view(oid)?),
        Some(Relation::Sequence(_)) => Class::of_sequence(catalog.sequence(oid)?),
        Some(Relation::Composite(_)) => Class::of_type(catalog.user_type(oid)?)?,
    };
    catalog.schema(class.schema).is_some_and(|schema| schema.database == viewer.database).then_some(class)
}

impl<'a> Class<'a> {
    fn of_system(relation: &'static super::Relation) -> Class<'a> {
        let schema = SchemaId(namespace_oid(relation.schema).unwrap_or(0));
        Class { oid: relation.oid, schema, name: relation.name, source: Source::System(relation) }
    }

    pub fn of_table(table: &'a Table) -> Class<'a> {
        Class { oid: table.id.0, schema: table.schema, name: &table.name, source: Source::Table(table) }
    }

    pub fn of_indexes(table: &'a Table) -> impl Iterator<Item = Class<'a>> {
        let class = move |(name, index): (&'a str, Cow<'a, Index>)| Class {
            oid: index.oid,
            schema: table.schema,
            name,
            source: Source::Index(table, index),
        };
        indexes(table).map(class)
    }

    fn of_view(view: &'a View) -> Class<'a> {
        Class { oid: view.oid, schema: view.schema, name: &view.name, source: Source::View(view) }
    }

    fn of_sequence(sequence: &'a Sequence) -> Class<'a> {
        Class { oid: sequence.oid, schema: sequence.schema, name: &sequence.name, source: Source::Sequence(sequence) }
    }

    fn of_type(found: &'a UserType) -> Option<Class<'a>> {
        let TypeDefinition::Composite(fields) = &found.definition else { return None };
        Some(Class { oid: found.oid, schema: found.schema, name: &found.name, source: Source::Composite(fields) })
    }

    /// `relkind`.
    pub fn kind(&self) -> char {
        match self.source {
            Source::System(relation) if relation.is_table() => 'r',
            Source::Table(table) if table.kind == TableKind::MaterializedView => 'm',
            Source::Table(_) => 'r',
            Source::System(_) | Source::View(_) => 'v',
            Source::Index(..) => 'i',
            Source::Sequence(_) => 'S',
            Source::Composite(_) => 'c',
        }
    }

    /// What its owner is the owner of; `None` for a system relation.
    pub fn object(&self) -> Option<Object> {
        Some(match self.source {
            Source::System(_) => return None,
            Source::Table(table) | Source::Index(table, _) => Object::Table(table.id),
            Source::View(_) => Object::View(self.oid),
            Source::Sequence(_) => Object::Sequence(self.oid),
            Source::Composite(_) => Object::Type(self.oid),
        })
    }

    /// Whether its rows are values of a type, which then has the same oid.
    pub fn has_row_type(&self) -> bool {
        !matches!(self.source, Source::Index(..) | Source::Sequence(_))
    }

    pub fn triggers(&self) -> &'a [Trigger] {
        match self.source {
            Source::Table(table) => &table.triggers,
            Source::View(view) => &view.triggers,
            _ => &[],
        }
    }

    /// Its columns, also dropped ones.
    pub fn attributes(&self) -> Vec<Attribute<'a>> {
        let mut attributes: Vec<Attribute<'a>> = match &self.source {
            Source::System(relation) => relation.columns.iter().map(|&(name, of)| Attribute::new(name, of)).collect(),
            Source::Table(table) => {
                table.columns.iter().take(table.attribute_count()).map(Attribute::of_column).collect()
            }
            Source::Index(table, index) => index_attributes(table, index),
            Source::View(view) => Vec::from_iter(view.columns.iter().map(|column| Attribute {
                expression: column.default.as_ref(),
                ..Attribute::new(&column.name, column.data_type)
            })),
            Source::Sequence(_) => {
                let columns =
                    [("last_value", TypeKind::Int8), ("log_cnt", TypeKind::Int8), ("is_called", TypeKind::Bool)];
                columns.map(|(name, kind)| Attribute::new(name, DataType::of(kind))).into()
            }
            Source::Composite(fields) => Vec::from_iter(fields.iter().map(|field| Attribute {
                declared: DeclaredType { data_type: field.data_type, domain: field.domain },
                is_dropped: field.dropped,
                ..Attribute::new(&field.name, field.data_type)
            })),
        };
        attributes.iter_mut().zip(1..).for_each(|(attribute, number)| attribute.number = number);
        attributes
    }

    /// Those that are not dropped.
    pub fn live_attributes(&self) -> impl Iterator<Item = Attribute<'a>> + use<'a> {
        self.attributes().into_iter().filter(|attribute| !attribute.is_dropped)
    }
}

impl<'a> Attribute<'a> {
    fn new(name: &'a str, data_type: DataType) -> Attribute<'a> {
        let (name, declared) = (name.into(), data_type.into());
        Attribute { number: 0, name, declared, is_dropped: false, expression: None, column: None }
    }

    fn of_column(column: &'a Column) -> Attribute<'a> {
        let default = column.default.as_ref().filter(|_| column.identity.is_none());
        Attribute {
            declared: DeclaredType { data_type: column.data_type, domain: column.domain },
            is_dropped: column.dropped,
            expression: column.generated.as_ref().or(default).filter(|_| !column.dropped),
            column: Some(column),
            ..Attribute::new(&column.name, column.data_type)
        }
    }

    pub fn is_not_null(&self) -> bool {
        !self.is_dropped && self.column.is_some_and(|column| column.not_null)
    }

    /// What follows the expression of a generated column.
    pub fn storage_word(&self) -> &'static str {
        if self.column.is_some_and(|column| column.is_virtual) { "VIRTUAL" } else { "STORED" }
    }

    pub fn is_generated(&self) -> bool {
        !self.is_dropped && self.column.is_some_and(|column| column.generated.is_some())
    }
}

/// The key columns, then the INCLUDE columns. An expression is named after its function, and repeated names get a number.
fn index_attributes<'a>(table: &'a Table, index: &Index) -> Vec<Attribute<'a>> {
    let included = index.include.iter().copied().map(IndexColumn::ascending);
    let mut attributes: Vec<Attribute<'a>> = Vec::new();
    for part in index.columns.iter().copied().chain(included) {
        let mut attribute = match table.columns.get(usize::from(part.column.0)) {
            Some(column) => Attribute { expression: None, column: None, ..Attribute::of_column(column) },
            None => {
                let text =
                    part.expression().and_then(|place| index.expressions.get(place)).map_or("", |it| it.sql.text());
                let name = super::definitions::called_function(text).unwrap_or("expr").to_ascii_lowercase();
                Attribute { name: name.into(), ..Attribute::new("", table.declared_key_type(index, &part)) }
            }
        };
        if index.hash {
            // PostgreSQL's hash indexes hold only the hash.
            attribute.declared = DataType::of(TypeKind::Int4).into();
        }
        let base = attribute.name.clone();
        for number in 1..=attributes.len() {
            if attributes.iter().any(|earlier| earlier.name == attribute.name) {
                attribute.name = format!("{base}{number}").into();
            }
        }
        attributes.push(attribute);
    }
    attributes
}
