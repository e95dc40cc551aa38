//! Types, enum labels, collations, casts, access methods and operator classes.

use super::{
    OWNER_OID, PG_CATALOG_OID, Provider, Viewer,
    class::{self, Source},
    definitions::StoredAt,
    row::{Row, row},
};
use crate::{
    base::{
        ids::{RoleId, SchemaId},
        types::{Collation, DataType, KINDS, TypeKind, user_array_oid},
    },
    catalog::{Object, TypeDefinition, UserType},
    sql::{
        builtin::type_io::{SHARED_IO, io_oid, plain_types},
        expr::cast::{self, CastContext},
        names,
    },
};
use std::sync::LazyLock;

pub(super) const ROWS: &[Provider] = &[
    ("pg_type", types),
    ("pg_enum", enum_labels),
    ("pg_collation", collations),
    ("pg_cast", casts),
    ("pg_am", methods),
    ("pg_opclass", |_| CLASSES.iter().map(OperatorClass::row).collect()),
    ("pg_opfamily", |_| CLASSES.iter().map(OperatorClass::family_row).collect()),
];

/// pg_dump takes casts and operator classes with oids below 16384 for built-in ones.
const FIRST_CAST_OID: u32 = 10_000;
const FIRST_CLASS_OID: u32 = 14_000;
/// Access methods, as PostgreSQL numbers them.
pub(crate) const METHODS: [(u32, &str); 7] =
    [(2, "heap"), (403, "btree"), (405, "hash"), (783, "gist"), (2742, "gin"), (4000, "spgist"), (3580, "brin")];

pub(super) fn is_by_value(data_type: DataType) -> bool {
    matches!(data_type.length_bytes(), 1 | 2 | 4 | 8) && data_type.kind != TypeKind::Macaddr8
}

/// `typalign`.
pub(super) fn alignment(data_type: DataType) -> char {
    match (data_type.element().length_bytes(), data_type.array) {
        _ if data_type.kind.is_row() => 'd',
        (1 | 64, false) => 'c',
        (2, false) => 's',
        (16, array) if data_type.kind == TypeKind::Uuid => {
            if array {
                'i'
            } else {
                'c'
            }
        }
        (8 | 12 | 16, _) => 'd',
        _ => 'i',
    }
}

/// `typstorage`.
pub(super) fn storage(data_type: DataType) -> char {
    match data_type.kind {
        _ if data_type.length_bytes() != -1 || data_type.is_vector() => 'p',
        TypeKind::Numeric | TypeKind::Inet | TypeKind::Cidr if !data_type.array => 'm',
        _ => 'x',
    }
}

/// The columns that follow from how values are stored. `io` numbers its input and output functions.
fn physical(data_type: DataType, io: u32) -> Row {
    row! {
        typlen: data_type.length_bytes(),
        typbyval: is_by_value(data_type),
        typtype: 'b',
        typcategory: char::from(data_type.category()),
        typisdefined: true,
        typdelim: ',',
        typinput: io_oid(io, 0),
        typoutput: io_oid(io, 1),
        typreceive: io_oid(io, 2),
        typsend: io_oid(io, 3),
        typalign: alignment(data_type),
        typstorage: storage(data_type),
        typtypmod: -1,
        typcollation: data_type.collation_oid(),
    }
}

/// A type with the array of it.
struct Listed<'a> {
    oid: u32,
    array_oid: u32,
    name: &'a str,
    schema: SchemaId,
    owner: RoleId,
    data_type: DataType,
}

impl Listed<'_> {
    fn push(&self, rows: &mut Vec<Row>, io: u32, particular: Row) {
        let place = || row! { typnamespace: self.schema, typowner: self.owner };
        let own = row! { oid: self.oid, typname: self.name, typarray: self.array_oid };
        rows.push(own.and(place()).and(physical(self.data_type, io)).and(particular));
        if self.array_oid != 0 {
            let array = row! { oid: self.array_oid, typname: names::cut(format!("_{}", self.name)), typelem: self.oid };
            rows.push(array.and(place()).and(physical(DataType { array: true, ..self.data_type }, SHARED_IO[0].0)));
        }
    }
}

/// The schema of a built-in type. `citext` lies with its extension, where drivers look for it.
pub(super) fn schema_of(viewer: &Viewer<'_>, kind: TypeKind) -> SchemaId {
    let extension = kind.is_citext().then(|| viewer.catalog.extension_named(viewer.database, kind.name()));
    extension.flatten().map_or(SchemaId(PG_CATALOG_OID), |extension| extension.schema)
}

