//! The built-in functions, aggregates and operators, from the function registry, and the languages.

use super::{
    OWNER_OID, PG_CATALOG_OID, Provider, Viewer, routines,
    row::{Row, row},
};
use crate::{
    base::{ids::SchemaId, types::TypeKind, value::Value},
    catalog::{Extension, Object},
    sql::{
        builtin::functions::{BuiltIn, PLPGSQL_HANDLER_OID, UNCALLABLE, pseudo_type, slot_oid},
        expr::{
            function,
            registry::{self, Definition, Kind},
            resolve::{Slot, Volatility},
        },
    },
};

pub(super) use crate::sql::builtin::functions::{built_in, find, signature_of};

pub(super) const INTERNAL_LANGUAGE_OID: u32 = 12;
const C_LANGUAGE_OID: u32 = 13;
pub(super) const SQL_LANGUAGE_OID: u32 = 14;
pub(super) const PLPGSQL_LANGUAGE_OID: u32 = 13_564;
pub(super) const LANGUAGES: [(u32, &str); 4] = [
    (INTERNAL_LANGUAGE_OID, "internal"),
    (C_LANGUAGE_OID, "c"),
    (SQL_LANGUAGE_OID, "sql"),
    (PLPGSQL_LANGUAGE_OID, "plpgsql"),
];

pub(super) const ROWS: &[Provider] =
    &[("pg_proc", procs), ("pg_operator", operator_rows), ("pg_aggregate", aggregates), ("pg_language", languages)];

impl BuiltIn {
    /// What the catalog knows it by.
    pub fn key(self) -> String {
        registry::key(self.name(), self.definition.signature.arguments)
    }

    /// The object that has its privileges, if they were changed.
    pub fn secured(self, viewer: &Viewer<'_>) -> Option<Object> {
        viewer.catalog.secured_function(viewer.database, || self.key())
    }

    /// The installed extension that it belongs to.
    pub fn extension<'a>(self, viewer: &Viewer<'a>) -> Option<&'a Extension> {
        viewer.catalog.extension_named(viewer.database, self.definition.extension?).map(|found| &**found)
    }

    /// `None` if its extension is not installed.
    pub fn schema(self, viewer: &Viewer<'_>) -> Option<SchemaId> {
        match self.definition.extension {
            None => Some(SchemaId(PG_CATALOG_OID)),
            Some(_) => self.extension(viewer).map(|extension| extension.schema),
        }
    }
}

/// What a built-in function with this oid takes, as `pg_get_function_arguments` shows it.
pub fn arguments(oid: u32) -> Option<String> {
    listed_arguments(oid, slot_name)
}

/// The same with the schema of an extension's type, where the session needs that to find it.
pub fn arguments_for(viewer: &Viewer<'_>, oid: u32) -> Option<String> {
    listed_arguments(oid, |slot| match slot {
        Slot::Exact(data_type) if data_type.kind.is_citext() => viewer.type_name(data_type.into()),
        _ => slot_name(slot),
    })
}

fn listed_arguments(oid: u32, slot_name: impl Fn(Slot) -> String) -> Option<String> {
    let Definition { signature, columns, .. } = find(oid)?.definition;
    let inputs = signature.arguments.iter().enumerate().map(|(place, &slot)| {
        let prefix = if signature.variadic && place + 1 == signature.arguments.len() { "VARIADIC " } else { "" };
        format!("{prefix}{}", slot_name(slot))
    });
    let outputs = columns.iter().map(|(name, slot)| format!("OUT {name} {}", slot_name(*slot)));
    Some(Vec::from_iter(inputs.chain(outputs)).join(", "))
}

/// What a built-in function with this oid gives.
pub fn result(oid: u32) -> Option<String> {
    let Definition { signature, kind, .. } = find(oid)?.definition;
    Some(format!("{}{}", if *kind == Kind::Table { "SETOF " } else { "" }, slot_name(signature.result)))
}

fn slot_name(slot: Slot) -> String {
    if let Slot::Exact(data_type) = slot {
        function::type_name(data_type)
    } else {
        pseudo_type(slot).shown().to_owned()
    }
}

