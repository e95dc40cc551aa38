//! Writes that a node acknowledges while it is cut off, when the others replace its replicas or change the table meanwhile. Each is
//! in the table afterwards, superseded, or in `system.divergent_ops`.

use super::{
    commit_tests::small,
    recover_tests::{mentions, recover_machines},
    statement_tests::{ask, session, shard},
    tests::{found_unaided, plan, with_table_of},
    workload::divergence,
    *,
};
use distdb::{
    base::{ids::TabletId, sqlstate::SqlState},
    cluster::Change,
    coordinator::{PartitionAction, TableName},
    replication::multi::proto::ReplicaStatus,
    txn::Broken,
};
use std::path::PathBuf;

const LOOSE: &str = "WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one', partitions = 1)";
const LISTED: &str =
    "SELECT string_agg(key || '=' || coalesce(data->>'v', ''), ' ' ORDER BY key) FROM system.divergent_ops";

pub(super) async fn run_all(machine: &Machine, statements: &[&str]) {
    let mut session = session(machine);
    for statement in statements {
        ask(&mut session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    }
}

/// The one text that a query returns; empty for NULL.
async fn text(machine: &Machine, query: &str) -> String {
    let answer = ask(&mut session(machine), query).await.unwrap_or_else(|error| panic!("{query}: {error:?}"));
    answer.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"')).map_or("", |(text, _)| text).to_owned()
}

async fn rows(machine: &Machine) -> String {
    text(machine, "SELECT string_agg(k || '=' || v, ' ' ORDER BY k) FROM t").await
}

fn statuses(machine: &Machine) -> Vec<ReplicaStatus> {
    shard(machine).tablets().multi().status().replicas
}

impl Scenario {
    async fn pause(&self, seconds: u64) {
        self.env.sleep(Duration::from_secs(seconds)).await;
    }

    pub(super) fn tablet_of_t(&self) -> TabletId {
        let catalog = shard(&self.machines.all[0]).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet
    }

    /// Cuts off the first replica of table `t`, which is its leader if it has one. Returns that machine and another.
    pub(super) async fn cut_off_replica(&self) -> [&Machine; 2] {
        self.pause(10).await;
        let (all, tablet) = (&self.machines.all, self.tablet_of_t());
        let away = all.iter().find(|machine| shard(machine).tablets().peek(tablet).is_some()).unwrap();
        for other in all.iter().filter(|other| other.id != away.id) {
            self.machines.simulation.cut(away.address, other.address);
            self.machines.simulation.cut(other.address, away.address);
        }
        [away, all.iter().find(|other| other.id != away.id).unwrap()]
    }

    pub(super) async fn await_eviction(&self, [away, other]: [&Machine; 2]) {
        let (tablet, until) = (self.tablet_of_t(), self.env.now() + HEALED_MAX);
        while shard(other).control().topology().places(tablet).any(|place| place.seat.node == away.id) {
            assert!(self.env.now() < until, "the replica is not replaced");
            self.pause(1).await;
        }
    }

    /// Moves the keys from 5 on to another tablet, without the node that is away.
    pub(super) async fn split_t(&self, other: &Machine) {
        let (door, split) = (other.door(0).unwrap(), PartitionAction::Split { pid: 0, key: Some("5".into()) });
        door.coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
        let catalog = shard(other).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        assert_ne!(catalog.keyspace(table.keyspace).unwrap().partitions()[1].tablet, self.tablet_of_t());
    }

    pub(super) async fn heal_and_settle(&self) {
        self.machines.simulation.mend_all();
        self.pause(40).await;
        assert_eq!(divergence(shard(&self.machines.all[0])).await, None);
        assert!(!self.machines.all.iter().any(|machine| shard(machine).tablets().multi().salvage().has_evicted()));
    }

    async fn set_op_log_to_minimum(&self) {
        let quota = Change::Set { name: "op_log_bytes".into(), value: Some(1 << 20) };
        shard(&self.machines.all[0]).control().change_topology(quota).await.unwrap();
    }
}

fn outlast_replacement(adjust: Adjust, expected: &'static str) {
    with_table_of(Plan { nodes: 4, adjust, ..plan(1) }, move |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}");
        run_all(&scenario.machines.all[0], &[&create, "INSERT INTO t VALUES (1, 'old'), (2, 'old'), (3, 'old')"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        let update = "UPDATE t SET v = 'away' WHERE k IN (2, 3)";
        run_all(away, &["INSERT INTO t VALUES (4, 'away')", "DELETE FROM t WHERE k = 1", update]).await;
        scenario.await_eviction([away, other]).await;
        run_all(other, &["UPDATE t SET v = 'later' WHERE k = 3"]).await;
        scenario.heal_and_settle().await;
        for machine in &scenario.machines.all {
            assert_eq!([rows(machine).await, text(machine, LISTED).await], [expected, ""]);
        }
    });
}

#[test]
fn the_writes_of_a_replaced_replica_are_merged() {
    outlast_replacement(|_| {}, "2=away 3=later 4=away");
}

#[test]
fn discarding_a_replaced_replica_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::DiscardsEvictedReplicas);
    outlast_replacement(adjust, "1=old 2=old 3=later");
}

