//! The flags that shape a workload and its data, and which of them fit together.

use super::{Plan, PlanOptions, Workload, manifest::Manifest};
use crate::{
    content::Content,
    keys::{Distribution, ROWS_MAX},
    phase::Phase,
    replication::Replication,
    tpcc::{Scale, Tpcc},
    units,
};

const GENERATORS_MAX: u32 = 64;
const IN_FLIGHT_MAX: usize = 100_000;
/// The payloads of one batch. Every target takes a request of this size.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, clap::Args)]
pub struct Flags {
    /// Rows to load, as 5000 or 1M (bank: accounts; queue: jobs; tpcc: warehouses) [default: as loaded, or else depends on the workload]
    #[arg(long, visible_alias = "warehouses", value_parser = units::count)]
    rows: Option<u64>,
    /// For a quick run of tpcc: divide the standard's numbers of items, customers and orders by this
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=100))]
    shrink: Option<i32>,
    /// Run on the data that `loadtest load` or --keep has left
    #[arg(long)]
    pub reuse: bool,
    /// Bytes of a row's payload [default: as loaded, or else 100; 200 for bulk-load; 1000 for YCSB]
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    value_bytes: Option<u32>,
    /// How rows are chosen [default: depends on the workload]
    #[arg(long, value_enum)]
    distribution: Option<Distribution>,
    /// Share of the requests that only read, as 0.9 or 90% [default: depends on the workload]
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    read_ratio: Option<f64>,
    /// Rows that one request reads, inserts or updates
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// Requests that each client keeps in flight on its connection
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pipeline: u16,
    /// Be one of several processes on the same data, each with its own keys: 2/4 is the second of four
    #[arg(long, value_name = "I/N", value_parser = generator)]
    generator: Option<(u32, u32)>,
    /// Longest scan of ycsb-e, in rows [default: 100]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    scan_rows: Option<u32>,
    /// Rows of one COPY of bulk-load [default: each client one COPY]
    #[arg(long, value_parser = positive_count)]
    copy_rows: Option<u64>,
    #[command(flatten)]
    replication: Replication,
    /// Makes content and choices repeatable. Loaded data keeps the content of its own seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Do not read back what was written
    #[arg(long)]
    pub no_verify: bool,
    /// Keep the data afterwards, as `loadtest run` always does
    #[arg(long)]
    pub keep: bool,
    /// Replace the data without checking that no other load tester uses it
    #[arg(long, conflicts_with_all = ["generator", "reuse"])]
    pub no_lease: bool,
}

impl Flags {
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Fails for a flag that contradicts the phase.
    pub fn check_phase(&self, phase: Phase) -> Result<(), String> {
        match phase {
            Phase::Load | Phase::Clean if self.reuse => Err("--reuse is for a run, and not for load or clean".into()),
            Phase::Clean if self.keep => Err("clean drops the data, and takes no --keep".into()),
            Phase::Clean if self.generator.is_some() => {
                Err("clean drops the data of all generators: run it once, without --generator".into())
            }
            _ if self.no_lease && phase != Phase::All => Err("load, run and clean take no --no-lease".into()),
            Phase::Load | Phase::All if !self.reuse => self.replication.check(),
            _ => Ok(()),
        }
    }

