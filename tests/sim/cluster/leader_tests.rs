//! Leader-follower tables under all faults, pauses, requested failovers, splits and merges.
//!
//! Each key has one writer, whose values ascend. After healing:
//! - The last acknowledged write of each key is in the table, overwritten, or in `system.divergent_ops`.
//! - With `sync_followers = 1` and `failover = 'freshest'` it is in the table, and no read with a token has gone back.
//! - Both rows of a transaction are in the table, or neither is.

use super::{
    machines::Door,
    statement_tests::{ask, session, shard},
    tests::{plan, with_machines_of, with_table_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::value::Value,
    cluster::Change,
    coordinator::{PartitionAction, TableName},
};
use std::{cell::RefCell, collections::BTreeSet};

const CLIENTS: i64 = 4;
const KEYS_PER_CLIENT: u64 = 12;
const KEYED: [&str; 3] = ["freshest", "sequential", "synchronous"];

/// What a control leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Omit {
    Nothing,
    SyncFollowers,
    DivergentRows,
    Tokens,
}

/// The writes of one key that may still show. `None` is a deletion.
#[derive(Default)]
struct History {
    acknowledged: Option<Option<i64>>,
    unknown: Vec<Option<i64>>,
}

struct Run {
    scenario: Scenario,
    omit: Omit,
    is_stopped: Cell<bool>,
    next: Cell<i64>,
    keys: RefCell<BTreeMap<(&'static str, i64), History>>,
    /// The first ids of the acknowledged pairs.
    pairs: RefCell<Vec<i64>>,
}

impl Run {
    fn setup(&self) -> Vec<String> {
        let followers = u8::from(self.omit != Omit::SyncFollowers);
        let create = |name: &str, options: &str| {
            let columns = "(id bigint PRIMARY KEY, v bigint)";
            format!("CREATE TABLE IF NOT EXISTS {name} {columns} WITH (replication = 'leader'{options})")
        };
        vec![
            create("freshest", ""),
            create("sequential", ", failover = 'sequential'"),
            create("synchronous", &format!(", sync_followers = {followers}")),
            create("pairs", ", partitions = 3"),
        ]
    }

    async fn work(self: Rc<Self>, number: i64) {
        let (mut client, mut token) = (self.scenario.client(100 + number as u64), String::new());
        let mut counter = 0;
        while !self.is_stopped.get() {
            client.env.sleep(Duration::from_millis(client.random.below(50))).await;
            if client.random.one_in(4) {
                client.disconnect();
            }
            self.next.update(|next| next + 2);
            match client.random.below(8) {
                0..5 => self.write(&mut client, number).await,
                5 => self.write_pair(&mut client).await,
                _ => self.count_up(&mut client, number, (&mut counter, &mut token)).await,
            }
        }
    }

    async fn write(&self, client: &mut Client, number: i64) {
        let table = KEYED[client.random.below(3) as usize];
        let (id, v) = (client.random.below(KEYS_PER_CLIENT) as i64 * CLIENTS + number, self.next.get());
        let (text, value) = match client.random.below(6) {
            0 => (format!("DELETE FROM {table} WHERE id = {id}"), None),
            1 => (format!("UPDATE {table} SET v = {v} WHERE id + 0 = {id}"), Some(v)),
            2 => (format!("INSERT INTO {table} VALUES ({id}, {v})"), Some(v)),
            _ => (format!("INSERT INTO {table} VALUES ({id}, {v}) ON CONFLICT (id) DO UPDATE SET v = {v}"), Some(v)),
        };
        let answer = client.run(&text).await;
        let mut keys = self.keys.borrow_mut();
        let history = keys.entry((table, id)).or_default();
        match answer {
            Ok((_, tag)) if tag.ends_with(" 1") => history.acknowledged = Some(value),
            Err(Failure::Unknown(_)) => history.unknown.push(value),
            Ok(_) | Err(Failure::Refused(..)) => {}
        }
    }

    async fn write_pair(&self, client: &mut Client) {
        let id = self.next.get();
        let text = match client.random.one_in(2) {
            true => format!("INSERT INTO pairs VALUES ({id}, 0), ({id} + 1, 0)"),
            false => format!(
                "INSERT INTO pairs VALUES ({id}, 0); SELECT pg_sleep(0.1); INSERT INTO pairs VALUES ({id} + 1, 0)"
            ),
        };
        if client.run(&text).await.is_ok() {
            self.pairs.borrow_mut().push(id);
        }
    }