#[test]
fn a_write_of_a_replaced_replica_that_could_undo_a_purged_delete_is_listed() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}");
        run_all(&scenario.machines.all[0], &[&create, "INSERT INTO t VALUES (1, 'old'), (2, 'old'), (3, 'old')"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["UPDATE t SET v = 'away' WHERE k < 3"]).await;
        scenario.await_eviction([away, other]).await;
        run_all(other, &["DELETE FROM t WHERE k IN (1, 3)"]).await;
        scenario.pause(20).await;
        assert!(scenario.machines.all.iter().flat_map(statuses).all(|status| status.tombstones == 0));
        scenario.heal_and_settle().await;
        assert_eq!([rows(away).await, text(away, LISTED).await], ["2=away", "1=away"]);
    });
}

#[test]
fn a_replaced_replica_does_not_add_a_deleted_count_to_a_row_that_was_inserted_again() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v pncounter) {LOOSE}");
        run_all(&scenario.machines.all[0], &[&create, "INSERT INTO t VALUES (1, 1), (2, 1), (3, 0)"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["UPDATE t SET v = v + 10"]).await;
        scenario.await_eviction([away, other]).await;
        run_all(other, &["DELETE FROM t WHERE k = 1"]).await;
        scenario.pause(20).await;
        run_all(other, &["UPDATE t SET v = v + 100", "INSERT INTO t VALUES (1, 1000)"]).await;
        scenario.heal_and_settle().await;
        assert_eq!([rows(away).await, text(away, LISTED).await], ["1=1000 2=111 3=110", "1=11"]);
    });
}

