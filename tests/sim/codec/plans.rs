//! Every plan of the planner's golden scripts can be sent to another node.

use super::world::World;
use distdb::{
    base::{
        golden::repository,
        ids::{TableId, TransactionId},
    },
    catalog::Catalog,
    rpc::{
        FragmentRequest, Modify, ModifyKind,
        codec::testing::{fragment, shown, through},
    },
    sql::{
        expr::Expr,
        plan::Node,
        statement::{Body, Statement},
    },
    txn::TableUse,
};
use std::{fs, sync::Arc, time::Duration};

#[test]
fn the_plans_of_the_golden_scripts_arrive_as_they_are_sent() {
    let files = fs::read_dir(repository().join("src/sql/testdata")).unwrap();
    let texts = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap());
    let scripts: Vec<String> = texts.filter(|text| text.contains("\n----\n")).collect();
    assert!(scripts.len() >= 14, "only {} scripts", scripts.len());
    for script in &scripts {
        let mut world = World::new();
        world.check = travels;
        world.run_script(script);
    }
}

/// Fails unless the plans of a statement arrive as they are sent, both where the tables are known and where they are not.
fn travels(statement: &Statement, catalog: &Catalog) {
    let (known, other) = (Arc::new(catalog.clone()), Arc::new(Catalog::bootstrap(2)));
    for request in fragments(statement).into_iter().flat_map(sendable) {
        for catalog in [&known, &other] {
            let arrived = through(&request, catalog).unwrap();
            assert_eq!(shown(&arrived.plan), shown(&request.plan));
            assert_eq!(shown(&arrived.modify), shown(&request.modify));
            assert_eq!((arrived.view, arrived.watched), (request.view, request.watched));
        }
    }
}

/// A request as it is, or the parts of its plan below the operators that only a coordinator runs.
fn sendable(request: FragmentRequest) -> Vec<FragmentRequest> {
    fn is_local(node: &Node) -> bool {
        matches!(node, Node::Sequential { .. } | Node::Nested { .. } | Node::Incremental { .. })
            || node.inputs().into_iter().any(is_local)
    }
    if !is_local(&request.plan) {
        return vec![request];
    }
    request.plan.inputs().into_iter().flat_map(|input| sendable(fragment(Arc::new(input.clone()), None))).collect()
}

/// All plans and expressions of a statement, as fragments.
pub(super) fn fragments(statement: &Statement) -> Vec<FragmentRequest> {
    let computed = |expressions: &[Expr]| {
        let input = Box::new(Node::Values { rows: vec![Vec::new()], types: Vec::new() });
        Node::Project { input, expressions: expressions.to_vec() }
    };
    let modify = |table: &Arc<_>, kind, returning: &Option<Vec<Expr>>| Modify {
        table: Arc::clone(table),
        kind,
        transaction: TransactionId(9),
        statement: 4,
        tables: vec![TableUse::new(TableId(1), 2)].into(),
        patience: Some(Duration::from_millis(1500)),
        may_move: true,
        may_skip: false,
        returning: returning.clone(),
    };
    let mut all = match &statement.body {
        Body::Query(node) => vec![fragment(Arc::new(node.clone()), None)],
        Body::PointRead(read) => {
            let expressions = [&read.key[..], read.project.as_deref().unwrap_or_default()].concat();
            vec![fragment(Arc::new(computed(&expressions)), None)]
        }
        Body::Insert(insert) => vec![
            fragment(Arc::new(insert.input.clone()), None),
            fragment(Arc::new(computed(insert.returning.as_deref().unwrap_or_default())), None),
        ],
        Body::Update(update) => {
            let kind = ModifyKind::Update { assignments: update.assignments.clone() };
            vec![fragment(update.input.input.clone(), Some(modify(&update.table, kind, &update.returning)))]
        }
        Body::Delete(delete) => {
            let modify = modify(&delete.table, ModifyKind::Delete, &delete.returning);
            vec![fragment(delete.input.input.clone(), Some(modify))]
        }
        Body::ChangeFound(change) => vec![fragment(Arc::new(change.input.clone()), None)],
        Body::Explain(explain) => fragments(&explain.statement),
        Body::Define(_) | Body::Utility(_) | Body::Write(_) => Vec::new(),
    };
    all.extend(statement.subplans.iter().map(|subplan| fragment(Arc::new(subplan.plan.clone()), None)));
    all
}
