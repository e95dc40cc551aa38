//! Makes rows compare as their fields do, where the bytes of a field do not tell: `jsonb`, `citext` and `bpchar` without a length.
//!
//! Operators have no catalog, so they compare a row of a named type by its bytes. The type of an anonymous row has its fields, and its
//! values look the same. So such a value gets that type wherever it is compared, and its own back afterwards. Keys of indexes stay
//! bytes, so no index serves these comparisons, and none can keep such values unique.

use crate::{
    base::{
        fiber,
        hash::HashMap,
        ids::{ColumnId, TableId},
        types::{DataType, Order, RowField},
    },
    catalog::{Catalog, Relation, Table},
    error::{Error, Result},
    sql::{
        expr::{
            Aggregate, Expr,
            function::{AggregateFunction, Function},
        },
        plan::{
            coordinated::{Nesting, Operation},
            expressions::columns,
            logical::Logical,
            window::Computed,
        },
    },
};

/// The functions and operators that compare their arguments, or the elements of these.
const COMPARING: [&str; 11] = [
    "&&",
    "<@",
    "@>",
    "array_position",
    "array_positions",
    "array_remove",
    "array_replace",
    "array_sort",
    "greatest",
    "least",
    "width_bucket",
];

/// Finds the types in which rows compare.
struct Finder<'c> {
    catalog: &'c Catalog,
    /// Collations count too.
    is_ordering: bool,
    /// A few types that contain each other twice make a huge tree.
    known: HashMap<DataType, DataType>,
}

impl Finder<'_> {
    fn compared(&mut self, own: DataType) -> DataType {
        let Some(fields) = self.catalog.row_fields(own) else { return own };
        if let Some(known) = self.known.get(&own) {
            return *known;
        }
        fiber::charge(20 * fields.len());
        let (is_named, mut differs) = (own.kind.user_oid().is_some(), false);
        let mut compared = Vec::with_capacity(fields.len());
        for field in fields.iter() {
            let data_type = fiber::recurse(|| self.compared(field.data_type));
            differs |= !field.dropped && (data_type != field.data_type || is_named && self.needs_type(data_type));
            compared.push(RowField { data_type, ..field.clone() });
        }
        let found = if differs { DataType { array: own.array, ..DataType::record(compared) } } else { own };
        self.known.insert(own, found);
        found
    }

    fn needs_type(&self, field: DataType) -> bool {
        match if self.is_ordering { Order::of(field) } else { Order::uncollated(field) } {
            Order::Natural => false,
            // Values of one declared length are padded alike.
            Order::Padded => field.length().is_none(),
            _ => true,
        }
    }
}

fn compared_type(own: DataType, is_ordering: bool, catalog: &Catalog) -> DataType {
    if !own.kind.is_row() {
        return own;
    }
    Finder { catalog, is_ordering, known: HashMap::default() }.compared(own)
}

/// Whether equal rows of a type, or arrays of them, can have different keys.
pub(super) fn has_inexact_keys(own: DataType, catalog: &Catalog) -> bool {
    compared_type(own, false, catalog) != own
}

fn retyped(value: Expr, data_type: DataType) -> Expr {
    if value.data_type() == data_type { value } else { Expr::Coalesce { operands: vec![value], data_type } }
}

/// A value in the type in which it compares. Most stay as they are, and so remain usable as index keys.
pub(super) fn comparable(value: Expr, is_ordering: bool, catalog: &Catalog) -> Expr {
    let own = value.data_type();
    if own.kind.is_row() { retyped(value, compared_type(own, is_ordering, catalog)) } else { value }
}

/// A call of a built-in function or operator.
pub(super) fn call(name: &str, function: Function, arguments: Vec<Expr>, result: DataType, catalog: &Catalog) -> Expr {
    if !arguments.iter().any(|it| it.data_type().kind.is_row()) || !COMPARING.contains(&name) {
        return Expr::Call { function, arguments, data_type: result };
    }
    let arguments = arguments.into_iter().map(|it| comparable(it, true, catalog)).collect();
    retyped(Expr::Call { function, arguments, data_type: compared_type(result, true, catalog) }, result)
}

