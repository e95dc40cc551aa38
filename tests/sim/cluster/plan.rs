//! The plan of a simulated run, and how it follows from a seed.

use super::{Adjust, Enforcement, Errand, Fault, Limits, Restart, Tables};
use distdb::{
    base::generate::Random,
    base::ids::NodeId,
    cluster::{Reads, Settings},
};
use std::time::Duration;
use tracing::Level;

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub nodes: u32,
    pub cores: u16,
    /// They begin with `--join`, not with `--cluster-nodes`.
    pub by_address: bool,
    /// Unless this is empty, the first node begins alone and is restarted in these ways. The others join it during the faults.
    pub restarts: Vec<Restart>,
    /// For a control: the node that grows drops its logs without flushing its trees.
    pub grows_without_flush: bool,
    /// How the tables are partitioned.
    pub tables: Tables,
    /// The database has the defaults `scalable`, and a further client converts tables and indexes.
    pub is_scalable: bool,
    /// Their partitions are split, merged and rebalanced meanwhile.
    pub repartitions: bool,
    /// With that, moves, splits and merges are also cancelled.
    pub cancels_jobs: bool,
    pub clients: u64,
    /// Further clients, which run key-value transactions.
    pub booking_clients: u64,
    /// Their transactions also use the rows of a table, and shared locks.
    pub books_rows: bool,
    /// Further clients, which use multi-leader tables.
    pub multi_clients: u64,
    /// Each node has further clients, which write to leader-follower tables.
    pub leader_tables: bool,
    /// Tables change their replication modes and factors.
    pub changes_replication: bool,
    /// Further clients use indexes with their own partitions.
    pub global_indexes: bool,
    /// Further clients, which run serializable transactions.
    pub serializable_clients: u64,
    /// Further clients, which keep transactions open for seconds.
    pub ledger_clients: u64,
    /// Further clients, which increment hot rows.
    pub counter_clients: u64,
    /// Further clients, which change the schema concurrently.
    pub migration_clients: u64,
    /// If set, further clients delete parents and insert their children.
    pub families: Option<Enforcement>,
    /// From machine to machine a sync may take longer by this; on the first it is as quick as the network.
    pub sync_latency: Duration,
    /// The timers of a machine gain or lose up to so much in every second.
    pub drift_micros: u16,
    /// Faults, one after the other, and which there may be.
    pub faults: u64,
    pub kinds: &'static [Fault],
    /// By how much they, and the times between them, are shorter than usual.
    pub haste: u32,
    /// How often, before those faults, all disks stall under the hot rows and then all power fails.
    pub stalls: u64,
    /// From when on the system tablet has no majority, until all heals.
    pub outage_after: Option<Duration>,
    /// After the faults, one node is cut off from the others for so long while its clients go on.
    pub long_partition: Option<Duration>,
    /// What is done to the cluster's nodes meanwhile, in any order.
    pub errands: Vec<Errand>,
    /// The machine that stays off when the others have healed: first they must do without it.
    pub away: Option<NodeId>,
    /// Groups that had nothing to do for so long sleep.
    pub sleep_ticks: u32,
    pub settings: Settings,
    pub limits: Limits,
    /// Leaves rules out, for controls.
    pub adjust: Adjust,
    /// What nodes log from this level on stands in the trace.
    pub log: Level,
}

impl Plan {
    /// Seeds from here on stand for small runs, of which thousands can be tried in minutes.
    pub const SMALL_FROM: u64 = 10_u64.pow(18);

    /// What a seed stands for.
    pub fn of(seed: u64) -> Plan {
        let mut random = Random::new(seed, 1);
        let nodes = if random.one_in(4) { 5 } else { 3 + random.below(2) as u32 };
        let cores = if random.one_in(8) { 3 + random.below(2) } else { 1 + random.below(2) } as u16;
        let faults = 6 + random.below(6);
        let away = random.one_in(3).then(|| NodeId(1 + random.below(nodes.into()) as u32));
        let sync_latency = Duration::from_millis([0, 0, 1, 10][random.below(4) as usize]);
        let sleep_ticks = [2, 10, 40][random.below(3) as usize];
        let (clients, kinds, log, adjust): (_, _, _, Adjust) = (5, Fault::ALL, Level::INFO, |_| {});
        let errands = Plan::errands(seed);
        let reads = if random.one_in(4) { Reads::Lease } else { Reads::Quorum };
        let starts_compact = seed >= 1000 && Random::new(seed, 142).one_in(3);
        let (settings, haste) = (Settings { reads, starts_compact, ..Settings::default() }, 1);
        let has_hot_rows = seed >= 1000 && Random::new(seed, 84).one_in(6);
        let plan = Plan {
            seed,
            nodes,
            cores,
            by_address: Random::new(seed, 7).one_in(4),
            restarts: Vec::new(),
            grows_without_flush: false,
            tables: Plan::tables(seed),
            is_scalable: false,
            repartitions: seed >= 1000 && !Random::new(seed, 14).one_in(4),
            cancels_jobs: false,
            clients,
            booking_clients: if seed >= 1000 && Random::new(seed, 30).one_in(4) { 3 } else { 0 },
            books_rows: false,
            multi_clients: if seed >= 1000 && Random::new(seed, 40).one_in(5) { 3 } else { 0 },
            serializable_clients: if seed >= 1000 && Random::new(seed, 60).one_in(5) { 3 } else { 0 },
            families: (seed >= 1000 && Random::new(seed, 50).one_in(5)).then_some(Enforcement::ForeignKeys),
            leader_tables: seed >= 1000 && Random::new(seed, 72).one_in(5),
            changes_replication: false,
            global_indexes: seed >= 1000 && Random::new(seed, 164).one_in(6),
            ledger_clients: 0,
            counter_clients: if has_hot_rows { 4 } else { 0 },
            migration_clients: if seed >= 1000 && Random::new(seed, 81).one_in(8) { 3 } else { 0 },
            sync_latency,
            drift_micros: 10_000,
            faults,
            kinds,
            stalls: if has_hot_rows { 3 } else { 0 },
            outage_after: Plan::outage_after(seed),
            long_partition: None,
            errands,
            away,
            sleep_ticks,
            settings,
            limits: Limits::default(),
            haste,
            adjust,
            log,
        };
        if seed < Plan::SMALL_FROM { plan } else { plan.small(random) }.growing().at_limits().sometimes_scalable()
    }

