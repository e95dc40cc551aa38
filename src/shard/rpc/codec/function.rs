//! The encoding of a scalar function: a length, and in MessagePack either its wire name or a map with one key.

use super::{
    form::Form,
    reader::{Reader, unknown},
    writer::Writer,
};
use crate::{
    error::Result,
    sql::expr::{
        Comparison,
        function::Function,
        registry::{Kind, Registered, by_wire_name},
    },
};
use serde::{Deserialize, Serialize};

/// The functions that travel as a map. The names of the variants and fields are part of the encoding.
#[derive(Serialize, Deserialize)]
enum Tagged<'a> {
    AmongRows {
        negated: bool,
    },
    QuantifiedRows {
        comparison: Comparison,
        all: bool,
    },
    Quantified {
        comparison: Comparison,
        all: bool,
    },
    /// An entry with a wire name such as `HasPrivilege(Table)`.
    HasPrivilege(&'a str),
    /// Likewise.
    RelationSize(&'a str),
    Registered(Registered),
}

impl Form for Function {
    fn write(&self, to: &mut Writer<'_>) {
        let needs = to.needs();
        needs.settings |= self.reads_settings();
        needs.catalog |= self.reads_catalog();
        let name = self.implementation().signature.name;
        let tagged = match *self {
            Function::AmongRows { negated } => Tagged::AmongRows { negated },
            Function::QuantifiedRows { comparison, all } => Tagged::QuantifiedRows { comparison, all },
            Function::Quantified { comparison, all } => Tagged::Quantified { comparison, all },
            Function::Registered(entry) if entry.0.kind != Kind::Overloaded => Tagged::Registered(entry),
            _ => match name.strip_suffix(')').and_then(|name| name.split_once('(')) {
                Some(("HasPrivilege", object)) => Tagged::HasPrivilege(object),
                Some(("RelationSize", part)) => Tagged::RelationSize(part),
                _ => return to.named(&name),
            },
        };
        to.named(&tagged);
    }

    fn read(from: &mut Reader<'_>) -> Result<Function> {
        let find = |name: &str| by_wire_name(name).ok_or_else(|| unknown("function"));
        let length = u32::from_le_bytes(from.array()?) as usize;
        let bytes = from.raw(length)?;
        if let Ok((name, _)) = rmp::decode::read_str_from_slice(bytes) {
            return find(name);
        }
        Ok(match rmp_serde::from_slice::<Tagged<'_>>(bytes).map_err(|cause| unknown("function").with_cause(cause))? {
            Tagged::AmongRows { negated } => Function::AmongRows { negated },
            Tagged::QuantifiedRows { comparison, all } => Function::QuantifiedRows { comparison, all },
            Tagged::Quantified { comparison, all } => Function::Quantified { comparison, all },
            Tagged::HasPrivilege(object) => find(&format!("HasPrivilege({object})"))?,
            Tagged::RelationSize(part) => find(&format!("RelationSize({part})"))?,
            Tagged::Registered(entry) => Function::Registered(entry),
        })
    }
}
