//! Temporary files on a simulated disk: what they give back, and that nothing of them stays.

use super::*;
use crate::{
    base::{
        batch::Batch,
        types::{DataType, TypeKind},
        value::Value,
    },
    env::sim::{Disk, Faults, Simulation},
    sql::{
        execute::Step,
        expr::{Context, Expr},
        plan::{Node, SortKey},
    },
};
use std::{path::Path, sync::Arc};

const ROWS: i64 = 20_000;
const STEPS_MAX: u64 = 1_000_000;

/// Sorts rows that do not fit in memory; gives the numbers in the order they come, as far as it got.
async fn sort(scratch: &Scratch, bytes_max: u64, rows_wanted: usize) -> Result<Vec<i64>> {
    let int8 = DataType::of(TypeKind::Int8);
    let types = vec![int8, DataType::of(TypeKind::Text)];
    let expression = Expr::Column { position: 0, data_type: int8 };
    let keys = vec![SortKey { expression, descending: false, nulls_first: false }];
    let input = Node::Virtual { relation: "test".to_owned(), columns: vec![0, 1], types: types.clone() };
    let plan = Node::Sort { input: Box::new(input), keys };
    let context = Context { work_memory_bytes: 1, ..Context::default() };
    let mut executor = Executor::within(&plan, Arc::new(context), scratch.budget().clone(), None)?;
    let mut file = scratch.file(bytes_max);
    // In an order that is neither theirs nor its reverse.
    let mut left: Vec<i64> = (0..ROWS).map(|number| number * 7919 % ROWS).collect();
    let mut found = Vec::new();
    while found.len() < rows_wanted {
        match executor.next()? {
            Step::Done => break,
            Step::Spill => file.carry_out(&mut executor).await?,
            Step::Batch(batch) => {
                found.extend((0..batch.rows).filter_map(|row| batch.columns[0].value(row).as_integer()))
            }
            Step::Need(source) => {
                let mut batch = Batch::new(types.iter().copied());
                for number in left.split_off(left.len().saturating_sub(700)) {
                    batch.push_row([Value::Int8(number), Value::text("x".repeat(60))]);
                }
                executor.feed(source, (batch.rows > 0).then_some(batch))?;
            }
        }
    }
    Ok(found)
}

/// Runs a test on a core with a scratch folder; afterwards nothing may be left of it.
pub(super) fn on_core<F: Future<Output = ()> + 'static>(faults: Faults, test: impl FnOnce(Scratch) -> F + 'static) {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let (env, disk) = (node.env(), node.disk().clone());
    let task = async move {
        let scratch = Scratch::open(env, "/data/temporary".into(), Budget::new(8 << 20)).await.unwrap();
        disk.set_faults(faults);
        test(scratch.clone()).await;
        scratch
    };
    let scratch = simulation.block_on(&node.env(), STEPS_MAX, task).unwrap();
    simulation.run(STEPS_MAX);
    let statistics = scratch.statistics();
    assert_eq!((statistics.files, statistics.bytes, statistics.memory_bytes), (0, 0, 0));
    assert!(node.disk().files().is_empty(), "{:?}", node.disk().files());
}

#[test]
fn rows_come_back_in_order_and_the_space_too() {
    on_core(Faults::default(), |scratch| async move {
        let found = sort(&scratch, u64::MAX, usize::MAX).await.unwrap();
        assert!(found.into_iter().eq(0..ROWS));
        let written = scratch.statistics().written_bytes;
        assert!(written > ROWS as u64 * 70, "{written}");
        // One that is dropped on the way leaves nothing either.
        let found = sort(&scratch, u64::MAX, 3000).await.unwrap();
        assert!(found.len() < ROWS as usize && found.iter().copied().eq(0..found.len() as i64));
    });
}

#[test]
fn a_file_grows_to_its_limit_only() {
    on_core(Faults::default(), |scratch| async move {
        let error = sort(&scratch, 512 << 10, usize::MAX).await.unwrap_err();
        assert_eq!(error.state(), SqlState::CONFIGURATION_LIMIT_EXCEEDED);
        assert!(error.message().contains("temp_file_limit (512kB)") && error.hint().is_some());
    });
}

#[test]
fn a_full_disk_ends_the_statement_only() {
    let faults = Faults { capacity_bytes: Some(600 << 10), ..Faults::default() };
    on_core(faults, |scratch| async move {
        let error = sort(&scratch, u64::MAX, usize::MAX).await.unwrap_err();
        assert_eq!(error.state(), SqlState::DISK_FULL);
        assert!(error.message().contains("/data/temporary/1.tmp"));
    });
}

#[test]
fn what_the_disk_changed_is_an_error_and_never_rows() {
    let faults = Faults { flipped_reads: 300_000, ..Faults::default() };
    on_core(faults, |scratch| async move {
        let error = sort(&scratch, u64::MAX, usize::MAX).await.unwrap_err();
        assert_eq!(error.state(), SqlState::DATA_CORRUPTED);
        assert!(error.message().contains("/data/temporary/1.tmp") && error.hint().is_some());
    });
    for faults in
        [Faults { write_errors: 300_000, ..Faults::default() }, Faults { read_errors: 300_000, ..Faults::default() }]
    {
        on_core(faults, |scratch| async move {
            assert_eq!(sort(&scratch, u64::MAX, usize::MAX).await.unwrap_err().state(), SqlState::IO_ERROR);
        });
    }
}

#[test]
fn the_folder_is_emptied_at_the_start() {
    let simulation = Simulation::new(2);
    let node = simulation.node(Disk::new());
    let (env, disk) = (node.env(), node.disk().clone());
    let task = async move {
        let folder = Path::new("/data/temporary");
        env.create_dir_all(folder).await.unwrap();
        env.open(&folder.join("7.tmp"), OpenOptions::writing()).await.unwrap();
        assert_eq!(disk.files().len(), 1);
        Scratch::open(env, folder.into(), Budget::unlimited()).await.unwrap();
        assert!(disk.files().is_empty());
    };
    assert!(simulation.block_on(&node.env(), STEPS_MAX, task).is_some());
}