    /// Raises a counter on one node, and reads it on a follower of another with the session's token.
    async fn count_up(&self, client: &mut Client, number: i64, (counter, token): (&mut i64, &mut String)) {
        let (id, v) = (-1 - number, self.next.get());
        let raise = format!(
            "INSERT INTO synchronous VALUES ({id}, {v}) ON CONFLICT (id) DO UPDATE SET v = greatest(synchronous.v, {v})"
        );
        if client.random.one_in(2)
            && let Ok((rows, _)) = client.run(&format!("{raise}; SHOW distdb.session")).await
            && let [Value::Text(shown)] = &rows[0][..]
        {
            (*counter, *token) = (v, shown.to_string());
        }
        client.disconnect();
        let token = if self.omit == Omit::Tokens { "" } else { token.as_str() };
        let key = if client.random.one_in(2) { "id" } else { "id + 0" };
        let settings = format!("SET distdb.read_from = 'any'; SET distdb.session = '{token}'");
        if let Ok((rows, _)) = client.run(&format!("{settings}; SELECT v FROM synchronous WHERE {key} = {id}")).await {
            self.scenario.trace.count("reads with a token", 1);
            let found = rows.first().map_or(0, |row| workload::number(row, 0));
            if found < *counter {
                self.scenario.trace.violation(format!("{}: a stale read: {found} after {counter}", client.who()));
            }
        }
        client.disconnect();
    }

    /// Pauses nodes, fails tables over, and splits and merges them, until it is cancelled.
    async fn operate(self: Rc<Self>) {
        let (Scenario { env, machines, plan, trace }, mut random) =
            (&self.scenario, Random::new(self.scenario.plan.seed, 40));
        loop {
            env.sleep(Duration::from_millis(random.below(1500))).await;
            let machine = &machines.all[random.below(plan.nodes.into()) as usize];
            let (table, pid) =
                (["freshest", "synchronous", "pairs"][random.below(3) as usize], random.below(2) as usize);
            let (choice, node) = (random.below(8), format!("n{}", 1 + random.below(plan.nodes.into())));
            let Some(Door { env: core, coordinator }) = machine.door(0) else { continue };
            if choice < 3 {
                trace.note(format!("n{} is paused", machine.id));
                set_paused(machine, true);
                env.sleep(Duration::from_millis(random.below(1500))).await;
                if choice > 0 {
                    // Most faults end before a failover, and would leave little to diverge.
                    let failing =
                        async move { coordinator.partitions().fail_over(&TableName::Unspecified, None).await };
                    core.spawn(TaskClass::Query, failing).detach();
                    env.sleep(Duration::from_millis(200)).await;
                }
                set_paused(machine, false);
                continue;
            }
            let trace = trace.clone();
            let acting = async move {
                let (partitions, name) = (coordinator.partitions(), TableName::table(table));
                let done = match choice {
                    3 => partitions.fail_over(&name, None).await.map(drop),
                    // A named follower may be forced on a table, which then promises nothing about transactions.
                    4 => partitions.fail_over(&TableName::table("sequential"), Some(&node)).await.map(drop),
                    5 | 6 => partitions.run(&name, PartitionAction::Split { pid, key: None }, false).await.map(drop),
                    _ => partitions.run(&name, PartitionAction::Merge { pids: [pid, pid + 1] }, false).await.map(drop),
                };
                trace.count(if choice < 5 { "failovers on request" } else { "splits and merges" }, done.is_ok().into());
                trace.note(format!("action {choice} on {table}: {done:?}"));
            };
            core.spawn(TaskClass::Query, acting).detach();
        }
    }

    /// Whether every replica is in sync, so that all divergent rows are saved.
    fn is_at_rest(&self) -> bool {
        self.scenario.machines.all.iter().filter(|machine| machine.part.get() == Part::Member).all(|machine| {
            machine.door(0).is_some() && machine.doors().all(|door| members::are_followers_in_sync(&door))
        })
    }

