//! Records a day of samples and events in the memory of the first core, and reports the metrics of the whole node.
//!
//! It sends nothing to other nodes and writes only events to a file, so an idle cluster stays idle.

mod divergent;
mod event_file;
mod events;
mod samples;

pub use divergent::DivergentRows;

use super::{availability::Availability, door, metrics, pinning};
use crate::{
    base::ids::{RoleId, ShardId},
    cluster::proto::{DiskSpace, History, HistoryRequest, NodeMetrics},
    config::NodeConfig,
    coordinator::Coordinator,
    env::{TaskClass, process_id, usage},
    observe::SAMPLE_MILLIS,
    rpc::Status,
    shard::{NodeReporter, Shard},
};
use event_file::EventFile;
use events::{Events, Observation};
use futures_lite::future::or;
use samples::{Reading, Samples};
use std::{
    cell::RefCell,
    collections::BTreeSet,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How often the recorder looks for events. A change of the topology wakes it sooner.
const POLL: Duration = Duration::from_secs(1);

pub struct Recorder {
    name: String,
    /// By core.
    cpus: Vec<u32>,
    memory_bytes: u64,
    data_dir: PathBuf,
    wal_dir: PathBuf,
    divergent: DivergentRows,
    samples: RefCell<Samples>,
    events: RefCell<Events>,
    file: Option<EventFile>,
}

/// Starts a core's part of the recording, which ends when its shard closes. The first core gets the recorder.
pub fn start(coordinator: &Coordinator, config: &NodeConfig, divergent: DivergentRows) -> Option<Rc<Recorder>> {
    let shard = coordinator.shard();
    shard.tasks().spawn(TaskClass::Background, divergent.clone().keep_counting(shard.clone()));
    if shard.id() != ShardId(0) {
        return None;
    }
    // Events are read over HTTP, here or on another node. A program that only opens a directory saves the writes.
    let has_readers = config.http_port != 0 || shard.control().topology().is_replicated();
    let (file, cpus) = (has_readers.then(|| EventFile::new(&config.data_dir)), pinning::in_effect(&config.cpus));
    let recorder = Rc::new(Recorder {
        name: config.node_id.clone(),
        cpus: (0..config.cores).filter_map(|core| cpus.of_shard(core)).map(|cpu| cpu as u32).collect(),
        memory_bytes: config.memory_bytes,
        data_dir: config.data_dir.clone(),
        wal_dir: config.wal_dir(),
        divergent,
        samples: RefCell::default(),
        events: RefCell::new(Events::new(file.clone())),
        file,
    });
    recorder.note(shard, "node_started", concat!("started, version ", env!("CARGO_PKG_VERSION")));
    shard.set_node_reporter(recorder.clone());
    shard.tasks().spawn(TaskClass::Background, recorder.clone().restore(shard.clone()));
    shard.tasks().spawn(TaskClass::Background, recorder.clone().run(coordinator.clone()));
    Some(recorder)
}

fn now_ms(shard: &Shard) -> u64 {
    u64::try_from(shard.env().wall_micros() / 1000).unwrap_or(0)
}

impl NodeReporter for Recorder {
    fn metrics(&self, shard: &Shard) -> NodeMetrics {
        let disk =
            |path: &Path| usage::disk_space(path).map(|(free_bytes, size_bytes)| DiskSpace { free_bytes, size_bytes });
        NodeMetrics {
            io_backend: shard.env().io_backend().into(),
            process_id: process_id(),
            memory_bytes: self.memory_bytes,
            cpu_us: usage::cpu_time().map(|time| time.as_micros() as u64),
            resident_bytes: usage::resident_bytes(),
            data_disk: disk(&self.data_dir),
            wal_disk: disk(&self.wal_dir),
            clock_offset_us: shard.tablets().multi().peer_clocks().offset_micros(shard.env()),
            is_paused: shard.tablets().multi().is_paused(),
            divergent: self.divergent.by_tablet(),
            cpus: self.cpus.clone(),
        }
    }

    fn history(&self, request: &HistoryRequest) -> History {
        History {
            series: samples::series(),
            samples: self.samples.borrow().merged(request.since_ms, request.step_ms),
            events: self.events.borrow().newest(request.events as usize, request.only_local_events),
        }
    }
}

impl Recorder {
    /// Records the stop of a node whose shard has closed, and blocks until the events are written or for a few seconds.
    pub fn finish(&self, shard: &Shard) {
        self.note(shard, "node_stopped", "stopped");
        self.file.iter().for_each(EventFile::flush);
    }

    fn note(&self, shard: &Shard, kind: &str, what: &str) {
        self.events.borrow_mut().advance(now_ms(shard));
        self.events.borrow_mut().add(kind, "info", format!("{} {what}", self.name));
    }

    async fn restore(self: Rc<Self>, shard: Shard) {
        let Some(file) = &self.file else { return };
        let stored = file.read().await;
        self.events.borrow_mut().restore(stored, now_ms(&shard));
    }

    async fn run(self: Rc<Self>, coordinator: Coordinator) {
        let shard = coordinator.shard();
        let mut old = Observation { topology: shard.control().topology(), ..Observation::default() };
        let (mut statuses, mut troubles, mut reading) = (Vec::new(), BTreeSet::new(), None);
        let (mut sampled_in, mut catalog_version) = (0, 0);
        loop {
            let interval = now_ms(shard) / SAMPLE_MILLIS;
            // The other cores of a node that stops may have closed.
            let is_due = interval != sampled_in && !coordinator.is_draining();
            if is_due {
                sampled_in = interval;
                statuses = metrics::collect(shard).await;
                let found = door::troubles(shard, &statuses);
                troubles = found.iter().filter_map(|trouble| trouble["problem"].as_str().map(String::from)).collect();
                self.sample(shard, &statuses, &mut reading, interval.saturating_sub(1) * SAMPLE_MILLIS).await;
            }
            let mut new = self.observe(shard, &old, &troubles);
            let is_changed = !Arc::ptr_eq(&old.topology, &new.topology) || shard.catalog().version() != catalog_version;
            if is_due || is_changed || new.unreachable != old.unreachable {
                catalog_version = shard.catalog().version();
                new.jobs = coordinator.monitor().jobs().into_iter().map(|job| (job.job, job.state)).collect();
                new.outage = Availability::of(shard, &statuses).outage(&shard.catalog(), Some(RoleId::ADMINISTRATOR));
            }
            if coordinator.is_draining() {
                // A node that stops closes its own connections, and must not leave that on record as an outage.
                (new.unreachable, new.outage) = (old.unreachable.clone(), old.outage.clone());
            }
            self.events.borrow_mut().advance(now_ms(shard));
            self.events.borrow_mut().compare(&self.name, &old, &new);
            old = new;
            or(shard.env().sleep(POLL), shard.router().topology_changed()).await;
        }
    }

    /// Updates the parts of an observation that are cheap to find.
    fn observe(&self, shard: &Shard, old: &Observation, troubles: &BTreeSet<String>) -> Observation {
        let (topology, mut problems) = (shard.control().topology(), troubles.clone());
        if shard.tablets().multi().is_paused() {
            problems.insert("replication is paused".into());
        }
        if !self.divergent.by_tablet().is_empty() {
            problems.insert("system.divergent_ops lists lost writes".into());
        }
        let unreachable = topology.members.keys().copied().filter(|node| shard.control().misses(*node)).collect();
        Observation { topology, unreachable, problems, jobs: old.jobs.clone(), outage: old.outage.clone() }
    }

    /// Adds a sample for the time since `last`. If a core does not answer, the next sample covers this interval too.
    async fn sample(&self, shard: &Shard, statuses: &[Status], last: &mut Option<Reading>, time_ms: u64) {
        let cores = metrics::collect_usage(shard, statuses).await;
        if cores.len() < usize::from(shard.count()) {
            return;
        }
        let availability = Availability::of(shard, statuses);
        let reading = Reading {
            at: shard.env().now(),
            cores: cores.into_iter().map(|(_, metrics)| metrics).collect(),
            unavailable: availability.unavailable.len(),
            under_replicated: availability.under_replicated.len(),
        };
        if let Some(before) = last {
            self.samples.borrow_mut().push(reading.sample_since(before, time_ms));
        }
        *last = Some(reading);
    }
}