/// The others add a constraint after they have replaced the replica, whose node has a row that violates it and one that loses.
fn miss_constraint(adjust: Adjust, expected: [&'static str; 2]) {
    with_table_of(Plan { nodes: 4, adjust, ..plan(1) }, move |scenario| async move {
        let options = LOOSE.replace("partitions = 1", "partitions = 1, conflict_log = true");
        run_all(&scenario.machines.all[0], &[&format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {options}")]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["INSERT INTO t VALUES (1, 'good'), (2, 'bad'), (3, 'loser')"]).await;
        scenario.await_eviction([away, other]).await;
        scenario.pause(10).await;
        run_all(other, &["ALTER TABLE t ADD CHECK (v <> 'bad')", "INSERT INTO t VALUES (3, 'winner')"]).await;
        scenario.heal_and_settle().await;
        assert_eq!([rows(other).await, text(other, LISTED).await], expected);
        assert_eq!(text(other, &LISTED.replace("divergent_ops", "conflict_log")).await, "3=loser");
    });
}

#[test]
fn a_late_write_that_violates_a_newer_check_is_listed() {
    miss_constraint(|_| {}, ["1=good 3=winner", "2=bad"]);
}

#[test]
fn trusting_a_late_write_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::TrustsLateWrites);
    miss_constraint(adjust, ["1=good 2=bad 3=winner", ""]);
}

pub(super) const RANGES: &str = "CREATE TABLE t (k INT PRIMARY KEY, v TEXT) PARTITION BY RANGE (k) \
    WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one')";

#[test]
fn a_delete_that_was_purged_before_its_partition_moved_is_not_undone() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        run_all(&scenario.machines.all[0], &[RANGES, "INSERT INTO t VALUES (7, 'old'), (8, 'old')"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["UPDATE t SET v = 'away'"]).await;
        scenario.await_eviction([away, other]).await;
        run_all(other, &["DELETE FROM t WHERE k = 7"]).await;
        scenario.pause(20).await;
        assert!(scenario.machines.all.iter().flat_map(statuses).all(|status| status.tombstones == 0));
        scenario.split_t(other).await;
        run_all(away, &["INSERT INTO t VALUES (9, 'away')"]).await;
        scenario.heal_and_settle().await;
        assert_eq!([rows(away).await, text(away, LISTED).await], ["8=away 9=away", "7=away"]);
    });
}

/// Each of the other nodes has a later write that it does not push, so the replica that merges the deletes lacks two of them.
#[test]
fn the_delete_of_a_replaced_replica_loses_to_a_later_write_on_any_replica() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        let (all, create) = (&scenario.machines.all, format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}"));
        run_all(&all[0], &[&create, "INSERT INTO t SELECT g, 'old' FROM generate_series(1, 4) g"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["DELETE FROM t"]).await;
        scenario.await_eviction([away, other]).await;
        scenario.pause(5).await;
        let others = Vec::from_iter(all.iter().filter(|machine| machine.id != away.id));
        for (key, machine) in (1..).zip(&others) {
            shard(machine).tablets().multi().set_paused(true).await;
            run_all(machine, &[&format!("UPDATE t SET v = 'later' WHERE k = {key}")]).await;
        }
        scenario.machines.simulation.mend_all();
        for machine in others {
            shard(machine).tablets().multi().set_paused(false).await;
            scenario.pause(10).await;
        }
        scenario.heal_and_settle().await;
        assert_eq!(rows(other).await, "1=later 2=later 3=later");
    });
}

#[test]
fn a_replaced_replica_hands_over_more_than_its_op_log_after_a_power_cut() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT, n pncounter) {LOOSE}");
        run_all(&scenario.machines.all[0], &[&create, "INSERT INTO t VALUES (0, '', 1)"]).await;
        scenario.set_op_log_to_minimum().await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["UPDATE t SET n = n + 10"]).await;
        for key in 1..=10 {
            run_all(away, &[&format!("INSERT INTO t VALUES ({key}, repeat('x', 50000), 100)")]).await;
        }
        scenario.await_eviction([away, other]).await;
        assert!(statuses(away).iter().map(|status| status.op_log).sum::<u64>() < 11);
        run_all(other, &["UPDATE t SET n = n + 1"]).await;
        scenario.machines.stop(away, true);
        scenario.machines.start(away).unwrap();
        scenario.heal_and_settle().await;
        assert_eq!(text(other, "SELECT count(*) || ' ' || sum(n) FROM t").await, "11 1012");
    });
}