    /// Every fifth run, but for the lowest seeds of both sizes. No seed that was kept before there were such runs has these last digits.
    fn sometimes_scalable(self) -> Plan {
        if self.seed % Plan::SMALL_FROM < 1000 || ![2, 9].contains(&(self.seed % 10)) {
            return self;
        }
        let settings = Settings {
            auto_split_bytes: Some(256),
            auto_split_ops: Some(10),
            hot_spot_interval: Some(1),
            ..self.settings
        };
        Plan { is_scalable: true, tables: Tables::Default, settings, ..self }
    }

    /// Every third run has tiny limits and long transactions, but for the lowest seeds. Half of these have a partition that outlasts
    /// the time-outs, and a node to rebuild the missing replicas on.
    fn at_limits(self) -> Plan {
        let mut random = Random::new(self.seed, 70);
        if self.seed < 1000 || !random.one_in(3) {
            return self;
        }
        let plan = Plan { limits: Limits::draw(&mut random), ledger_clients: 3, ..self };
        if random.one_in(2) {
            return plan;
        }
        let seconds = [5, 15, 15, 35][random.below(4) as usize];
        let multi_clients = if random.one_in(2) { 3 } else { plan.multi_clients };
        Plan { long_partition: Some(Duration::from_secs(seconds)), nodes: plan.nodes.max(4), multi_clients, ..plan }
    }

    /// Every fourth run begins with a single node, but for the lowest seeds. No node can stay away or lose the system tablet's
    /// majority then, because the tablets may not have their replicas yet.
    fn growing(self) -> Plan {
        let mut random = Random::new(self.seed, 11);
        if self.seed < 1000 || !random.one_in(4) {
            return self;
        }
        Plan { restarts: Restart::draw(&mut random, self.cores), away: None, outage_after: None, ..self }
    }

    /// Far less work: fewer cores and tablets, and faults that follow each other before the cluster has got over them.
    fn small(self, mut random: Random) -> Plan {
        let (nodes, cores, errands) = match random.below(16) {
            0 => (self.nodes, 1, self.errands),
            1 => (3, 2, Vec::new()),
            _ => (3, 1, Vec::new()),
        };
        let (away, settings) =
            (self.away.filter(|away| away.0 <= nodes), Settings { tablets_per_core: 1, ..self.settings });
        Plan { nodes, cores, errands, away, settings, faults: 7, kinds: Fault::EACH, haste: 3, ..self }
    }

    /// In every other run nodes come and go. Seeds that were kept before there was such a thing go on without.
    fn errands(seed: u64) -> Vec<Errand> {
        let mut random = Random::new(seed, 4);
        if seed < 1000 || !random.one_in(2) {
            return Vec::new();
        }
        let (joins, removals) = (1 + random.below(2) as usize, random.below(3) as usize);
        [vec![Errand::Join; joins], vec![Errand::Remove; removals], vec![Errand::Lead; 2]].concat()
    }

    /// In every fifth run, but for the lowest seeds: those of tests and controls.
    fn outage_after(seed: u64) -> Option<Duration> {
        let mut random = Random::new(seed, 10);
        (seed >= 1000 && random.one_in(5)).then(|| Duration::from_millis(random.below(2000)))
    }

    /// A third of the runs each, but for the lowest seeds.
    fn tables(seed: u64) -> Tables {
        let kinds = [Tables::Default, Tables::Range, Tables::Ring];
        kinds[if seed < 1000 { 0 } else { Random::new(seed, 13).below(3) as usize }]
    }

    /// Machines that join.
    pub(super) fn newcomers(&self) -> u32 {
        self.errands.iter().filter(|errand| **errand == Errand::Join).count() as u32
    }
}
