//! The checks of `distdb verify`: they find nothing while clients write, and each finds the damage that it is for.

use super::{
    job_tests::{await_obstacle, keyspace, settle, small, split, transfer},
    statement_tests::{BALANCED, ask, session, shard},
    tests::{with_table, with_table_of},
    *,
};
use distdb::{
    base::{
        time::Timestamp,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::Table,
    coordinator::{Finding, FindingKind, TableName, VerifyScope},
    kv::Transaction,
    sql::modify::Layout,
    storage::lsm::View,
    tablet::multi::long_entry_marker,
    txn::Broken,
};
use std::sync::Arc;

/// The rows and the tag of statements in a new session, or their error.
pub(super) async fn on(machine: &Machine, text: &str) -> String {
    let (mut session, text) = (session(machine), text.to_owned());
    let told = |error: distdb::Error| format!("{} {}", error.state(), error.hint().unwrap_or_default());
    let asking = async move { ask(&mut session, &text).await.unwrap_or_else(told) };
    machine.door(0).expect("it serves").env.spawn(TaskClass::Query, asking).await.expect("it ends")
}

/// Runs statements that must succeed, one at a time.
pub(super) async fn set_up(machine: &Machine, script: &str) {
    for statement in script.split(";\n") {
        let answer = on(machine, statement).await;
        assert!(!answer.starts_with(|first: char| first.is_ascii_digit()), "{statement}: {answer}");
    }
}

/// The findings of a whole run, sorted.
async fn findings(machine: &Machine) -> Vec<String> {
    let (found, _) = verify::run(machine.door(0).expect("it serves"), VerifyScope::default()).await.expect("it ends");
    let line = |Finding { kind, table, key, message }: Finding| {
        format!("{kind:?} {} {}: {message}", table.trim_start_matches("distdb.public."), key.unwrap_or_default())
    };
    let mut lines = Vec::from_iter(found.into_iter().map(line));
    lines.sort();
    lines
}

fn table_named(machine: &Machine, name: &str) -> Arc<Table> {
    shard(machine).catalog().tables().find(|table| table.name == name).expect("it was created").clone()
}

/// The keys and values of a row of integers, and then of its index entries.
fn stored(machine: &Machine, table: &str, row: &[Option<i32>]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (catalog, table) = (shard(machine).catalog(), table_named(machine, table));
    let layout = Layout::new(&table, catalog.keyspace(table.keyspace).expect("it has one"));
    let values = Vec::from_iter(row.iter().map(|value| value.map_or(Value::Null, Value::Int4)));
    let key = layout.row_key(&values, 0).unwrap();
    let mut all = vec![(key.clone(), layout.encode(&values))];
    let add = |key, kind| {
        if let WriteKind::Insert(value) | WriteKind::Put(value) = kind {
            all.push((key, value));
        }
    };
    layout.index_entries(&key, &values, add).unwrap();
    all
}

/// Commits writes that no statement would make.
async fn write(machine: &Machine, writes: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
    let kv = shard(machine).kv().clone();
    let writing = async move {
        let write = |(key, value): (_, Option<_>)| Write { key, kind: value.map_or(WriteKind::Delete, WriteKind::Put) };
        let mut transaction = Transaction::begin_current(&kv).await.unwrap();
        transaction.write(Vec::new(), writes.into_iter().map(write).collect(), None).await.unwrap();
        transaction.commit().await.unwrap();
    };
    machine.door(0).expect("it serves").env.spawn(TaskClass::Query, writing).await.expect("it ends");
}

/// Changes a key in the tree of one machine's replica, without its log.
fn damage_replica(machine: &Machine, key: &[u8], value: Option<&[u8]>) {
    damage_tablet(machine, key, key, value);
}

/// The same for any key in the tablet of a row.
fn damage_tablet(machine: &Machine, row: &[u8], key: &[u8], value: Option<&[u8]>) {
    let (shard, tablet) = (shard(machine), shard(machine).catalog().tablet_of_key(row).expect("a key of a table"));
    let tree = shard.tablets().raft().and_then(|raft| raft.replica(tablet)?.lsm()).expect("it has a replica");
    tree.apply([(key, value)], Timestamp(tree.newest_commit().0 + 1), tree.flushed());
}

#[test]
fn each_kind_of_damage_is_found_and_reindex_repairs_indexes() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let node = &machines.all[0];
        let script = "CREATE TABLE t (k int PRIMARY KEY, u int UNIQUE, v int, c int NOT NULL CHECK (100 / c > 0));
            CREATE INDEX by_v ON t (v) INCLUDE (c);
            CREATE TABLE child (k int PRIMARY KEY, u int REFERENCES t (u), d int UNIQUE DEFERRABLE);
            CREATE DOMAIN positive AS int CHECK (VALUE > 0);
            CREATE TABLE other (k int PRIMARY KEY, p positive);
            INSERT INTO t SELECT i, i, i, 1 FROM generate_series(1, 20) i;
            INSERT INTO child VALUES (1, 1, 1), (2, NULL, NULL), (3, NULL, NULL)";
        set_up(node, script).await;
        assert_eq!(findings(&machines.all[1]).await, [""; 0]);

        let keys = |table, row: &[Option<i32>]| stored(node, table, row);
        let of_t = |row: [i32; 4]| keys("t", &row.map(Some));
        let put = |(key, value): (Vec<u8>, Vec<u8>)| (key, Some(value));
        let mut writes = vec![
            (of_t([2, 2, 2, 1]).remove(2).0, None),
            put(of_t([3, 3, 33, 1]).remove(2)),
            put(of_t([99, 99, 99, 1]).remove(1)),
            put(of_t([4, 4, 4, 2]).remove(2)),
            put(of_t([50, 5, 50, 1]).remove(0)),
            put(of_t([50, 5, 50, 1]).remove(2)),
            (keys("other", &[Some(2), None]).remove(0).0, Some(keys("other", &[Some(3), None]).remove(0).1)),
        ];
        let whole_rows = [
            keys("t", &[Some(60), Some(60), Some(60), None]),
            of_t([61, 61, 61, -1]),
            of_t([62, 62, 62, 0]),
            keys("child", &[Some(4), Some(77), Some(1)]),
            keys("other", &[Some(1), Some(-1)]),
        ];
        writes.extend(whole_rows.into_iter().flatten().map(put));
        write(node, writes).await;
        let of_rows = [
            "BadRow other row (k)=(3): it is stored under the key of row (2)",
            "Check other row (k)=(1): value for domain positive violates check constraint \"positive_check\"",
            "Check t row (k)=(61): it violates check constraint \"t_c_check\"",
            "Check t row (k)=(62): check constraint \"t_c_check\" fails for it: division by zero",
            "ForeignKey child row (k)=(4): it violates foreign key \"child_u_fkey\": (u)=(77) is not present in \"t\"",
            "NotNull t row (k)=(60): NOT NULL column \"c\" is null",
        ];
        let of_indexes = [
            "MissingEntry t row (k)=(2): its entry (2, 2) of index \"by_v\" is missing",
            "StrayEntry t entry (33, 3) of index \"by_v\": it points to row (k)=(3), which has other values",
            "StrayEntry t entry (99) of index \"t_u_key\": it points to row (99), which does not exist",
            "Unique child row (k)=(1): row (k)=(4) has the same unique key in index \"child_d_key\"",
            "Unique t row (k)=(50): row (k)=(5) has the same unique key, the entry (5) of index \"t_u_key\"",
            "WrongEntry t row (k)=(4): its entry (4, 4) of index \"by_v\" has other INCLUDE values",
        ];
        let mut all = [of_rows, of_indexes].concat();
        all.sort_unstable();
        assert_eq!(findings(&machines.all[1]).await, all);

        let refusal = |rows| format!("23505 Change or delete all but one of the rows with this key: {rows}.");
        assert_eq!(on(node, "REINDEX TABLE t").await, refusal("(k)=(5), (k)=(50)"));
        assert_eq!(on(node, "REINDEX TABLE child").await, refusal("(k)=(1), (k)=(4)"));
        assert_eq!(on(node, "REINDEX INDEX CONCURRENTLY t_u_key").await, refusal("(k)=(5), (k)=(50)"));
        let repair = "DROP INDEX t_u_key_ccnew;
            DELETE FROM t WHERE k = 50;
            UPDATE child SET d = 2 WHERE k = 1;
            REINDEX TABLE t";
        set_up(node, repair).await;
        assert_eq!(findings(&machines.all[2]).await, of_rows);
    });
}