    async fn check(&self) {
        let (mut client, trace) = (self.scenario.client(200), &self.scenario.trace);
        if self.omit == Omit::DivergentRows {
            read(&mut client, "DELETE FROM system.divergent_ops").await;
        }
        let value = |row: &[Value]| (row[1] != Value::Null).then(|| number(row, 1));
        for table in KEYED.into_iter().chain(["pairs"]) {
            let rows = read(&mut client, &format!("SELECT id, v FROM {table}")).await;
            let rows: BTreeMap<i64, i64> = rows.iter().map(|row| (number(row, 0), number(row, 1))).collect();
            let text = "SELECT key::bigint, distdb_field(data::text, 'v')::bigint FROM system.divergent_ops";
            let saved = read(&mut client, &format!("{text} WHERE table_name = '{table}'")).await;
            let saved: BTreeSet<(i64, Option<i64>)> = saved.iter().map(|row| (number(row, 0), value(row))).collect();
            trace.count("divergent rows", saved.len() as u64);
            for ((_, id), history) in self.keys.borrow().iter().filter(|((name, _), _)| *name == table) {
                let Some(acknowledged) = history.acknowledged else { continue };
                let mut allowed = history.unknown.iter().chain([&acknowledged]);
                let is_there = |value: &Option<i64>| {
                    rows.get(id).copied() == *value || table != "synchronous" && saved.contains(&(*id, *value))
                };
                trace.count("keys checked", 1);
                if !allowed.any(is_there) {
                    trace.violation(format!(
                        "{table} has lost {acknowledged:?} of key {id}, and has {:?}",
                        rows.get(id)
                    ));
                }
            }
            if table == "pairs" {
                for id in rows.keys().filter(|id| !rows.contains_key(&(**id ^ 1))) {
                    trace.violation(format!("the transaction of row {id} is torn"));
                }
                let is_kept = |id: i64| rows.contains_key(&id) || saved.contains(&(id, Some(0)));
                for id in self.pairs.borrow().iter().filter(|id| !is_kept(**id) || !is_kept(**id + 1)) {
                    trace.violation(format!("pairs has lost the rows from {id}"));
                }
            }
        }
    }