fn procs(viewer: &Viewer<'_>) -> Vec<Row> {
    let functions = built_in().filter(|found| !found.is_operator());
    let functions = functions.filter_map(|found| Some(proc_row(viewer, found, found.schema(viewer)?)));
    // Drivers join `pg_type.typinput` and `typreceive` with these.
    let of_types = UNCALLABLE.iter().map(|it| {
        row! {
            oid: it.oid,
            proname: &it.name,
            pronamespace: PG_CATALOG_OID,
            proowner: OWNER_OID,
            prolang: INTERNAL_LANGUAGE_OID,
            prokind: 'f',
            provolatile: 'i',
            proparallel: 's',
            pronargs: it.arguments.len(),
            prorettype: it.result,
            proargtypes: it.arguments.clone(),
            prosrc: &it.name,
        }
    });
    functions.chain(of_types).chain(viewer.routines().map(|routine| routines::proc_row(viewer, routine))).collect()
}

fn proc_row(viewer: &Viewer<'_>, found: BuiltIn, schema: SchemaId) -> Row {
    let Definition { signature, kind, columns, .. } = found.definition;
    let (inputs, has_outputs) = (signature.arguments.iter(), !columns.is_empty());
    let types = inputs.clone().chain(columns.iter().map(|(_, slot)| slot)).copied().map(slot_oid);
    let modes = inputs.clone().map(|_| 'i').chain(columns.iter().map(|_| 'o'));
    let names = inputs.map(|_| "").chain(columns.iter().map(|(name, _)| *name));
    row! {
        oid: found.oid,
        proname: found.name(),
        pronamespace: schema,
        proowner: OWNER_OID,
        prolang: INTERNAL_LANGUAGE_OID,
        procost: 1,
        prorows: if *kind == Kind::Table { 1000 } else { 0 },
        provariadic: signature.arguments.last().filter(|_| signature.variadic).map_or(0, |&slot| slot_oid(slot)),
        prokind: match kind {
            Kind::Aggregate | Kind::OrderedSet => 'a',
            Kind::Window => 'w',
            _ => 'f',
        },
        proisstrict: signature.strict && matches!(kind, Kind::Scalar | Kind::Table),
        proretset: *kind == Kind::Table,
        provolatile: match signature.volatility {
            Volatility::Immutable => 'i',
            Volatility::Stable => 's',
            Volatility::Volatile => 'v',
        },
        proparallel: 's',
        pronargs: signature.arguments.len(),
        pronargdefaults: signature.optional,
        prorettype: slot_oid(signature.result),
        proargtypes: found.argument_oids(),
        proallargtypes: has_outputs.then(|| Vec::from_iter(types)),
        proargmodes: has_outputs.then(|| Vec::from_iter(modes)),
        proargnames: has_outputs.then(|| Vec::from_iter(names)),
        prosrc: found.name(),
        proacl: found.secured(viewer).map_or(Value::Null, |object| viewer.acl(object)),
    }
}

fn operator_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |found: BuiltIn| {
        let (kind, left, right) = match found.argument_oids()[..] {
            [right] => ('l', 0, right),
            [left, right] => ('b', left, right),
            _ => return None,
        };
        Some(row! {
            oid: found.oid,
            oprname: found.name(),
            oprnamespace: found.schema(viewer)?,
            oprowner: OWNER_OID,
            oprkind: kind,
            oprleft: left,
            oprright: right,
            oprresult: slot_oid(found.definition.signature.result),
        })
    };
    built_in().filter(|found| found.is_operator()).filter_map(row).collect()
}

fn aggregates(_: &Viewer<'_>) -> Vec<Row> {
    let row = |found: BuiltIn| {
        let (kind, direct) = match found.definition.kind {
            Kind::Aggregate => ('n', 0),
            Kind::OrderedSet => ('o', found.definition.signature.arguments.len().saturating_sub(1)),
            _ => return None,
        };
        let state = TypeKind::Internal.oid();
        Some(
            row! { aggfnoid: found.oid, aggkind: kind, aggnumdirectargs: direct, aggfinalmodify: 'r', aggmfinalmodify: 'r', aggtranstype: state },
        )
    };
    built_in().filter_map(row).collect()
}

fn languages(_: &Viewer<'_>) -> Vec<Row> {
    let row = |(oid, name): (u32, &str)| {
        let (is_procedural, is_trusted) = (oid == PLPGSQL_LANGUAGE_OID, oid >= SQL_LANGUAGE_OID);
        row! { oid: oid, lanname: name, lanowner: OWNER_OID, lanispl: is_procedural, lanpltrusted: is_trusted }
            .and(row! { lanplcallfoid: if is_procedural { PLPGSQL_HANDLER_OID } else { 0 } })
    };
    LANGUAGES.map(row).into()
}