#[test]
fn missing_and_stray_entries_of_a_gin_index_are_found() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let node = &machines.all[0];
        let script = "CREATE TABLE t (k int PRIMARY KEY, tags int[]);
            CREATE INDEX by_tag ON t USING gin (tags);
            INSERT INTO t SELECT i, ARRAY[i, 100] FROM generate_series(1, 20) i";
        set_up(node, script).await;
        assert_eq!(findings(&machines.all[1]).await, [""; 0]);
        let (catalog, table) = (shard(node).catalog(), table_named(node, "t"));
        let layout = Layout::new(&table, catalog.keyspace(table.keyspace).unwrap());
        let entry = |k: i32, tag: i32| {
            let writes = layout.insert(&[Value::Int4(k), Value::array(vec![Value::Int4(tag)])], 0);
            writes.unwrap().remove(1).key
        };
        write(node, vec![(entry(2, 100), None), (entry(3, 4), Some(Vec::new())), (entry(99, 1), Some(Vec::new()))])
            .await;
        let found = findings(&machines.all[1]).await;
        let expected = [
            ("MissingEntry t row (k)=(2)", "is missing"),
            ("StrayEntry", "row (99), which does not exist"),
            ("StrayEntry", "row (k)=(3), which has other values"),
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (line, (start, end)) in found.iter().zip(expected) {
            assert!(line.starts_with(start) && line.ends_with(end), "{line}");
        }
        set_up(node, "REINDEX INDEX CONCURRENTLY by_tag").await;
        assert_eq!(findings(&machines.all[2]).await, [""; 0]);
    });
}