    async fn run(self: Rc<Self>) {
        let Scenario { env, machines, trace, .. } = &self.scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        if !self.scenario.within(START_MAX, &self.setup(), "a new cluster").await {
            return;
        }
        let clients: Vec<_> =
            (0..CLIENTS).map(|number| env.spawn(TaskClass::Query, self.clone().work(number))).collect();
        let operator = env.spawn(TaskClass::Query, self.clone().operate());
        self.scenario.strike().await;
        operator.cancel().await;
        machines.all.iter().for_each(|machine| set_paused(machine, false));
        self.is_stopped.set(true);
        for client in clients {
            client.await;
        }
        // A requested failover may still be in flight.
        let (until, mut quiet_rounds) = (env.now() + HEALED_MAX, 0);
        while quiet_rounds < 30 {
            if env.now() >= until {
                let topology = machines.all[0].door(0).map(|door| door.coordinator.shard().control().topology());
                return trace.violation(format!("the replicas do not get in sync: {topology:?}"));
            }
            env.sleep(Duration::from_millis(100)).await;
            quiet_rounds = if self.is_at_rest() { quiet_rounds + 1 } else { 0 };
        }
        if env.timeout(HEALED_MAX, self.check()).await.is_none() {
            return trace.violation("the tables cannot be read");
        }
        self.scenario.operator(6).await_rest().await;
    }
}

pub(super) fn set_paused(machine: &Machine, is_paused: bool) {
    for Door { env, coordinator } in machine.doors() {
        let replicas = coordinator.shard().tablets().raft().expect("it is in a cluster").clone();
        env.spawn(TaskClass::Query, async move { replicas.set_paused(is_paused).await }).detach();
    }
}

/// The trace, the violations and the counts of a run.
fn run_seed(seed: u64, omit: Omit) -> (Vec<String>, Vec<String>, BTreeMap<&'static str, u64>) {
    let (nodes, cores) = [(3, 1), (4, 1), (3, 1), (3, 2)][seed as usize % 4];
    let outcome = Rc::new(RefCell::new(Default::default()));
    let result = outcome.clone();
    with_machines_of(Plan { nodes, cores, faults: 8, ..plan(seed) }, move |scenario| async move {
        let (trace, machines) = (scenario.trace.clone(), scenario.machines.clone());
        let _listening = trace.listen(scenario.plan.log);
        let (is_stopped, next, keys, pairs) = Default::default();
        Rc::new(Run { scenario, omit, is_stopped, next, keys, pairs }).run().await;
        machines.all.iter().for_each(|machine| machines.stop(machine, true));
        result.replace(trace.take());
    });
    outcome.take()
}

/// `DISTDB_SEEDS=100..200` runs other seeds.
#[test]
fn every_acknowledged_row_is_kept_or_listed() {
    let seeds = std::env::var("DISTDB_SEEDS").unwrap_or_else(|_| "0..4".into());
    let [first, end] = <[&str; 2]>::from(seeds.split_once("..").unwrap()).map(|seed| seed.parse::<u64>().unwrap());
    let mut sums = BTreeMap::<&str, u64>::new();
    for seed in first..end {
        let (trace, violations, counts) = run_seed(seed, Omit::Nothing);
        assert!(violations.is_empty(), "{}\nseed {seed}: {violations:#?}", trace.join("\n"));
        println!("seed {seed} has passed");
        counts.into_iter().for_each(|(what, count)| *sums.entry(what).or_default() += count);
    }
    println!("{sums:#?}");
    for what in ["keys checked", "reads with a token", "failovers on request", "divergent rows"] {
        assert!(sums.get(what).is_some_and(|count| *count > 0), "no {what}");
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn what_a_control_leaves_out_is_missed() {
    for (omit, expected) in [
        (Omit::SyncFollowers, "synchronous has lost"),
        (Omit::DivergentRows, "has lost"),
        (Omit::Tokens, "a stale read"),
    ] {
        let found = (0..40).find(|seed| run_seed(*seed, omit).1.iter().any(|violation| violation.contains(expected)));
        println!("{expected}: seed {}", found.expect("the checker has found nothing"));
    }
}

/// The rows and the tag of statements in a new session, or their SQLSTATE.
async fn on(machine: &Machine, text: &str) -> String {
    let (mut session, text) = (session(machine), text.to_owned());
    let asking = async move { ask(&mut session, &text).await.unwrap_or_else(|error| error.state().as_str().into()) };
    machine.door(0).expect("it serves").env.spawn(TaskClass::Query, asking).await.expect("it ends")
}

/// The machines in the order of a table's replicas as `asked` knows them, which begins with the leader.
fn replicas_of<'m>(machines: &'m Machines, asked: &Machine, table: &str) -> Vec<&'m Machine> {
    let (catalog, topology) = (shard(asked).catalog(), shard(asked).control().topology());
    let table = catalog.tables().find(|it| it.name == table).expect("it was created");
    let tablet = catalog.keyspace(table.keyspace).expect("it has one").partitions()[0].tablet;
    let state = topology.leadership(tablet).expect("it is a leader tablet");
    assert_eq!(state.current_leader(), topology.places(tablet).next().map(|place| place.id()));
    topology.places(tablet).map(|place| &machines.all[place.seat.node.0 as usize - 1]).collect()
}

async fn create(machines: &Machines, options: &str) {
    let create = format!("CREATE TABLE t (k int PRIMARY KEY, v int) WITH (replication = 'leader'{options})");
    assert_eq!(on(&machines.all[0], &create).await, "CREATE TABLE");
    assert_eq!(on(&machines.all[0], "INSERT INTO t VALUES (1, 1)").await, "INSERT 0 1");
}

#[test]
fn a_leader_that_is_cut_off_goes_on_until_it_hears_of_its_successor() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        create(&machines, ", failover = 'sequential'").await;
        env.sleep(Duration::from_secs(5)).await;
        let [old, next, third] = replicas_of(&machines, &machines.all[0], "t")[..] else { panic!("three replicas") };
        for other in [next, third] {
            machines.simulation.cut(old.address, other.address);
            machines.simulation.cut(other.address, old.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(on(old, "INSERT INTO t VALUES (2, 2)").await, "INSERT 0 1");
        assert_eq!(on(old, "UPDATE t SET v = 7 WHERE k = 1").await, "UPDATE 1");
        let counted = on(old, "SELECT v FROM t WHERE k = 1; SELECT count(*) FROM t").await;
        assert!(counted.ends_with("Int8(2)\nSELECT 1"), "{counted}");
        assert_eq!(replicas_of(&machines, third, "t")[0].id, next.id);
        let token = on(third, "INSERT INTO t VALUES (3, 3); SHOW distdb.session").await;
        let token = token.split('"').nth(1).expect("a token");
        assert_eq!(on(old, &format!("SET distdb.session = '{token}'; SELECT v FROM t WHERE k = 3")).await, "57P03");

        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(15)).await;
        assert_eq!(on(old, "SELECT v FROM t ORDER BY k").await, "Int4(1)\nInt4(3)\nSELECT 2");
        let saved = on(old, "SELECT distdb_field(data::text, 'v')::int FROM system.divergent_ops ORDER BY key").await;
        assert_eq!(saved, "Int4(7)\nInt4(2)\nSELECT 2");
    });
}

