//! Phases, generators and leases against a target in memory, with a fault for each check.

use super::{
    Phase::{self, All, Clean, Load, Run},
    perform,
};
use crate::{
    cluster::Cluster,
    driver::Options,
    lease::{self, Lease, state::Intent},
    operation::{Effect, Failure},
    report::TargetReport,
    target::{
        Target,
        fake::{Fake, Fault},
    },
    tests::{flags, options},
    workload::{
        Plan,
        Workload::{self, Bank, Counter, Insert, KvPut, YcsbA, YcsbD},
    },
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const OPERATIONS: u64 = 40;

struct Bench {
    workload: Workload,
    fake: Fake,
    cluster: Arc<Cluster>,
}

impl Bench {
    fn new(workload: Workload, fault: Fault) -> Bench {
        let fake = Fake::new(&Arc::new(flags("").plan(workload, 2).unwrap()), fault);
        Bench { workload, cluster: Arc::new(Cluster::new(vec![Target::Fake(fake.clone())])), fake }
    }

    async fn loaded(workload: Workload, fault: Fault) -> Bench {
        let bench = Bench::new(workload, fault);
        bench.perform(Load, "--rows 101").await.unwrap();
        bench
    }

    fn plan(&self, line: &str) -> Plan {
        flags(line).plan(self.workload, 2).unwrap()
    }

    async fn perform(&self, phase: Phase, line: &str) -> Result<Option<TargetReport>, Failure> {
        let options =
            Options { clients: 2, warm_up: Duration::ZERO, operations: Some(OPERATIONS), ..options(None, None) };
        perform(phase, &flags(line), &mut Arc::new(self.plan("")), &self.cluster, &options, &Arc::default()).await
    }

    async fn passes(&self, line: &str) -> bool {
        self.perform(Run, line).await.unwrap().unwrap().is_right()
    }

    async fn refuses(&self, phase: Phase, line: &str, reason: &str) {
        let failure = self.perform(phase, line).await.err().expect(line);
        assert!(failure.message.contains(reason), "{line}: {failure}");
    }

    async fn lease(&self, line: &str) -> Arc<Lease> {
        Arc::new(Lease::acquire(&self.cluster, &self.plan(line), Intent::Run, &|_| {}).await.unwrap().0)
    }
}

#[tokio::test]
async fn runs_follow_each_other_with_any_number_of_generators() {
    for workload in [Insert, YcsbA, YcsbD, Bank, Counter] {
        let bench = Bench::loaded(workload, Fault::None).await;
        assert!(bench.passes("").await, "{workload:?}");
        assert_eq!(tokio::join!(bench.passes("--generator 1/2"), bench.passes("--generator 2/2")), (true, true));
        assert!(bench.passes("--generator 2/3").await && bench.passes("--seed 9").await, "{workload:?}");
    }
}

#[tokio::test]
async fn a_repeated_run_notices_a_fault_in_the_same_requests() {
    let batch = "--batch 5 --pipeline 3";
    for (workload, line) in [(Insert, ""), (Insert, batch), (KvPut, ""), (KvPut, batch), (Counter, ""), (Bank, "")] {
        // No later update can hide the last one. Some requests of the bank are no writes.
        let at = 2 * OPERATIONS - if workload == Bank { 10 } else { 0 };
        for fault in [Fault::LoseWrite(at), Fault::DoRefused(at), Fault::LoseAnswer(at)] {
            for line in [line.to_string(), format!("{line} --generator 2/2")] {
                let bench = Bench::loaded(workload, fault).await;
                assert!(bench.passes(&line).await);
                assert_eq!(bench.passes(&line).await, fault == Fault::LoseAnswer(at), "{workload:?} {line} {fault:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_run_notices_that_the_additions_of_an_earlier_one_are_gone() {
    for workload in [Insert, Bank, Counter] {
        let bench = Bench::loaded(workload, Fault::LoseWrite(3)).await;
        assert!(bench.passes("--no-verify").await && !bench.passes("").await, "{workload:?}");
    }
}

#[tokio::test]
async fn a_run_needs_its_rows_and_flags_that_fit_them() {
    let bench = Bench::new(YcsbA, Fault::None);
    bench.refuses(Run, "", "loadtest load ycsb-a").await;
    assert_eq!(*bench.fake.register.lock().unwrap(), None);
    bench.perform(Load, "--rows 50 --generator 2/2").await.unwrap();
    bench.refuses(Run, "", "--generator 1/2").await;
    bench.refuses(Load, "--rows 60 --generator 1/2", "--rows 50").await;
    assert!(bench.passes("--generator 2/2").await);
    bench.perform(Load, "--rows 50 --generator 1/2").await.unwrap();
    for line in ["--rows 60", "--value-bytes 1", "--replication raft"] {
        bench.refuses(Run, line, "loaded with --rows 50").await;
    }
    bench.refuses(Run, "--batch 51", "at least 51").await;
    bench.refuses(Run, "--write-quorum 1", "--replication multi").await;
    bench.refuses(All, "--batch 2000", "1 MiB").await;
    assert!(bench.passes("--batch 50").await);
    bench.perform(Clean, "").await.unwrap();
    assert_eq!(*bench.fake.register.lock().unwrap(), None);
}

#[tokio::test]
async fn a_renewed_lease_refuses_others_and_an_abandoned_one_expires() {
    let bench = Bench::loaded(YcsbA, Fault::None).await;
    let lease = bench.lease("--generator 1/2").await;
    let renewal = tokio::spawn(lease.clone().renew());
    let others = [
        (All, ""),
        (Run, ""),
        (Clean, ""),
        (Load, "--generator 2/2"),
        (Run, "--generator 1/2"),
        (Run, "--generator 2/3"),
    ];
    futures_util::future::join_all(others.map(|(phase, line)| bench.refuses(phase, line, "generator 1/2"))).await;
    assert!(bench.passes("--generator 2/2").await);
    renewal.abort();
    assert!(bench.passes("").await);
    assert_eq!(lease.change(|_, _| {}).await.unwrap_err().kind, lease::LOST);
}

#[tokio::test]
async fn a_pipeline_shares_the_connection_of_its_client() {
    let bench = Bench::new(Insert, Fault::None);
    bench.perform(All, "--pipeline 8 --no-verify").await.unwrap();
    assert_eq!(bench.fake.connections.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn generators_must_agree_on_the_quorums_which_default_to_those_of_the_load() {
    let bench = Bench::new(YcsbA, Fault::None);
    bench.perform(Load, "--rows 50 --replication multi --write-quorum all").await.unwrap();
    tokio::spawn(bench.lease("--generator 1/2").await.renew());
    bench.refuses(Run, "--generator 2/2 --write-quorum quorum", "the same --write-quorum").await;
    assert!(bench.passes("--generator 2/2 --write-quorum all").await);
}

#[test]
fn a_batch_is_refused_only_if_every_part_is() {
    let refused = || Err(Failure { retry: true, ..Failure::new("40001", "") });
    let outcome = |parts| Failure::of_parts(parts).err().map(|it| (it.effect, it.retry));
    assert_eq!(outcome(vec![Ok(()), Ok(())]), None);
    assert_eq!(outcome(vec![refused(), refused()]), Some((Effect::NotDone, true)));
    assert_eq!(outcome(vec![refused(), Ok(())]), Some((Effect::Unknown, false)));
}
