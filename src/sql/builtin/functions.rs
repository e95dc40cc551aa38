//! The oids and signatures of the built-in functions, aggregates and operators.

use super::type_io::io_functions;
use crate::{
    base::types::TypeKind,
    sql::expr::{
        functions::{full_text::trigger, redundant_updates},
        registry::{self, Definition, Kind},
        resolve::Slot,
    },
};
use std::sync::LazyLock;

/// What built-in functions and operators are numbered from; the numbers mean nothing outside of the running program.
const FIRST_OID: u32 = 1 << 28;
pub const PLPGSQL_HANDLER_OID: u32 = 13_561;

static DEFINITIONS: LazyLock<Vec<Definition>> = LazyLock::new(|| registry::definitions().collect());

/// A built-in function or operator.
#[derive(Clone, Copy)]
pub struct BuiltIn {
    pub oid: u32,
    pub definition: &'static Definition,
}

/// All of them, also those of extensions that are not installed.
pub fn built_in() -> impl Iterator<Item = BuiltIn> {
    DEFINITIONS.iter().zip(FIRST_OID..).map(|(definition, oid)| BuiltIn { oid, definition })
}

pub fn find(oid: u32) -> Option<BuiltIn> {
    Some(BuiltIn { oid, definition: DEFINITIONS.get(oid.checked_sub(FIRST_OID)? as usize)? })
}

impl BuiltIn {
    pub fn name(self) -> &'static str {
        self.definition.signature.name
    }

    pub fn is_operator(self) -> bool {
        self.definition.kind == Kind::Operator
    }

    pub fn argument_oids(self) -> Vec<u32> {
        self.definition.signature.arguments.iter().copied().map(slot_oid).collect()
    }
}

/// A function that other catalogs refer to. It has a signature, but no code.
pub struct Uncallable {
    pub oid: u32,
    pub name: String,
    pub arguments: Vec<u32>,
    pub result: u32,
}

pub static UNCALLABLE: LazyLock<Vec<Uncallable>> = LazyLock::new(|| {
    let (name, result) = ("plpgsql_call_handler".into(), TypeKind::Internal.oid());
    let triggers = trigger::FUNCTIONS.into_iter().chain([(redundant_updates::OID, redundant_updates::NAME)]);
    let triggers = triggers.map(|(oid, name)| Uncallable {
        oid,
        name: name.into(),
        arguments: Vec::new(),
        result: TypeKind::Trigger.oid(),
    });
    io_functions()
        .chain(triggers)
        .chain([Uncallable { oid: PLPGSQL_HANDLER_OID, name, arguments: Vec::new(), result }])
        .collect()
});

/// The name and argument types of a function or operator of the system.
pub fn signature_of(oid: u32) -> Option<(String, Vec<u32>)> {
    let uncallable = || UNCALLABLE.iter().find(|it| it.oid == oid).map(|it| (it.name.clone(), it.arguments.clone()));
    find(oid).map(|found| (found.name().to_owned(), found.argument_oids())).or_else(uncallable)
}

pub fn pseudo_type(slot: Slot) -> TypeKind {
    match slot {
        Slot::AnyElement => TypeKind::AnyElement,
        Slot::AnyArray => TypeKind::AnyArray,
        Slot::AnyCompatible => TypeKind::AnyCompatible,
        Slot::AnyEnum => TypeKind::AnyEnum,
        Slot::AsText => TypeKind::AnyNonArray,
        _ => TypeKind::Any,
    }
}

pub fn slot_oid(slot: Slot) -> u32 {
    if let Slot::Exact(data_type) = slot { data_type.oid() } else { pseudo_type(slot).oid() }
}