#[test]
fn without_followers_in_sync_there_are_no_synchronous_writes_and_only_forced_failovers() {
    with_table_of(Plan { nodes: 5, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        create(&machines, ", sync_followers = 1, rf = 2").await;
        env.sleep(Duration::from_secs(5)).await;
        // Else the replicas of a node that is down for two seconds are replaced.
        let replace_after = Change::Set { name: "replace_after".into(), value: Some(3600) };
        shard(&machines.all[0]).control().change_topology(replace_after).await.unwrap();
        let [leader, follower] = replicas_of(&machines, &machines.all[0], "t")[..] else { panic!("two replicas") };
        machines.stop(follower, true);
        assert_eq!(on(leader, "INSERT INTO t VALUES (2, 2)").await, "40003");
        assert_eq!(on(leader, "INSERT INTO t VALUES (3, 3)").await, "57P03");
        assert_eq!(on(leader, "SELECT max(k) FROM t").await, "Int4(2)\nSELECT 1");

        env.sleep(Duration::from_secs(5)).await;
        machines.stop(leader, true);
        machines.start(follower).unwrap();
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(on(follower, "SELECT max(k) FROM t").await, "57P03", "it is not in sync");
        let partitions = follower.door(0).expect("it serves").coordinator.partitions();
        partitions.fail_over(&TableName::table("t"), Some(&follower.name())).await.unwrap();
        assert_eq!(on(follower, "SELECT max(k) FROM t").await, "Int4(1)\nSELECT 1");
    });
}

#[test]
fn a_restart_and_the_removal_of_its_node_lose_nothing_of_a_leader() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        create(&machines, "").await;
        env.sleep(Duration::from_secs(5)).await;
        let [leader, other, _] = replicas_of(&machines, &machines.all[0], "t")[..] else { panic!("three replicas") };
        set_paused(leader, true);
        assert_eq!(on(leader, "INSERT INTO t VALUES (2, 2)").await, "INSERT 0 1");
        machines.stop(leader, true);
        machines.start(leader).unwrap();
        assert_eq!(on(other, "SELECT count(*) FROM t").await, "Int8(2)\nSELECT 1");
        assert_eq!(replicas_of(&machines, other, "t")[0].id, leader.id);

        leader.part.set(Part::Leaving);
        env.sleep(Duration::from_secs(5)).await;
        shard(other).control().change_topology(Change::Leave { name: leader.name() }).await.unwrap();
        let (until, mut rows) = (env.now() + HEALED_MAX, 2);
        while shard(other).control().topology().member(&leader.name()).is_some() {
            assert!(env.now() < until, "{:?}", shard(other).control().topology());
            rows += 1;
            while on(other, &format!("INSERT INTO t VALUES ({rows}, 0) ON CONFLICT DO NOTHING")).await.len() == 5 {}
            env.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(replicas_of(&machines, other, "t").len(), 3);
        assert_eq!(on(other, "SELECT count(*) FROM t").await, format!("Int8({rows})\nSELECT 1"));
        assert_eq!(on(other, "SELECT * FROM system.divergent_ops").await, "SELECT 0");
    });
}

#[test]
fn a_failover_leaves_no_child_without_its_parent() {
    for (action, parent_mode) in [("NO ACTION", "'raft'"), ("CASCADE", "'leader', partitions = 3")] {
        with_table_of(plan(1), move |Scenario { env, machines, .. }| async move {
            let create = format!(
                "CREATE TABLE parent (k int PRIMARY KEY) WITH (replication = {parent_mode});
                CREATE TABLE t (k int PRIMARY KEY, v int REFERENCES parent ON DELETE {action}) WITH (replication = 'leader');
                INSERT INTO parent VALUES (1), (2);
                INSERT INTO t VALUES (1, 1), (2, 2)"
            );
            verify_tests::set_up(&machines.all[0], &create).await;
            env.sleep(Duration::from_secs(5)).await;
            let [old, next, _] = replicas_of(&machines, &machines.all[0], "t")[..] else { panic!("three replicas") };
            assert_eq!(on(old, "DELETE FROM t WHERE k = 2").await, "DELETE 1");
            assert_eq!(on(old, "DELETE FROM parent WHERE k = 2").await, "DELETE 1");
            set_paused(old, true);
            env.sleep(Duration::from_secs(1)).await;
            assert_eq!(on(old, "DELETE FROM t WHERE k = 1").await, "DELETE 1");
            assert_eq!(on(next, "DELETE FROM parent WHERE k = 1").await, "57P03");
            machines.stop(old, false);
            env.sleep(Duration::from_secs(15)).await;
            assert_eq!(on(next, "SELECT t.k FROM t JOIN parent ON parent.k = t.v").await, "Int4(1)\nSELECT 1");
            assert_eq!(on(next, "SELECT count(*) FROM t").await, "Int8(1)\nSELECT 1");
        });
    }
}