#[test]
fn a_replica_that_differs_is_found_in_every_mode() {
    with_table(|Scenario { env, machines, .. }| async move {
        let node = &machines.all[0];
        for mode in ["raft", "leader", "multi"] {
            let script = format!(
                "CREATE TABLE {mode} (k int PRIMARY KEY, v int) WITH (replication = '{mode}');
                CREATE INDEX ON {mode} (v);
                INSERT INTO {mode} SELECT i, i FROM generate_series(1, 40) i"
            );
            set_up(node, &script).await;
        }
        env.sleep(BALANCED).await;
        assert_eq!(findings(node).await, [""; 0]);

        let mut expected = Vec::new();
        for mode in ["raft", "leader"] {
            for (k, exists, message) in [
                (1, false, "the leader has it, but the replica on NODE does not"),
                (2, true, "the replica on NODE has another value than the leader"),
                (77, true, "the replica on NODE has it, but the leader does not"),
            ] {
                let (key, value) = stored(node, mode, &[Some(k), Some(0)]).remove(0);
                let tablet = shard(node).catalog().tablet_of_key(&key).expect("a key of a table");
                let follower = machines.all.iter().find(|it| shard(it).tablets().peek(tablet).is_none()).unwrap();
                damage_replica(follower, &key, exists.then_some(&value[..]));
                expected.push(format!("Replica {mode} row ({k}): {}", message.replace("NODE", &follower.name())));
            }
        }
        let (second, name) = (&machines.all[1], machines.all[1].name());
        let of_multi = |k, v| {
            let hidden = table_named(node, "multi").columns.len() - 2;
            stored(node, "multi", &[vec![Some(k), Some(v)], vec![None; hidden]].concat())
        };
        of_multi(1, 1).iter().for_each(|(key, _)| damage_replica(second, key, None));
        damage_replica(second, &of_multi(2, 2)[1].0, None);
        damage_replica(second, &of_multi(3, 0)[1].0, Some(&[]));
        // A replica reads at the time of its last commit, which must follow the damage.
        set_up(second, "INSERT INTO multi SELECT i, i FROM generate_series(101, 160) i").await;
        env.sleep(Duration::from_secs(1)).await;
        expected.extend([
            format!("Replica multi row (1): the replica on {name} lacks a write that another replica has"),
            format!("MissingEntry multi row (k)=(2): its entry (2, 2) of index \"multi_v_idx\" is missing on {name}"),
            format!(
                "StrayEntry multi entry (0, 3) of index \"multi_v_idx\": it points to row (k)=(3), which has other \
                 values on {name}"
            ),
        ]);
        let system = [&distdb::catalog::SYSTEM_PREFIX[..4], &[0, 99, 0, 0, 7]].concat();
        let tablet = distdb::catalog::system_tablet(&shard(node).catalog());
        let follower = machines.all.iter().find(|it| shard(it).tablets().peek(tablet).is_none()).unwrap();
        damage_replica(follower, &system, Some(&[1]));
        expected.push(format!(
            "Replica the catalog key (catalog) 000000010063000007: the replica on {} has it, but the leader does not",
            follower.name()
        ));
        expected.sort();
        assert_eq!(findings(node).await, expected);
    });
}