    /// The flags that a workload may accept without using them, each with whether that is the case.
    pub fn without_effect(&self, workload: Workload) -> [(bool, &'static str); 4] {
        let chooses_rows = match workload {
            Workload::BulkLoad | Workload::ScanAggregate => false,
            Workload::Insert => self.read_ratio.is_some_and(|ratio| ratio > 0.0),
            _ => true,
        };
        [
            (self.scan_rows.is_some() && workload != Workload::YcsbE, "--scan-rows"),
            (self.copy_rows.is_some() && workload != Workload::BulkLoad, "--copy-rows"),
            (self.value_bytes.is_some() && !workload.tables().have_payloads(), "--value-bytes"),
            (self.distribution.is_some() && !chooses_rows, "--distribution"),
        ]
    }

    /// The workload with its sizes. It leaves out the checks that depend on what a run may still learn from loaded data.
    pub fn plan(&self, workload: Workload, clients: usize) -> Result<Plan, String> {
        self.check(workload, clients)?;
        let rows = self.rows.unwrap_or(workload.rows_default());
        let value_bytes = self.value_bytes.map_or(workload.value_bytes_default(), |bytes| bytes as usize);
        let all_clients = clients as u64 * self.generator.map_or(1, |(_, count)| u64::from(count));
        let options = PlanOptions {
            rows,
            load_rows: self.copy_rows.unwrap_or(rows.div_ceil(all_clients)).min(rows),
            scan_rows: self.scan_rows.unwrap_or(100),
            content: Content { seed: self.seed, value_bytes },
            distribution: self.distribution,
        };
        let plan = Plan::new(workload, options).replicated(self.replication.clone());
        let mut plan = plan.divided(workload.loaded_before(rows), self.generator);
        (plan.batch, plan.pipeline) = (self.batch, self.pipeline.into());
        plan.read_ratio = self.read_ratio.unwrap_or(plan.read_ratio);
        if workload == Workload::Tpcc {
            let warehouses = u16::try_from(rows).map_err(|_| format!("--warehouses: give at most {}", u16::MAX))?;
            let scale = Scale { warehouses: warehouses.into(), shrink: self.shrink.unwrap_or(1) };
            plan.tpcc = Some(Tpcc::new(scale, plan.own.start as i32 + 1..plan.own.end as i32 + 1));
        }
        if self.rows.is_some() {
            check_rows(&plan)?;
        }
        Ok(plan)
    }

    /// The plan on data with these options, fully checked. Fails for a flag that contradicts them.
    pub fn plan_on(&self, workload: Workload, clients: usize, data: &Manifest) -> Result<Plan, String> {
        fn differs<T: PartialEq>(given: Option<T>, loaded: Option<T>) -> bool {
            given.is_some() && given != loaded
        }
        let (is_bulk, value_bytes) = (workload == Workload::BulkLoad, data.value_bytes.map(|bytes| bytes as u32));
        let advice = format!("load again with `loadtest load {} URL`", workload.name());
        if data.loaded == 0 && !is_bulk && workload != Workload::Insert {
            return Err(format!("the table was loaded without rows, for insert or bulk-load: {advice}"));
        }
        let conflicts = [
            ("--rows", !is_bulk && differs(self.rows, Some(data.loaded))),
            ("--value-bytes", value_bytes.is_some() && differs(self.value_bytes, value_bytes)),
            ("--shrink", differs(self.shrink, data.shrink)),
            ("--replication", differs(self.replication.mode, data.mode)),
            ("--sync-followers", differs(self.replication.sync_followers, data.sync_followers)),
        ];
        if let Some((flag, _)) = conflicts.iter().find(|(_, differs)| *differs) {
            return Err(format!("the data was loaded with {data}: leave out {flag}, or {advice}"));
        }
        let flags = Flags {
            rows: if is_bulk { self.rows.or((data.rows > 0).then_some(data.rows)) } else { Some(data.loaded) },
            value_bytes: value_bytes.or(self.value_bytes),
            shrink: data.shrink,
            seed: data.seed,
            replication: data.replication(&self.replication),
            ..self.clone()
        };
        flags.replication.check()?;
        let plan = flags.plan(workload, clients)?.divided(data.loaded, self.generator);
        if matches!(workload, Workload::Tpcc | Workload::Queue) && plan.replication.may_diverge() {
            return Err(format!(
                "{} cannot check tables that may lose commits: give --sync-followers 1",
                workload.name()
            ));
        }
        let batch_max = (BATCH_BYTES_MAX / plan.content.value_bytes.max(1)).max(1);
        if self.batch as usize > batch_max {
            return Err(format!("--batch: a batch holds 1 MiB of payload, so give at most {batch_max}"));
        }
        Ok(plan)
    }

    fn check(&self, workload: Workload, clients: usize) -> Result<(), String> {
        use Workload::{Bank, Counter, Queue, ScanAggregate, Script, Tpcc, YcsbF};
        let (name, has_mix, is_script) = (workload.name(), workload.read_ratio_default().is_some(), workload == Script);
        if self.replication.mode.is_some() || is_script {
            self.replication.check()?;
        }
        if matches!(workload, Bank | Tpcc | Queue) && self.replication.is_multi() {
            return Err(format!("{name} needs transactions, which --replication multi does not have"));
        }
        let (own_rows, own_tables) = ("it has its own rows and choices", "scripts run on your own tables");
        let refusals = [
            (self.shrink.is_some() && workload != Tpcc, "--shrink", "that is for tpcc"),
            (self.read_ratio.is_some() && !has_mix, "--read-ratio", "it has its own mix of requests"),
            (self.batch > 1 && workload == Workload::BulkLoad, "--batch", "give --copy-rows"),
            (
                self.batch > 1 && (!has_mix || matches!(workload, YcsbF | Counter)),
                "--batch",
                "only plain reads, inserts and updates are batched",
            ),
            (
                self.pipeline > 1 && !has_mix && workload != ScanAggregate,
                "--pipeline",
                "each request needs the connection to itself, so raise --clients",
            ),
            (self.value_bytes.is_some() && matches!(workload, Tpcc | Script), "--value-bytes", own_rows),
            (self.value_bytes.is_some() && workload == Counter, "--value-bytes", "a counter has no payload"),
            (self.distribution.is_some() && matches!(workload, Tpcc | Script | Queue), "--distribution", own_rows),
            (self.generator.is_some() && workload == Queue, "--generator", "one tester must see every claim"),
            (self.scan_rows.is_some() && workload == Queue, "--scan-rows", "that is for ycsb-e"),
            (self.copy_rows.is_some() && workload == Queue, "--copy-rows", "that is for bulk-load"),
            (is_script && self.rows.is_some(), "--rows", own_tables),
            (is_script && self.copy_rows.is_some(), "--copy-rows", own_tables),
            (is_script && self.replication.mode.is_some(), "--replication", own_tables),
        ];
        if let Some((_, flag, reason)) = refusals.iter().find(|(applies, ..)| *applies) {
            return Err(format!("{name} takes no {flag}: {reason}"));
        }
        if self.rows.is_some_and(|rows| rows > ROWS_MAX) {
            return Err(format!("--rows: give at most {ROWS_MAX}"));
        }
        if clients * usize::from(self.pipeline) > IN_FLIGHT_MAX {
            return Err(format!("--clients times --pipeline may be at most {IN_FLIGHT_MAX}"));
        }
        Ok(())
    }
}

/// Fails unless every generator has enough rows for one request.
fn check_rows(plan: &Plan) -> Result<(), String> {
    let each = match plan.workload {
        Workload::Insert if plan.read_ratio == 0.0 => 0,
        Workload::Bank => 2,
        _ => u64::from(plan.batch),
    };
    let (needed, unit) = (each * u64::from(plan.part().1), plan.workload.unit());
    if plan.rows < needed {
        return Err(format!(
            "--{unit}: with these flags {} needs at least {needed}, not {}",
            plan.workload.name(),
            plan.rows
        ));
    }
    Ok(())
}

/// A choice as the command line spells it.
pub fn spelling(choice: &impl clap::ValueEnum) -> String {
    choice.to_possible_value().map(|value| value.get_name().into()).unwrap_or_default()
}

fn positive_count(text: &str) -> Result<u64, String> {
    units::count(text).and_then(|count| if count > 0 { Ok(count) } else { Err("give at least 1".into()) })
}

fn ratio(text: &str) -> Result<f64, String> {
    let (number, whole) = text.strip_suffix('%').map_or((text, 1.0), |percent| (percent, 100.0));
    let ratio = number.parse::<f64>().ok().map(|number| number / whole).filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| "give a fraction from 0 to 1 or a percentage, as 0.9 or 90%".into())
}

fn generator(text: &str) -> Result<(u32, u32), String> {
    let parsed = text.split_once('/').and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
    parsed.filter(|(number, count)| (1..=*count).contains(number) && *count <= GENERATORS_MAX).ok_or_else(|| {
        format!("give this generator's number, from 1, and how many there are, up to {GENERATORS_MAX}: as 2/4")
    })
}