/// Has a cut-off node write 200 rows, and flips a bit in its replica's largest file with this ending. `check` gets the number of
/// rows that reach the table, and the keys that are listed as unreadable.
fn damage_replaced_replica(ending: &'static str, overflows_op_log: bool, check: fn(usize, Vec<&str>)) {
    with_table_of(Plan { nodes: 4, ..plan(1) }, move |scenario| async move {
        run_all(&scenario.machines.all[0], &[&format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}")]).await;
        if overflows_op_log {
            scenario.set_op_log_to_minimum().await;
        }
        let [away, other] = scenario.cut_off_replica().await;
        let fill = "INSERT INTO t SELECT g, repeat(md5(g::text), 200) FROM generate_series(1, 200) g";
        run_all(away, &[fill]).await;
        scenario.await_eviction([away, other]).await;
        let lsm = shard(away).tablets().raft().unwrap().replica(scenario.tablet_of_t()).unwrap().lsm().unwrap();
        let dir = lsm.dir().to_path_buf();
        shard(away).env().spawn(TaskClass::Query, async move { lsm.flush().await.unwrap() }).await.unwrap();
        scenario.pause(5).await;
        scenario.machines.stop(away, false);
        let files = away.disk().files().into_iter().map(|(path, _)| path);
        let files = files.filter(|path| path.starts_with(&dir) && path.to_string_lossy().ends_with(ending));
        let used =
            |path: &PathBuf| Vec::from_iter((0..).zip(away.disk().read(path).unwrap()).filter(|(_, byte)| *byte != 0));
        let largest = files.max_by_key(|path| used(path).len()).unwrap();
        let bytes = used(&largest);
        assert!(away.disk().flip_bit(&largest, bytes[bytes.len() / 2].0, 0));
        scenario.machines.start(away).unwrap();
        scenario.heal_and_settle().await;
        let unreadable = "SELECT string_agg(key, ',') FROM system.divergent_ops \
            WHERE table_name = 't' AND epoch = -1 AND key NOT IN (SELECT k::text FROM t)";
        let merged = text(other, "SELECT count(*)::text FROM t WHERE v = repeat(md5(k::text), 200)").await;
        check(merged.parse().unwrap(), text(other, unreadable).await.split_terminator(',').collect());
    });
}

#[test]
fn a_damaged_replica_that_was_replaced_merges_what_it_can_read_and_lists_the_other_keys() {
    damage_replaced_replica(".table", false, |merged, keys| {
        assert!((190..200).contains(&merged) && merged + keys.len() == 200, "{merged} {keys:?}");
    });
}

#[test]
fn a_damaged_replica_that_was_replaced_lists_the_table_if_the_keys_are_unknown() {
    fn is_notice(keys: &[&str]) -> bool {
        matches!(keys, [only] if only.starts_with("(unknown keys"))
    }
    damage_replaced_replica(".table", true, |merged, keys| {
        assert!((190..200).contains(&merged) && is_notice(&keys), "{merged} {keys:?}");
    });
    damage_replaced_replica("CURRENT", false, |merged, keys| {
        assert!(merged == 0 && is_notice(&keys), "{merged} {keys:?}")
    });
}

#[test]
fn a_node_is_removed_only_after_it_has_delivered_its_hints() {
    with_table_of(Plan { nodes: 5, ..plan(1) }, |scenario| async move {
        let options = LOOSE.replace("partitions = 1", "partitions = 1, rf = 1, sloppy = true");
        run_all(&scenario.machines.all[0], &[&format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {options}")]).await;
        let never = Change::Set { name: "replace_after".into(), value: Some(3600) };
        shard(&scenario.machines.all[0]).control().change_topology(never).await.unwrap();
        let [away, other] = scenario.cut_off_replica().await;
        scenario.pause(10).await;
        run_all(other, &["INSERT INTO t VALUES (1, 'hinted') ON CONFLICT (k) DO UPDATE SET v = excluded.v"]).await;
        let leave = Change::Leave { name: text(other, "SELECT node FROM system.hints").await };
        let error = shard(other).control().change_topology(leave.clone()).await.map(drop).unwrap_err();
        assert_eq!(error.state(), SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "{error:?}");
        assert!(error.message().contains("keeps 1 writes"), "{error:?}");
        scenario.heal_and_settle().await;
        shard(away).control().change_topology(leave).await.unwrap();
        assert_eq!(rows(away).await, "1=hinted");
    });
}

#[test]
fn a_recovery_merges_hints_whose_replica_is_lost() {
    with_table_of(small(1), |scenario| async move {
        let options = LOOSE.replace("partitions = 1", "partitions = 1, rf = 1, sloppy = true");
        run_all(&scenario.machines.all[0], &[&format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {options}")]).await;
        let [away, other] = scenario.cut_off_replica().await;
        scenario.pause(10).await;
        for value in ["first", "hinted"] {
            let upsert = format!("INSERT INTO t VALUES (1, '{value}') ON CONFLICT (k) DO UPDATE SET v = excluded.v");
            run_all(other, &[&upsert]).await;
        }
        let survivors = Vec::from_iter((0..3).filter(|it| scenario.machines.all[*it].id != away.id));
        let report = recover_machines(&scenario, &survivors).await;
        assert!(mentions(&report, "hints:"), "{report:#?}");
        assert_eq!(rows(other).await, "1=hinted", "{report:#?}");
    });
}

#[test]
fn a_recovery_merges_or_lists_the_writes_of_a_replaced_replica() {
    with_table_of(Plan { nodes: 4, ..small(1) }, |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}");
        run_all(&scenario.machines.all[0], &[&create, "INSERT INTO t VALUES (1, 'old'), (2, 'old'), (3, 'old')"]).await;
        let [away, other] = scenario.cut_off_replica().await;
        run_all(away, &["UPDATE t SET v = 'away' WHERE k < 3"]).await;
        scenario.await_eviction([away, other]).await;
        run_all(other, &["DELETE FROM t WHERE k = 1"]).await;
        scenario.pause(20).await;
        assert!(scenario.machines.all.iter().flat_map(statuses).all(|status| status.tombstones == 0));
        let report = recover_machines(&scenario, &[0, 1, 2, 3]).await;
        assert!(mentions(&report, "late:"), "{report:#?}");
        assert_eq!([rows(away).await, text(away, LISTED).await], ["2=away 3=old", "1=away"], "{report:#?}");
    });
}

/// Has a cut-off node write row 2 after the others have changed the table, and compares what is listed.
fn miss_schema_change(plan: Plan, options: &'static str, change: &'static [&'static str], expected: &'static str) {
    with_table_of(plan, move |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v INT) {options}");
        run_all(&scenario.machines.all[0], &[&create]).await;
        for (key, machine) in (10..).zip(&scenario.machines.all) {
            run_all(machine, &[&format!("INSERT INTO t VALUES ({key}, 0)")]).await;
        }
        let [away, other] = scenario.cut_off_replica().await;
        match scenario.machines.all.len() {
            3 => scenario.pause(10).await,
            _ => scenario.await_eviction([away, other]).await,
        }
        run_all(other, change).await;
        run_all(away, &["INSERT INTO t VALUES (2, 7)"]).await;
        // Long enough for unused tablets to be removed, and for dropped rows to be collected.
        scenario.pause(40).await;
        scenario.machines.stop(away, true);
        scenario.machines.start(away).unwrap();
        scenario.heal_and_settle().await;
        assert_eq!(text(other, &format!("{LISTED} WHERE table_name = 't'")).await, expected, "{change:?}");
    });
}

const LEADER: &str = "WITH (replication = 'leader')";
const REWRITE: &[&str] = &["ALTER TABLE t ALTER v TYPE numeric"];
const TRUNCATE: &[&str] = &["TRUNCATE t"];
const RECREATE: &[&str] = &["DROP TABLE t", "CREATE TABLE t (name TEXT PRIMARY KEY)"];

#[test]
fn a_deposed_leader_lists_its_writes_to_a_retired_storage() {
    for change in [REWRITE, TRUNCATE, RECREATE] {
        miss_schema_change(plan(1), LEADER, change, "2=7");
    }
}

#[test]
fn a_multi_leader_replica_lists_its_late_writes_to_a_retired_storage() {
    for (nodes, change) in [(3, TRUNCATE), (3, RECREATE), (4, TRUNCATE), (4, RECREATE)] {
        miss_schema_change(Plan { nodes, ..plan(1) }, LOOSE, change, "2=7");
    }
}

#[test]
fn forgetting_a_retired_storage_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsRetiredStorages);
    miss_schema_change(Plan { adjust, ..plan(1) }, LEADER, REWRITE, "");
    miss_schema_change(Plan { adjust, ..plan(1) }, LOOSE, TRUNCATE, "");
}

