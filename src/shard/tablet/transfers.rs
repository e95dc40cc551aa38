//! Counts the bytes that a core copies for jobs. Nothing is stored: a copy that starts over counts from zero.

use crate::{
    cluster::{JobId, proto::TransferReport},
    env::Env,
};
use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::Duration,
};

/// The copies of one core.
#[derive(Default)]
pub struct Transfers(RefCell<Vec<Weak<Meter>>>);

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
        let mut all = self.0.borrow_mut();
        all.retain(|meter| meter.strong_count() > 0);
        all.push(Rc::downgrade(&meter));
        meter
    }

    /// The copies that are running or waiting.
    pub fn reports(&self) -> Vec<TransferReport> {
        let report = |meter: Rc<Meter>| TransferReport {
            job: meter.job.to_string(),
            done_bytes: meter.done_bytes.get(),
            total_bytes: meter.total_bytes,
            elapsed_ms: meter.env.now().saturating_sub(meter.began.get()).as_millis() as u64,
        };
        self.0.borrow().iter().filter_map(Weak::upgrade).map(report).collect()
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