/// Does the same for the operators of a plan that put out the values which they compare.
pub(super) fn in_operators(plan: &mut Logical, catalog: &Catalog) {
    for input in plan.inputs_mut() {
        fiber::recurse(|| in_operators(input, catalog));
    }
    let compares = match &*plan {
        Logical::Aggregate { .. } | Logical::Distinct { .. } | Logical::Sequential { .. } => true,
        Logical::Nested { nesting, .. } => matches!(**nesting, Nesting::Recursive { is_distinct: true, .. }),
        _ => false,
    };
    let own = if compares { plan.types() } else { Vec::new() };
    if !own.iter().any(|it| has_inexact_keys(*it, catalog)) {
        return;
    }
    let retype = |value: &mut Expr| *value = comparable(value.clone(), false, catalog);
    let retype_extreme = |call: &mut Aggregate| {
        if matches!(call.function, AggregateFunction::Minimum | AggregateFunction::Maximum) {
            call.arguments.iter_mut().for_each(retype);
            call.data_type = compared_type(call.data_type, false, catalog);
        }
        call.data_type
    };
    match plan {
        Logical::Aggregate { groups, aggregates, .. } => {
            groups.iter_mut().for_each(retype);
            aggregates.iter_mut().for_each(|call| _ = retype_extreme(call));
        }
        Logical::Sequential { operation, .. } => {
            let Operation::Window(window) = &mut **operation else { return };
            for call in &mut window.calls {
                if let Computed::Aggregate(aggregate) = &mut call.computed {
                    call.data_type = retype_extreme(aggregate);
                }
            }
        }
        _ => {
            let compared = Vec::from_iter(own.iter().map(|it| compared_type(*it, false, catalog)));
            plan.inputs_mut().into_iter().for_each(|input| give_types(input, &compared));
        }
    }
    give_types(plan, &own);
}

fn give_types(plan: &mut Logical, types: &[DataType]) {
    let value = |(value, to): (Expr, &DataType)| if to.kind.is_row() { retyped(value, *to) } else { value };
    let values = columns(plan.types()).into_iter().zip(types).map(value).collect();
    *plan = std::mem::replace(plan, Logical::one_row()).projected(values);
}

/// Fails with 0A000 if a schema change has made a unique key that would take equal values. Those of earlier releases stay.
pub fn check_unique_keys(catalog: &Catalog, before: &Catalog) -> Result<()> {
    let mut tables = catalog.tables_changed_since(before);
    tables.extend(catalog.types_changed_since(before).into_iter().flat_map(|oid| catalog.containers(oid)).map(TableId));
    for table in tables.into_iter().filter_map(|id| catalog.table(id)) {
        let old = before.table(table.id).map(|old| inexact_keys(old, before)).unwrap_or_default();
        let new = inexact_keys(table, catalog).into_iter().find(|key| !old.contains(key));
        // A hidden table is the copy of another.
        let is_named =
            || matches!(catalog.relation(table.schema, &table.name), Some(Relation::Table(id)) if id == table.id);
        if let Some((_, data_type)) = new.filter(|_| is_named()) {
            let what = format!("a unique key of type {} in table \"{}\"", catalog.types().name(data_type), table.name);
            return Err(Error::unsupported(what)
                .with_detail("The type has a field of type jsonb, citext or bpchar, whose equal values can have different bytes.")
                .with_hint("Create a unique index on the fields, as in (((v).a), ((v).b))."));
        }
    }
    Ok(())
}

fn inexact_keys(table: &Table, catalog: &Catalog) -> Vec<(ColumnId, DataType)> {
    let of_primary = table.key_positions().filter_map(|at| table.columns.get(at)).map(|it| (it.id, it.data_type));
    let unique = table.indexes.iter().filter(|index| index.unique || index.exclusion.is_some());
    let others =
        unique.flat_map(|it| it.columns.iter().map(move |part| (part.column, table.declared_key_type(it, part))));
    of_primary.chain(others).filter(|(_, data_type)| has_inexact_keys(*data_type, catalog)).collect()
}