/// To save time, the soak's plans without multi-leader tables or a long partition are skipped.
fn is_cut_off_for_long(plan: &Plan) -> bool {
    plan.multi_clients > 0 && plan.long_partition.is_some_and(|time| time > Duration::from_secs(10))
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_discarded_replica() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::DiscardsEvictedReplicas);
    found_unaided(is_cut_off_for_long, adjust, &["of late_kept is neither there nor listed"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_forgotten_storage() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsRetiredStorages);
    found_unaided(is_cut_off_for_long, adjust, &["is neither there nor listed"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_forgotten_storage_of_a_leader_table() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsRetiredStorages);
    // Without the system tablet there is neither a failover nor a schema change.
    let is_tried = |plan: &Plan| {
        plan.leader_tables && plan.outage_after.is_none() && plan.long_partition.is_some_and(|time| time.as_secs() > 10)
    };
    found_unaided(is_tried, adjust, &["of led_async is neither there nor listed"]);
}

#[test]
fn rows_from_before_a_truncate_are_not_listed() {
    with_table_of(plan(1), |scenario| async move {
        let (all, create) = (&scenario.machines.all, format!("CREATE TABLE t (k INT PRIMARY KEY, v INT) {LOOSE}"));
        run_all(&all[0], &[&create]).await;
        for change in ["TRUNCATE t", "TRUNCATE t", "DROP TABLE t"] {
            for (key, machine) in all.iter().enumerate() {
                run_all(machine, &[&format!("INSERT INTO t VALUES ({key}, 0)")]).await;
            }
            run_all(&all[0], &[change]).await;
        }
        scenario.heal_and_settle().await;
        assert_eq!(text(&all[0], LISTED).await, "");
        assert!(all.iter().flat_map(statuses).next().is_none(), "the unused tablets are removed");
    });
}

#[test]
fn lost_rows_show_the_values_of_user_defined_types() {
    lose_row_with_user_types(&[]);
    lose_row_with_user_types(&["DROP TABLE t", "DROP TYPE item", "DROP TYPE size"]);
}

fn lose_row_with_user_types(meanwhile: &'static [&'static str]) {
    with_table_of(plan(1), move |scenario| async move {
        let types = ["CREATE TYPE size AS ENUM ('small', 'large')", "CREATE TYPE item AS (n INT, s size)"];
        let create = format!("CREATE TABLE t (k size PRIMARY KEY, v item, w size[]) {LEADER}");
        run_all(&scenario.machines.all[0], &[types[0], types[1], &create]).await;
        let [away, other] = scenario.cut_off_replica().await;
        scenario.pause(10).await;
        run_all(away, &["INSERT INTO t VALUES ('large', '(3,small)', '{small,large}')"]).await;
        run_all(other, meanwhile).await;
        scenario.heal_and_settle().await;
        assert_eq!(text(other, LISTED).await, "large=(3,small)");
        assert_eq!(text(other, "SELECT data->'w'->>1 FROM system.divergent_ops").await, "large");
    });
}