fn types(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for data_type in plain_types()
        .filter(|it| [it.oid(), it.kind.oid(), it.kind.array_oid()].into_iter().any(|oid| viewer.lists(oid)))
    {
        let (kind, name) = (data_type.kind, &data_type.catalog_name());
        let (element, array_oid) = if data_type.array { (kind.oid(), 0) } else { (0, kind.array_oid()) };
        let (schema, owner) = (schema_of(viewer, kind), RoleId::ADMINISTRATOR);
        let class = if kind.is_pseudo() { 'p' } else { 'b' };
        let particular = row! { typtype: class, typispreferred: data_type.is_preferred(), typelem: element };
        Listed { oid: data_type.oid(), array_oid, name, schema, owner, data_type }.push(
            &mut rows,
            data_type.oid(),
            particular,
        );
    }
    for class in class::all(viewer).iter().filter(|class| class.has_row_type()) {
        let (oid, data_type) = (class.oid, DataType::of(TypeKind::Composite(class.oid)));
        let owner = class.object().map_or(RoleId::ADMINISTRATOR, |object| viewer.catalog.owner(object));
        let acl = matches!(class.source, Source::Composite(_)).then(|| viewer.acl(Object::Type(oid)));
        let listed =
            Listed { oid, array_oid: user_array_oid(oid), name: class.name, schema: class.schema, owner, data_type };
        listed.push(&mut rows, TypeKind::Record.oid(), row! { typtype: 'c', typrelid: oid, typacl: acl });
    }
    viewer.user_types().for_each(|found| push_user_type(viewer, found, &mut rows));
    rows
}

/// Adds an enum or a domain.
fn push_user_type(viewer: &Viewer<'_>, found: &UserType, rows: &mut Vec<Row>) {
    let (oid, object) = (found.oid, Object::Type(found.oid));
    let (data_type, io, particular) = match &found.definition {
        TypeDefinition::Composite(_) => return,
        TypeDefinition::Enum(_) => (DataType::of(TypeKind::Enum(oid)), SHARED_IO[1].0, row! { typtype: 'e' }),
        TypeDefinition::Domain(domain) => {
            let (base, default) = (domain.base, domain.default.as_ref().map(|_| StoredAt::DomainDefault(oid)));
            // Drivers choose the codec by these, so they are the base type's.
            let base_io = match base.data_type.kind {
                _ if base.data_type.array => SHARED_IO[0].0,
                TypeKind::Enum(_) => SHARED_IO[1].0,
                kind if kind.is_row() => TypeKind::Record.oid(),
                kind => kind.oid(),
            };
            let particular = row! {
                typtype: 'd',
                typoutput: io_oid(base_io, 1),
                typsend: io_oid(base_io, 3),
                typnotnull: domain.not_null,
                typbasetype: base.oid(),
                typtypmod: if base.domain.is_some() { -1 } else { base.data_type.shown_modifier() },
                typndims: i32::from(base.data_type.array),
                typdefaultbin: default.map(|stored| stored.to_string()),
                typdefault: default.and_then(|stored| stored.print(viewer, false)?.ok()),
            };
            (base.data_type, SHARED_IO[2].0, particular)
        }
    };
    let owner = viewer.catalog.owner(object);
    let listed =
        Listed { oid, array_oid: user_array_oid(oid), name: &found.name, schema: found.schema, owner, data_type };
    let (first, collation) = (rows.len(), crate::catalog::collation::oid_of_type(viewer.catalog, data_type));
    listed.push(rows, io, particular.and(row! { typacl: viewer.acl(object) }));
    rows[first..].iter_mut().for_each(|row| *row = std::mem::take(row).and(row! { typcollation: collation }));
}

fn enum_labels(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for found in viewer.user_types() {
        let TypeDefinition::Enum(labels) = &found.definition else { continue };
        for (place, it) in labels.iter().enumerate() {
            rows.push(row! { oid: it.oid, enumtypid: found.oid, enumsortorder: place + 1, enumlabel: &it.label });
        }
    }
    rows
}

fn collations(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |collation: Collation| {
        let (provider, name) = (collation.provider(), collation.name());
        let of_libc = (provider == 'c').then_some(name);
        row! {
            oid: collation.oid(),
            collname: name,
            collnamespace: PG_CATALOG_OID,
            collowner: OWNER_OID,
            collprovider: provider,
            collisdeterministic: true,
            collencoding: -1,
            collcollate: of_libc,
            collctype: of_libc,
            colliculocale: collation.locale().filter(|_| provider == 'i'),
        }
    };
    let of_users = viewer.collations().map(|found| {
        let locale = &found.locale;
        row! {
            oid: found.oid,
            collname: &found.name,
            collnamespace: found.schema,
            collowner: viewer.catalog.owner(Object::Collation(found.oid)),
            collprovider: locale.provider.code(),
            collisdeterministic: true,
            collencoding: -1,
            collcollate: locale.name.is_none().then_some(&locale.collate),
            collctype: locale.name.is_none().then_some(&locale.ctype),
            colliculocale: locale.name.as_deref(),
        }
    });
    Collation::built_in().map(row).chain(of_users).collect()
}

