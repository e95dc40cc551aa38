//! Programs for scans that neither their bounds nor a LIMIT keep short.

use super::{
    Access, Limit, Operand, ReadProgram,
    compile::{of_any_range, plain_query},
};
use crate::{
    base::value::Value,
    catalog::Catalog,
    sql::{
        plan::{Node, Scan, Targets},
        statement::Statement,
    },
};

/// Gives the rows that pass the filter among so many first entries of a scan.
pub fn first_rows(scan: &Scan, targets: &Targets, entries: i64, catalog: &Catalog) -> Option<ReadProgram> {
    let mut program = of_any_range(&Node::Scan(scan.clone()), Some(targets), catalog)?;
    let Access::Range(range) = &mut program.chain.access else { return None };
    range.limit = Some(Limit { count: Some(Operand::Constant(Value::Int8(entries))), offset: None });
    Some(program)
}

/// The program of aggregates over one table that the planner expects to be small.
pub fn total(statement: &Statement, catalog: &Catalog) -> Option<ReadProgram> {
    let plan = plain_query(statement).filter(|plan| aggregates_few_rows(plan))?;
    let mut program = of_any_range(plan, None, catalog).filter(|it| !it.chain.has_join())?;
    let source = &program.chain.source;
    // Each bucket would take a cursor.
    let has_one_bucket = catalog.keyspace(source.table.keyspace_of(source.index))?.partitioner().buckets() == 1;
    (has_one_bucket && source.table.primary_key.is_some()).then_some(())?;
    let Access::Range(range) = &mut program.chain.access else { return None };
    range.is_closed = true;
    // The estimate may be outdated, and only a plan that is used again can learn that.
    program.pause();
    Some(program)
}

fn aggregates_few_rows(mut plan: &Node) -> bool {
    loop {
        plan = match plan {
            Node::Gather(gather) => return gather.reads_few && matches!(*gather.input, Node::Aggregate { .. }),
            Node::Aggregate { input, .. }
            | Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Sort { input, .. }
            | Node::TopN { input, .. }
            | Node::Limit { input, .. } => input,
            _ => return false,
        };
    }
}
