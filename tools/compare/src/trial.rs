//! One workload on one engine, in a process that does nothing else: so memory, CPU time and I/O are the engine's, but for
//! what drawing and checking cost, which is the same for all.

#[cfg(feature = "fjall")]
use crate::engines::fjall::Fjall;
#[cfg(feature = "lmdb")]
use crate::engines::lmdb::Lmdb;
#[cfg(feature = "redb")]
use crate::engines::redb::Redb;
#[cfg(feature = "rocksdb")]
use crate::engines::rocksdb::RocksDb;
use crate::{
    Result,
    client::Client,
    engines::{Engine, Name, Settings, distdb::Distdb, library::Library},
    outcome::Outcome,
    requests::{self, Places},
    rows::KEY_BYTES,
    system::{self, Usage},
    tally::Tally,
    workload::{Memory, WARMING, Workload},
};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// What the process is told to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Trial {
    pub engine: Name,
    pub workload: String,
    /// The engine's alone; a workload that fills empties it first.
    pub folder: PathBuf,
    pub cores: usize,
    /// Rows that a fill writes, and that others choose from.
    pub records: u32,
    /// Rows that were added since.
    pub added: u32,
    /// Number of the first row that was never there.
    pub new: u32,
    pub value_bytes: usize,
    pub seconds: f64,
}

impl Trial {
    pub fn run(&self) -> Result<Outcome> {
        system::keep_to(self.cores)?;
        match self.engine {
            Name::Distdb => self.on::<Distdb>(),
            Name::Library => self.on::<Library<false>>(),
            Name::Ordered => self.on::<Library<true>>(),
            #[cfg(feature = "rocksdb")]
            Name::Rocksdb => self.on::<RocksDb>(),
            #[cfg(feature = "fjall")]
            Name::Fjall => self.on::<Fjall>(),
            #[cfg(feature = "lmdb")]
            Name::Lmdb => self.on::<Lmdb>(),
            #[cfg(feature = "redb")]
            Name::Redb => self.on::<Redb>(),
        }
    }

    /// What engines are told for a workload.
    pub fn settings(&self, workload: &Workload) -> Settings {
        Settings::of(&self.folder, self.cores, workload.durability, workload.memory, self.bytes(self.records))
    }

    /// Bytes of so many rows.
    fn bytes(&self, rows: u32) -> u64 {
        u64::from(rows) * (KEY_BYTES + self.value_bytes) as u64
    }

    fn on<E: Engine>(&self) -> Result<Outcome> {
        let workload = Workload::named(&self.workload).ok_or("no such workload")?;
        if workload.fills() && self.folder.exists() {
            fs::remove_dir_all(&self.folder)?;
        }
        fs::create_dir_all(&self.folder)?;
        let engine = E::open(&self.settings(workload))?;
        if workload.memory == Memory::Hot && !workload.fills() {
            self.drive(&engine, WARMING)?;
        }
        system::write_out();
        system::forget_peak()?;
        let before = Usage::now()?;
        let tally = self.drive(&engine, workload)?;
        let during = Usage::now()? - before;
        let peak = system::peak_bytes()?;
        if workload.writes() {
            engine.settle()?;
        }
        let settled = Usage::now()? - before;
        Ok(self.outcome(workload, &tally, peak, during, settled))
    }

    /// Runs all clients to their ends.
    fn drive<E: Engine>(&self, engine: &E, workload: &'static Workload) -> Result<Tally> {
        let places = Places {
            clients: workload.clients.unwrap_or(self.cores),
            count: engine.places(),
            of: &|key| engine.place_of(key),
        };
        let requests = requests::draw(workload, self.records, self.new, &places);
        let (limit, start) = (Duration::from_secs_f64(self.seconds), Instant::now());
        let clients = requests
            .into_iter()
            .map(|requests| Client::new(workload, self.value_bytes, limit, requests, Tally::new(start)));
        let clients: Vec<Client> = clients.collect();
        let mut all = Tally::new(start);
        thread::scope(|scope| {
            let drive = |(number, client)| scope.spawn(move || engine.drive(client, number % places.count));
            let running: Vec<_> = clients.into_iter().enumerate().map(drive).collect();
            for client in running {
                all.add(&client.join().map_err(|_| "a client panicked")??);
            }
            Ok(all)
        })
    }

    fn outcome(&self, workload: &Workload, tally: &Tally, peak: u64, during: Usage, settled: Usage) -> Outcome {
        let seconds = tally.elapsed().as_secs_f64();
        let microseconds = |quantile| tally.latency.value_at_quantile(quantile) as f64 / 1e3;
        let added = if workload.fills() { 0 } else { tally.added.min(requests::NEW_ROWS.into()) as u32 };
        let ratio = |bytes: u64, of: u64| (of > 0).then(|| bytes as f64 / of as f64);
        let rows = self.bytes(self.records + self.added + added);
        let on_disk = if workload.writes() { system::disk_bytes(&self.folder) } else { 0 };
        Outcome {
            workload: self.workload.clone(),
            engine: self.engine,
            operations: tally.operations,
            seconds,
            operations_per_second: tally.operations as f64 / seconds,
            p50: microseconds(0.5),
            p99: microseconds(0.99),
            p999: microseconds(0.999),
            max: tally.latency.max() as f64 / 1e3,
            cpu_seconds: settled.cpu_seconds / tally.operations as f64 * 1e6,
            peak_memory_bytes: peak,
            read_amplification: ratio(during.read, tally.bytes_read),
            write_amplification: ratio(settled.written, tally.bytes_written),
            space_amplification: workload.writes().then(|| ratio(on_disk, rows)).flatten(),
            stalls: tally.stalls(),
            wrong: tally.wrong,
            added,
        }
    }
}