#[test]
fn a_damaged_leader_and_a_wrong_generated_column_are_named() {
    with_table(|Scenario { env, machines, .. }| async move {
        let node = &machines.all[0];
        for mode in ["raft", "leader"] {
            let script = format!(
                "CREATE TABLE {mode} (k int PRIMARY KEY, g int GENERATED ALWAYS AS (10 / k) STORED) \
                 WITH (replication = '{mode}');
                INSERT INTO {mode} VALUES (1), (2)"
            );
            set_up(node, &script).await;
        }
        env.sleep(BALANCED).await;
        assert_eq!(findings(node).await, [""; 0]);
        let mut expected = Vec::new();
        for mode in ["raft", "leader"] {
            for (k, of_column, of_replica) in [
                (1, "differs from the value of its expression", "has another value than the majority"),
                (0, "cannot be computed: division by zero", "has it, but the majority does not"),
            ] {
                let (key, value) = stored(node, mode, &[Some(k), Some(11)]).remove(0);
                let tablet = shard(node).catalog().tablet_of_key(&key).expect("a key of a table");
                let leader = machines.all.iter().find(|it| shard(it).tablets().peek(tablet).is_some()).unwrap();
                damage_replica(leader, &key, Some(&value[..]));
                expected.push(format!("Replica {mode} row ({k}): the replica on {} {of_replica}", leader.name()));
                expected.push(format!("BadRow {mode} row (k)=({k}): generated column \"g\" {of_column}"));
            }
        }
        // The followers must reach the leader's last commit, which the damage has moved.
        set_up(node, "INSERT INTO leader SELECT generate_series(3, 40)").await;
        expected.sort();
        assert_eq!(findings(node).await, expected);
        set_up(node, "UPDATE raft SET g = DEFAULT WHERE k = 1").await;
        assert_eq!(findings(node).await.len(), expected.len() - 2);
    });
}

/// Changes the value `sound` of row 1 of a multi-leader table to the greater `wound` on one replica, under the same stamp.
async fn damage_record(machine: &Machine, table: &str) {
    let (shard, table) = (shard(machine), table_named(machine, table));
    let (catalog, mut values) = (shard.catalog(), vec![Value::Null; table.columns.len()]);
    values[0] = Value::Int4(1);
    let key = Layout::new(&table, catalog.keyspace(table.keyspace).unwrap()).row_key(&values, 0).unwrap();
    let tablet = catalog.tablet_of_key(&key).unwrap();
    let tree = shard.tablets().raft().and_then(|raft| raft.replica(tablet)?.lsm()).unwrap();
    let mut record = tree.get(&View::at(Timestamp::MAX), &key).await.unwrap().unwrap().to_vec();
    while let Some(place) = record.windows(5).position(|bytes| bytes == b"sound") {
        record[place] = b'w';
    }
    damage_replica(machine, &key, Some(&record[..]));
    // A replica reads at the time of its last commit, which must follow the damage.
    set_up(machine, &format!("INSERT INTO {} (k) VALUES (2)", table.name)).await;
}

#[test]
fn no_repair_copies_a_damaged_record_and_quorum_reads_outvote_it() {
    with_table(|Scenario { env, machines, .. }| async move {
        let [first, damaged, last] = [0, 1, 2].map(|number| &machines.all[number]);
        let tables = [("a", "lww", "text"), ("b", "vector", "text"), ("c", "crdt", "text"), ("d", "crdt", "orset")];
        for (table, conflict, column) in tables {
            let script = format!(
                "CREATE TABLE {table} (k int PRIMARY KEY, v {column}) \
                 WITH (replication = 'multi', conflict = '{conflict}', partitions = 1);
                INSERT INTO {table} VALUES (1, '{{sound}}')"
            );
            set_up(first, &script).await;
        }
        env.sleep(BALANCED).await;
        let read = |table: &str, quorum: &str| {
            format!("SET distdb.read_quorum = '{quorum}'; SELECT v::text = '{{sound}}' FROM {table} WHERE k = 1")
        };
        for (table, ..) in tables {
            damage_record(damaged, table).await;
            let (name, coordinator) = (TableName::table(table), first.door(0).unwrap().coordinator);
            assert!(!coordinator.partitions().anti_entropy(&name, true).await.unwrap().converged, "{table}");
            for quorum in ["quorum", "all", "one"] {
                for machine in [first, damaged, last] {
                    let is_sound = quorum != "one" || machine.id != damaged.id;
                    let answer = on(machine, &read(table, quorum)).await;
                    assert_eq!(answer, format!("Bool({is_sound})\nSELECT 1"), "{table} {quorum} {}", machine.name());
                }
            }
        }
        let fault = format!("{} is damaged: most replicas have another value for the same write", damaged.name());
        let expected = tables.map(|(table, ..)| format!("Replica {table} row (1): the replica on {fault}"));
        assert_eq!(findings(first).await, expected);
        set_up(first, "UPDATE a SET v = v WHERE k = 1").await;
        assert_eq!(findings(first).await, expected[1..]);

        machines.stop(last, false);
        env.sleep(BALANCED).await;
        assert!(on(first, &read("b", "quorum")).await.starts_with("XX001"));
        assert_eq!(findings(first).await.iter().filter(|line| line.contains("may be damaged")).count(), 6);
    });
}

