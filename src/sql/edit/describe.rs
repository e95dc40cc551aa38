//! What messages about dependencies call an object.

use crate::{
    base::ids::{ColumnId, TableId},
    catalog::{Address, Node, Object, PartKind, Relation, TypeDefinition, publication},
    sql::deparse::Names,
};

/// Such as `column a of table t`, with the schema if the search path does not find the object.
pub(super) fn node(names: Names<'_>, node: Node) -> String {
    match node {
        Node::Object(oid) => object(names, oid),
        Node::Column(oid, id) => format!("column {} of {}", column_name(names, oid, id), object(names, oid)),
        Node::Default(table, id) => format!("default value for {}", self::node(names, Node::Column(table.0, id))),
    }
}

pub(super) fn node_at(address: Address) -> Node {
    address.column.map_or(Node::Object(address.oid), |column| Node::Column(address.oid, column))
}

fn column_name(names: Names<'_>, oid: u32, id: ColumnId) -> &str {
    let (catalog, position) = (names.catalog, usize::from(id.0));
    let of_table = || Some(&catalog.table(TableId(oid))?.columns.get(position)?.name);
    let of_view = || Some(&catalog.view(oid)?.columns.get(position)?.name);
    let of_type = || match &catalog.user_type(oid)?.definition {
        TypeDefinition::Composite(fields) => Some(&fields.get(position)?.name),
        _ => None,
    };
    of_table().or_else(of_view).or_else(of_type).map_or("", String::as_str)
}

fn object(names: Names<'_>, oid: u32) -> String {
    let catalog = names.catalog;
    if let Some(holder) = catalog.holder_of(oid)
        && let Some(part) = catalog.parts_of(holder).into_iter().find(|part| part.oid == oid)
    {
        return match part.kind {
            PartKind::Index => index(names, oid),
            PartKind::Statistics => format!("statistics object {}", part.name),
            PartKind::Constraint if catalog.user_type(holder).is_some() => format!("constraint {}", part.name),
            PartKind::Key | PartKind::Constraint => format!("constraint {} on {}", part.name, object(names, holder)),
            PartKind::Published => {
                let found = publication::by_oid(catalog, holder);
                let tables = found.into_iter().flat_map(|it| &it.listed).map(|it| (it.oid, it.table.0));
                let schemas = found.into_iter().flat_map(|it| &it.schemas).map(|it| (it.oid, it.schema.0));
                let member = tables.chain(schemas).find(|(part, _)| *part == oid).map_or(0, |(_, member)| member);
                format!("publication of {} in {}", object(names, member), object(names, holder))
            }
            PartKind::Policy => format!("policy {} on {}", part.name, object(names, holder)),
            PartKind::Trigger => format!("trigger {} on {}", part.name, object(names, holder)),
        };
    }
    let Some(found) = catalog.object(oid) else { return format!("object {oid}") };
    let name = match found {
        Object::Table(_) | Object::View(_) | Object::Sequence(_) => names.relation(oid),
        Object::Routine(_) => names.routine_signature(oid),
        Object::Type(_) => names.user_type(oid),
        Object::TextSearch(_) => {
            catalog.schema_and_name(oid).map(|(schema, name)| names.qualified(schema, name, names.is_searched(schema)))
        }
        Object::Collation(_) => catalog.collation(oid).map(|found| names.collation(found.number)),
        Object::Database(_) | Object::Schema(_) | Object::Extension(_) | Object::Publication(_) => {
            catalog.name_of(found).map(str::to_owned)
        }
    };
    format!("{} {}", catalog.kind_name(found), name.unwrap_or_default())
}

/// As [`node`], but a key is called by its index, which is what a foreign key depends on.
pub(super) fn referenced(names: Names<'_>, node: Node) -> String {
    match node {
        Node::Object(oid) if matches!(names.catalog.relation_by_oid(oid), Some(Relation::Index(..))) => {
            index(names, oid)
        }
        other => self::node(names, other),
    }
}

fn index(names: Names<'_>, oid: u32) -> String {
    format!("index {}", names.relation(oid).unwrap_or_default())
}
