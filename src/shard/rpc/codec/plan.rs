//! The forms of plans.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    error::Result,
    sql::plan::{
        AggregateMode, Bound, Gather, Generator, JoinKind, Node, Pruning, Scan, Targets,
        coordinated::{Incremental, Nesting, Operation, PastScan, SetFunctions, TableSample},
        exchange::{Distribution, Exchange, OutboxId, Port, Receive},
    },
};
use std::sync::Arc;

choice!(nested Node, "plan node":
    1 Scan(scan),
    2 Gather(gather),
    3 Values { rows, types },
    4 Virtual { relation, columns, types },
    5 Generate { generator, types },
    6 Filter { input, predicate },
    7 Project { input, expressions },
    8 Aggregate { input, mode, groups, aggregates },
    9 Sort { input, keys },
    10 TopN { input, keys, limit },
    11 Limit { input, limit, offset },
    12 Distinct { input },
    13 HashJoin { left, right, kind, keys, residual },
    14 LoopJoin { left, right, kind, condition },
    15 Append { inputs },
    16 Sample { input, seed },
    17 Sequential { input, operation },
    40 Incremental { input, incremental },
    41 MergeAppend { inputs, keys },
    18 Nested { outer, inner, nesting },
    19 MergeJoin { left, right, kind, keys, order, residual },
    20 Exchange(exchange),
    21 Receive(receive),
    22 Port(port),
    23 Past(scan),
);

record!(Receive { producers, consumer, types });
record!(OutboxId { seat, number });
record!(Distribution { keys, consumers, built_words, applied });

choice!(Port, "end of an exchange":
    1 Send { input, distribution },
    2 Fetch { outbox, consumer },
);

choice!(Operation, "operation":
    1 Window(window),
    2 SetFunctions(functions),
    3 TableSample(sample),
    4 RunCondition(condition),
);

impl Form for Arc<Node> {
    fn write(&self, to: &mut Writer<'_>) {
        to.shared(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Node>> {
        from.shared()
    }
}

/// Added to the byte of a scan's `covered` if `rows_per_key` follows.
const HAS_ROWS_PER_KEY: u8 = 2;

impl Form for Scan {
    fn write(&self, to: &mut Writer<'_>) {
        let Scan {
            table,
            index,
            bounds,
            columns,
            filter,
            with_key,
            reverse,
            ordered,
            covered,
            first_rows,
            rows_per_key,
        } = self;
        Form::write(table, to);
        Form::write(index, to);
        Form::write(bounds, to);
        Form::write(columns, to);
        Form::write(filter, to);
        [with_key, reverse, ordered].into_iter().for_each(|flag| Form::write(flag, to));
        to.byte(u8::from(*covered) + if rows_per_key.is_some() { HAS_ROWS_PER_KEY } else { 0 });
        Form::write(first_rows, to);
        rows_per_key.iter().for_each(|count| Form::write(count, to));
    }

    fn read(from: &mut Reader<'_>) -> Result<Scan> {
        let (table, index, bounds) = (Form::read(from)?, Form::read(from)?, Form::read(from)?);
        let (columns, filter) = (Form::read(from)?, Form::read(from)?);
        let (with_key, reverse, ordered) = (Form::read(from)?, Form::read(from)?, Form::read(from)?);
        let flags = from.byte()?;
        if flags > HAS_ROWS_PER_KEY + 1 {
            return Err(unknown_tag("truth", flags));
        }
        let (covered, first_rows) = (flags & 1 == 1, Form::read(from)?);
        let rows_per_key = if flags >= HAS_ROWS_PER_KEY { Some(Form::read(from)?) } else { None };
        Ok(Scan {
            table,
            index,
            bounds,
            columns,
            filter,
            with_key,
            reverse,
            ordered,
            covered,
            first_rows,
            rows_per_key,
        })
    }
}

record!(Gather { input, targets, merge, types; reads_few });

choice!(Generator, "set-returning function":
    1 Series { start, stop, step },
    2 Unnest(array),
    3 Rows(array),
    4 WorkTable(array),
    5 Domain { rows, expected },
);

choice!(nested Bound, "bound":
    1 Equal(value),
    2 In(values),
    3 Range { low, high },
    4 Null,
    5 Any(lists),
    6 ForEach { records, bounds },
    9 Search(condition),
    10 Skip { columns, bounds },
);

choice!(Targets, "target":
    1 All,
    2 PartitionOf(key),
    3 Matching(pruning),
    4 InOrder { pruning, reverse },
    5 Workers,
);

record!(Pruning { table, index, bounds });

impl Form for Arc<Pruning> {
    fn write(&self, to: &mut Writer<'_>) {
        Pruning::write(self, to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Pruning>> {
        Pruning::read(from).map(Arc::new)
    }
}

choice!(AggregateMode, "mode of an aggregate":
    1 Single,
    2 Partial,
    3 Final,
);

choice!(JoinKind, "kind of join":
    1 Inner,
    2 Left,
    3 Right,
    4 Full,
    5 Semi,
    6 Anti,
);

/// The operators of the coordinator are never part of a fragment, and a node refuses one that has them.
macro_rules! never_sent {
    ($($name:ident)*) => {
        $(impl Form for $name {
            fn write(&self, _: &mut Writer<'_>) {}

            fn read(_: &mut Reader<'_>) -> Result<$name> {
                Err(broken("a fragment has an operator of the coordinator"))
            }
        })*
    };
}

never_sent!(SetFunctions TableSample Nesting Exchange PastScan Incremental);