/// Creates a multi-leader table whose row 1 is damaged on one of its replicas, and returns the machine of that one.
async fn with_damaged_row<'s>(scenario: &'s Scenario, table: &str, factor: usize, replica: usize) -> &'s Machine {
    let script = format!(
        "CREATE TABLE {table} (k int PRIMARY KEY, v text) PARTITION BY RANGE (k) \
         WITH (replication = 'multi', rf = {factor}, write_quorum = 'all');
        INSERT INTO {table} VALUES (1, 'sound')"
    );
    set_up(&scenario.machines.all[0], &script).await;
    settle(scenario).await;
    let tablet = keyspace(scenario, table).partitions()[0].tablet;
    let node = shard(&scenario.machines.all[0]).control().topology().established(tablet)[replica].seat.node;
    let damaged = scenario.machines.all.iter().find(|machine| machine.id == node).unwrap();
    damage_record(damaged, table).await;
    damaged
}

async fn is_sound_after_jobs(scenario: &Scenario, table: &str) -> bool {
    settle(scenario).await;
    let read = format!("SET distdb.read_quorum = 'one'; SELECT v = 'sound' FROM {table} WHERE k = 1");
    let mut is_sound = true;
    for machine in &scenario.machines.all {
        is_sound &= on(machine, &read).await == "Bool(true)\nSELECT 1";
    }
    is_sound
}

/// A move reads the oldest replica, a change of replication that of its node, and a new replica any.
fn assert_copies_sound(adjust: Adjust, expected: bool) {
    with_table_of(Plan { nodes: 4, adjust, ..small(1) }, move |scenario| async move {
        let (scenario, mut are_replicas_sound) = (&scenario, true);
        with_damaged_row(scenario, "moved", 3, 0).await;
        split(scenario, "moved", 0).await;
        assert_eq!(is_sound_after_jobs(scenario, "moved").await, expected);
        let damaged = with_damaged_row(scenario, "altered", 3, 0).await;
        set_up(damaged, "ALTER TABLE altered SET (replication = 'raft')").await;
        assert_eq!(is_sound_after_jobs(scenario, "altered").await, expected);
        // A new replica copies the damaged one only by chance, so the control needs many tries.
        for number in 0..18 {
            let (table, replica) = (format!("t{number}"), number % 3);
            with_damaged_row(scenario, &table, 3, replica).await;
            transfer(scenario, &table, replica).await;
            are_replicas_sound &= is_sound_after_jobs(scenario, &table).await;
        }
        assert_eq!(are_replicas_sound, expected);
    });
}

#[test]
fn jobs_copy_the_record_of_the_majority() {
    assert_copies_sound(|_| {}, true);
}

#[test]
fn copies_without_a_vote_are_caught() {
    assert_copies_sound(|options| options.transactions.broken = Some(Broken::CopiesWithoutVote), false);
}

#[test]
fn jobs_wait_for_a_record_without_a_majority() {
    with_table_of(small(1), |scenario| async move {
        for (table, kind) in [("a", "rows"), ("b", "replica")] {
            let damaged = with_damaged_row(&scenario, table, 2, 0).await;
            if kind == "rows" {
                split(&scenario, table, 0).await;
            } else {
                transfer(&scenario, table, 1).await;
            }
            await_obstacle(&scenario, kind, &format!("a row of table {table} is damaged")).await;
            set_up(damaged, &format!("SET distdb.read_quorum = 'one'; UPDATE {table} SET v = 'sound' WHERE k = 1"))
                .await;
            assert!(is_sound_after_jobs(&scenario, table).await, "{kind}");
        }
    });
}

