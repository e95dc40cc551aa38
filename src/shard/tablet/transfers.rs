//! Counts the bytes that a core copies for jobs, and keeps their obstacles. Nothing is stored: a copy that starts over counts from zero.

use crate::{
    cluster::{
        JobId,
        proto::{JobObstacle, TransferReport},
    },
    env::Env,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

/// How long an obstacle is reported. A job that is still held up meets it again sooner, unless it has much to copy first.
const OBSTACLE_SHOWN: Duration = Duration::from_secs(15);

/// The copies of one core.
#[derive(Default)]
pub struct Transfers {
    meters: RefCell<Vec<Weak<Meter>>>,
    /// The last obstacle of each job, and when it expires.
    obstacles: RefCell<BTreeMap<JobId, (String, Duration)>>,
}

/// The progress of one copy, which is reported until this is dropped.
pub struct Meter {
    env: Env,
    job: JobId,
    total_bytes: Option<u64>,
    done_bytes: Cell<u64>,
    began: Cell<Duration>,
}

impl Transfers {
    /// Registers a copy of about `total_bytes`. Without them, only its time is measured.
    pub fn begin(&self, env: &Env, job: JobId, total_bytes: Option<u64>) -> Rc<Meter> {
        let (done_bytes, began) = (Cell::new(0), Cell::new(env.now()));
        let meter = Rc::new(Meter { env: env.clone(), job, total_bytes, done_bytes, began });
        let mut all = self.meters.borrow_mut();
        all.retain(|meter| meter.strong_count() > 0);
        all.push(Rc::downgrade(&meter));
        meter
    }

    /// Records why a job cannot go on now.
    pub fn note_obstacle(&self, env: &Env, job: JobId, cause: &str) {
        let (mut all, now) = (self.obstacles.borrow_mut(), env.now());
        all.retain(|_, (_, until)| now < *until);
        all.insert(job, (cause.to_owned(), now + OBSTACLE_SHOWN));
    }

    /// The obstacles that have not expired.
    pub fn obstacles(&self, env: &Env) -> Vec<JobObstacle> {
        let all = self.obstacles.borrow();
        let current = all.iter().filter(|(_, (_, until))| env.now() < *until);
        current.map(|(job, (cause, _))| JobObstacle { job: job.to_string(), cause: cause.clone() }).collect()
    }

    /// The copies that are running or waiting.
    pub fn reports(&self) -> Vec<TransferReport> {
        let report = |meter: Rc<Meter>| TransferReport {
            job: meter.job.to_string(),
            done_bytes: meter.done_bytes.get(),
            total_bytes: meter.total_bytes,
            elapsed_ms: meter.env.now().saturating_sub(meter.began.get()).as_millis() as u64,
        };
        self.meters.borrow().iter().filter_map(Weak::upgrade).map(report).collect()
    }
}

impl Meter {
    /// Counts bytes that have arrived.
    pub fn add(&self, bytes: usize) {
        self.done_bytes.update(|done| done + bytes as u64);
    }

    /// Begins another attempt.
    pub fn restart(&self) {
        self.done_bytes.set(0);
        self.began.set(self.env.now());
    }
}
