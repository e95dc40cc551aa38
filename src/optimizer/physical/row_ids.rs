//! `ctid IN (…)` on a table without a primary key. Where `ctid` is the stored key, it has the hidden row id, so the rows are looked up.

use super::{Placed, project, scan};
use crate::{
    base::{
        ids::IndexId,
        key,
        text::parse_hexadecimal,
        types::{DataType, TypeKind},
    },
    sql::{
        expr::{Comparison, Expr, functions::row_identity::ROW_IDENTITY},
        optimize::{access::Access, cost},
        plan::{Bound, Targets, logical::Logical},
    },
};

const ROW_ID: DataType = DataType::of(TypeKind::Int8);

/// The input of a filter, restricted to the rows that the filter names. The caller still applies the filter.
pub fn placed(input: &Logical, predicate: &[Expr]) -> Option<Placed> {
    let Logical::Project { input, expressions } = input else { return None };
    let Logical::Scan { table, columns, filter, with_key: true } = &**input else { return None };
    let is_ctid = |expr: &Expr| matches!(expr, Expr::Call { function, .. } if function.implementation().signature.name == ROW_IDENTITY);
    if table.primary_key.is_some() || !expressions.iter().all(|it| is_ctid(it) || matches!(it, Expr::Column { .. })) {
        return None;
    }
    let ids: Vec<Expr> = predicate.iter().find_map(|condition| {
        let (operand, texts) = match condition {
            Expr::InList { operand, list, negated: false } => (operand, &list[..]),
            Expr::Compare { operator: Comparison::Equal, left, right } => (left, std::slice::from_ref(&**right)),
            _ => return None,
        };
        let Expr::Column { position, .. } = &**operand else { return None };
        if is_ctid(expressions.get(*position)?) { texts.iter().map(row_id).collect() } else { None }
    })?;
    let rows = ids.len() as f64;
    let access = Access {
        index: IndexId::PRIMARY,
        bounds: vec![Bound::In(ids)],
        filter: filter.clone(),
        targets: Targets::All,
        point: false,
        in_order: None,
        covered: false,
        rows,
        cost: rows * cost::POINT,
        union: Vec::new(),
    };
    Some(project(scan::through(table.clone(), columns.clone(), true, access), expressions.clone()))
}

fn row_id(text: &Expr) -> Option<Expr> {
    let Expr::Literal { value, .. } = text else { return None };
    let stored = parse_hexadecimal(value.as_text()?).ok()?;
    let (.., mut columns) = key::split(&stored)?;
    let value = key::decode_value(&mut columns, ROW_ID, false).ok()?;
    Some(Expr::Literal { value, data_type: ROW_ID })
}