#[test]
fn an_index_finds_rows_whose_entries_are_too_long() {
    with_table_of(plan(1), |scenario| async move {
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT, w INT) {LOOSE}");
        let fill = "INSERT INTO t VALUES (1, 'a'), (2, 'b' || repeat('x', 40000) || 'z'), (3, 'c')";
        run_all(&scenario.machines.all[0], &[&create, fill]).await;
        let [away, other] = scenario.cut_off_replica().await;
        scenario.pause(10).await;
        run_all(other, &["CREATE INDEX ON t (v)"]).await;
        run_all(away, &["INSERT INTO t VALUES (4, 'b' || repeat('x', 40000) || 'y'), (5, repeat('z', 20000))"]).await;
        scenario.machines.stop(other, true);
        scenario.machines.start(other).unwrap();
        scenario.heal_and_settle().await;
        let keys = async |machine: &Machine, rest: &str| {
            let query = format!("SELECT k FROM t {rest}");
            let plan = ask(&mut session(machine), &format!("EXPLAIN {query}")).await.unwrap();
            assert!(plan.contains("t_v_idx"), "{plan}");
            let found = ask(&mut session(machine), &query).await.unwrap();
            found.lines().filter_map(|line| line.strip_prefix("Int4(")?.strip_suffix(')')).collect::<String>()
        };
        for machine in &scenario.machines.all {
            assert_eq!(keys(machine, "WHERE v >= 'b' AND v < 'c' ORDER BY v").await, "42");
            assert_eq!(keys(machine, "ORDER BY v LIMIT 9").await, "14235");
            assert_eq!(keys(machine, "ORDER BY v DESC LIMIT 4").await, "5324");
            assert_eq!(keys(machine, "WHERE v = repeat('z', 20000)").await, "5");
        }
        run_all(other, &["UPDATE t SET v = 'd' WHERE k = 2", "DELETE FROM t WHERE k = 5"]).await;
        assert_eq!(keys(other, "ORDER BY v LIMIT 9").await, "1432");
        // A query that needs the rows too uses the index only in a larger table.
        run_all(other, &["INSERT INTO t SELECT g, 'm' || g FROM generate_series(100, 3000) g", "ANALYZE t"]).await;
        assert_eq!(keys(other, "WHERE v >= 'b' AND v < 'd' AND w IS NULL ORDER BY v DESC").await, "34");
    });
}

