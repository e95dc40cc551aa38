//! The collation of a call of a user's routine. It comes from the arguments, and holds for all parameters and for the result.

use super::{
    coerce::without_relabel,
    collation::{Derivation, collated, derive, derive_from, with_collation},
};
use crate::{
    base::types::{Collation, TypeKind},
    error::Result,
    sql::expr::Expr,
};

/// What the arguments of a call have decided.
#[derive(Clone, Copy)]
pub(super) struct CallCollation(Derivation);

impl CallCollation {
    /// Finds it, and puts it into the type of each string among the arguments. If theirs conflict, each keeps its own.
    /// `is_stored`: earlier releases have accepted, and stored, calls with different `COLLATE` clauses.
    pub fn give_to(arguments: &mut [Expr], is_stored: bool) -> Result<CallCollation> {
        let derivation = match derive_from(&*arguments) {
            Err(_) if is_stored => Derivation::Conflict,
            derived => derived?,
        };
        if let Ok(Some(collation)) = derivation.decided() {
            for argument in arguments {
                let own = argument.data_type();
                if own.kind.is_collatable() && own.collation() != Some(collation) {
                    let operand = Box::new(without_relabel(argument).clone());
                    *argument = Expr::Cast { operand, to: with_collation(own, collation), explicit: false };
                }
            }
        }
        Ok(CallCollation(derivation))
    }

    /// An inlined body as the call's result. One that has the collation already stays as it is, so that it matches indexes.
    pub fn result(self, body: Expr) -> Expr {
        let own = body.data_type();
        if !own.kind.is_collatable() || derive(&body).is_ok_and(|derived| derived == self.0) {
            return body;
        }
        let to = match self.0 {
            Derivation::Explicit(collation) => return collated(body, collation),
            Derivation::Implicit(collation) => with_collation(own, collation),
            Derivation::Name => with_collation(own, Collation::C),
            Derivation::Default if own.kind != TypeKind::Name => own.without_collation(),
            Derivation::Default | Derivation::Conflict => return body,
        };
        let cast = |operand| Expr::Cast { operand: Box::new(operand), to, explicit: false };
        cast(cast(body))
    }
}

/// Whether it is an inlined body whose own collations do not reach the caller. The mark is an implicit cast that is repeated: the
/// binder makes no other, it costs nothing, and nodes of all releases evaluate it.
pub(super) fn is_sealed(expr: &Expr) -> bool {
    let Expr::Cast { operand, to, explicit: false } = expr else { return false };
    matches!(**operand, Expr::Cast { to: inner, explicit: false, .. } if inner == *to)
}