/// Like PostgreSQL, it leaves out the casts from and to text that every type has.
fn casts(_: &Viewer<'_>) -> Vec<Row> {
    let kinds = || KINDS.iter().copied().filter(|kind| !kind.is_pseudo()).map(DataType::of);
    let pairs = kinds().flat_map(|from| kinds().filter(move |to| *to != from).map(move |to| (from, to)));
    let listed = pairs.filter_map(|(from, to)| match cast::cast_context(from, to)? {
        CastContext::Implicit => Some((from, to, 'i')),
        _ if from.category() == b'S' || to.category() == b'S' => None,
        CastContext::Assignment => Some((from, to, 'a')),
        CastContext::Explicit => Some((from, to, 'e')),
    });
    let row = |((from, to, context), oid): ((DataType, DataType, char), u32)| {
        let method = if cast::is_relabel(from, to) { 'b' } else { 'i' };
        row! { oid: oid, castsource: from.oid(), casttarget: to.oid(), castcontext: context, castmethod: method }
    };
    listed.zip(FIRST_CAST_OID..).map(row).collect()
}

pub(super) fn method_oid(name: &str) -> u32 {
    METHODS.iter().find(|(_, known)| *known == name).map_or(0, |(oid, _)| *oid)
}

fn methods(_: &Viewer<'_>) -> Vec<Row> {
    METHODS.map(|(oid, name)| row! { oid: oid, amname: name, amtype: if name == "heap" { 't' } else { 'i' } }).into()
}

struct OperatorClass {
    oid: u32,
    method: &'static str,
    name: String,
    input: TypeKind,
    is_default: bool,
}

static CLASSES: LazyLock<Vec<OperatorClass>> = LazyLock::new(|| {
    use TypeKind as K;
    let mut classes = Vec::new();
    let mut add = |method, name: String, input, is_default| {
        classes.push(OperatorClass { oid: FIRST_CLASS_OID + classes.len() as u32, method, name, input, is_default });
    };
    let is_ordered = |kind: &TypeKind| !kind.is_pseudo() && !kind.is_object_name() && *kind != K::Json;
    for kind in KINDS.iter().copied().filter(is_ordered) {
        let is_default = indexed_as(DataType::of(kind)) == kind;
        ["btree", "hash"].into_iter().for_each(|method| add(method, format!("{}_ops", kind.name()), kind, is_default));
        add("brin", format!("{}_minmax_ops", kind.name()), kind, is_default);
    }
    for method in ["btree", "hash"] {
        for kind in [K::Text, K::Varchar, K::Bpchar] {
            add(method, format!("{}_pattern_ops", kind.name()), kind, false);
        }
        for (name, kind) in [("array_ops", K::AnyArray), ("enum_ops", K::AnyEnum), ("record_ops", K::Record)] {
            add(method, name.into(), kind, true);
        }
    }
    add("gin", "array_ops".into(), K::AnyArray, true);
    add("gin", "jsonb_ops".into(), K::Jsonb, true);
    add("gin", "jsonb_path_ops".into(), K::Jsonb, false);
    add("gist", "inet_ops".into(), K::Inet, false);
    add("spgist", "inet_ops".into(), K::Inet, true);
    add("spgist", "text_ops".into(), K::Text, true);
    add("gin", "tsvector_ops".into(), K::Tsvector, true);
    add("gist", "tsvector_ops".into(), K::Tsvector, true);
    add("gist", "tsquery_ops".into(), K::Tsquery, true);
    classes
});

impl OperatorClass {
    fn row(&self) -> Row {
        row! {
            oid: self.oid,
            opcmethod: method_oid(self.method),
            opcname: &self.name,
            opcnamespace: PG_CATALOG_OID,
            opcowner: OWNER_OID,
            opcfamily: self.oid,
            opcintype: self.input.oid(),
            opcdefault: self.is_default,
        }
    }

    /// Each class is a family of its own.
    fn family_row(&self) -> Row {
        let method = method_oid(self.method);
        row! { oid: self.oid, opfmethod: method, opfname: &self.name, opfnamespace: PG_CATALOG_OID, opfowner: OWNER_OID }
    }
}

pub(super) fn is_operator_class(oid: u32) -> bool {
    CLASSES.iter().any(|class| class.oid == oid)
}

/// The input type of a type's default operator classes.
fn indexed_as(data_type: DataType) -> TypeKind {
    match data_type.kind {
        _ if data_type.array => TypeKind::AnyArray,
        TypeKind::Enum(_) => TypeKind::AnyEnum,
        TypeKind::Composite(_) => TypeKind::Record,
        TypeKind::Varchar => TypeKind::Text,
        TypeKind::Cidr => TypeKind::Inet,
        kind if kind.is_object_name() => TypeKind::Oid,
        kind => kind,
    }
}

/// The oid of the class with this name, or else of the default one for the type; 0 if there is none.
pub(super) fn operator_class(method: &str, data_type: DataType, name: Option<&str>) -> u32 {
    let fits = |class: &&OperatorClass| match name {
        Some(name) => class.name == name,
        None => class.is_default && class.input == indexed_as(data_type),
    };
    CLASSES.iter().filter(|class| class.method == method).find(fits).map_or(0, |class| class.oid)
}