#[test]
fn replicas_serve_while_they_catch_up_beyond_the_op_log() {
    with_table_of(plan(1), |scenario| async move {
        let (all, create) = (&scenario.machines.all, format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) {LOOSE}"));
        run_all(&all[0], &[&create]).await;
        scenario.set_op_log_to_minimum().await;
        scenario.pause(10).await;
        for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
            if from.id != to.id {
                scenario.machines.simulation.cut(from.address, to.address);
            }
        }
        scenario.pause(10).await;
        for key in 0..30 {
            run_all(&all[key % 3], &[&format!("INSERT INTO t VALUES ({key}, repeat('x', 100000))")]).await;
        }
        scenario.pause(5).await;
        scenario.machines.simulation.mend_all();
        let (mut sessions, mut has_synced) = (Vec::from_iter(all.iter().map(session)), false);
        let until = scenario.env.now() + HEALED_MAX;
        while text(&all[0], "SELECT count(*)::text FROM t").await != "30" || !has_synced {
            assert!(scenario.env.now() < until, "no replica is seen to synchronise");
            for (key, machine) in all.iter().enumerate() {
                has_synced |= statuses(machine).iter().any(|status| status.needs_sync);
                let query = format!("SELECT k FROM t WHERE k = {key}");
                assert_eq!(ask(&mut session(machine), &query).await.unwrap(), format!("Int4({key})\nSELECT 1"));
            }
            if has_synced {
                // Each read makes the session's token name operations that the replica has only a part of.
                for own in &mut sessions {
                    ask(own, "SELECT count(*) FROM t").await.unwrap();
                    ask(own, "SELECT count(*) FROM t").await.unwrap();
                }
            }
            scenario.env.sleep(Duration::from_millis(2)).await;
        }
        scenario.heal_and_settle().await;
    });
}