#[test]
fn a_multi_leader_row_may_have_an_entry_that_is_too_long_for_a_key() {
    with_table(|Scenario { env, machines, .. }| async move {
        let (node, second) = (&machines.all[0], &machines.all[1]);
        let script = "CREATE TABLE m (k int PRIMARY KEY, v text) WITH (replication = 'multi', partitions = 1);
            INSERT INTO m VALUES (1, 'a'), (2, repeat('x', 40000));
            CREATE INDEX by_v ON m (v)";
        set_up(node, script).await;
        env.sleep(BALANCED).await;
        assert_eq!(findings(node).await, [""; 0]);

        let (catalog, table) = (shard(node).catalog(), table_named(node, "m"));
        let layout = Layout::new(&table, catalog.keyspace(table.keyspace).expect("it has one"));
        let mut values = vec![Value::Null; table.columns.len()];
        values[0] = Value::Int4(2);
        let key = layout.row_key(&values, 0).unwrap();
        damage_tablet(second, &key, &long_entry_marker(table.storage, table.indexes[0].id, &key), None);
        let missing =
            format!("MissingEntry m row (k)=(2): its long entry of index \"by_v\" is missing on {}", second.name());
        assert_eq!(findings(node).await, [missing]);
        set_up(node, "REINDEX INDEX by_v").await;
        assert_eq!(findings(node).await, [""; 0]);
    });
}

#[test]
fn what_cannot_be_checked_is_said() {
    with_table(|Scenario { env, machines, .. }| async move {
        let node = &machines.all[0];
        let script = "CREATE TABLE m (k int PRIMARY KEY) WITH (replication = 'multi');
            INSERT INTO late VALUES (-1);
            ALTER TABLE late ADD CONSTRAINT positive CHECK (k > 0) NOT VALID";
        set_up(node, script).await;
        machines.stop(&machines.all[2], false);
        env.sleep(BALANCED).await;
        let down = format!(
            "Unchecked node {} : it does not answer, so its replicas were not compared",
            machines.all[2].name()
        );
        assert_eq!(findings(node).await, ["Skipped late : constraint \"positive\" is NOT VALID", &down]);
    });
}

#[test]
fn writes_and_schema_changes_cause_no_findings() {
    with_table(|scenario| async move {
        let (Scenario { env, machines, .. }, is_over) = (&scenario, Rc::new(Cell::new(false)));
        let script = "CREATE TABLE p (k int PRIMARY KEY, v int UNIQUE);
            CREATE TABLE l (k int PRIMARY KEY, v int REFERENCES p ON DELETE CASCADE) WITH (replication = 'leader');
            CREATE TABLE m (k int PRIMARY KEY, v int) WITH (replication = 'multi', write_quorum = 'one');
            CREATE INDEX ON l (v);
            CREATE INDEX ON m (v)";
        set_up(&machines.all[0], script).await;
        env.sleep(BALANCED).await;
        let work = |number: u64| {
            let (mut client, is_over) = (scenario.client(number), is_over.clone());
            env.spawn(TaskClass::Query, async move {
                while !is_over.get() {
                    let (table, k, v) =
                        (["p", "l", "m", "m"][number as usize % 4], client.random.below(8), client.random.below(12));
                    let statement = match client.random.below(40) {
                        0 if table == "p" => "REINDEX TABLE p".to_owned(),
                        0..10 => format!("DELETE FROM {table} WHERE k = {k}"),
                        _ => format!("INSERT INTO {table} VALUES ({k}, {v}) ON CONFLICT (k) DO UPDATE SET v = {v}"),
                    };
                    let _ = client.run(&statement).await;
                }
            })
        };
        let clients = Vec::from_iter((0..4).map(work));
        let mut rows = 0;
        for round in 0..12 {
            let door = machines.all[round % 3].door(0).expect("it serves");
            let (found, checked) = verify::run(door, VerifyScope::default()).await.expect("it ends");
            assert!(found.iter().all(|it| it.kind == FindingKind::Skipped), "{found:#?}");
            rows += checked;
        }
        is_over.set(true);
        for client in clients {
            client.await;
        }
        assert!(rows > 50 && scenario.trace.counted("statements done") > 100, "{rows} rows");
    });
}
