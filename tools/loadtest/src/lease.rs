//! A tester's right to work on a data set, which keeps a second tester from dropping or overwriting its rows.
//!
//! The target stores one [`State`] for each data set. A holder renews its entry there. A tester that the entry is in the way of
//! watches it: a renewal refuses that tester, and a long time without one lets it remove the entry. No clocks are compared. A holder
//! that finds its entry gone gives no verdict.
//!
//! Start at [`Lease::acquire`].

mod process;
mod register;
pub mod state;

use crate::{
    cluster::Cluster,
    operation::{Effect, Failure},
    target::timed_out,
    workload::{Plan, manifest::Manifest},
};
use process::Process;
use state::{Data, Denial, Holder, Intent, State, Task};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A lease expires after so many reads without a renewal. Counting reads leaves out the time in which the target is down.
const EXPIRY_POLLS: u32 = 40;
/// How long one node of several may take to change the state, and how long all attempts may.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);
/// The kind of the failure of a holder whose entry is gone.
pub const LOST: &str = "lease lost";

pub struct Lease {
    cluster: Arc<Cluster>,
    register: String,
    token: u64,
    /// Counts the failed attempts, and so selects the node to ask.
    node: AtomicUsize,
    /// The data that was loaded when the lease was granted.
    pub found: Option<Manifest>,
}

/// What a waiting tester has seen of each holder: its renewals, for how many reads they have been the same, and whether they rose.
#[derive(Default)]
struct Sightings(HashMap<u64, (u64, u32, bool)>);

impl Sightings {
    fn note(&mut self, holders: &[Holder]) {
        for holder in holders {
            let seen = self.0.entry(holder.token).or_insert((holder.renewals, 0, false));
            *seen = if seen.0 == holder.renewals { (seen.0, seen.1 + 1, seen.2) } else { (holder.renewals, 0, true) };
        }
    }

    /// None if it is too early to tell.
    fn is_alive(&self, holder: &Holder) -> Option<bool> {
        let &(renewals, polls, has_renewed) = self.0.get(&holder.token)?;
        if renewals == holder.renewals && polls >= EXPIRY_POLLS { Some(false) } else { has_renewed.then_some(true) }
    }
}

impl Lease {
    /// Returns the lease, its entry and the state that has it. A refusal changes nothing on the target.
    pub async fn acquire(
        cluster: &Arc<Cluster>,
        plan: &Plan,
        intent: Intent,
        say: &dyn Fn(&str),
    ) -> Result<(Lease, Holder, State), Failure> {
        let (token, wanted) = (rand::random(), Manifest::of(plan));
        let lease = Lease {
            cluster: cluster.clone(),
            register: register::name(plan.data_set()),
            token,
            node: 0.into(),
            found: None,
        };
        let new = Holder {
            token,
            process: Process::current(),
            workload: plan.workload.name().into(),
            generator: plan.part(),
            quorums: None,
            task: Task::Run,
            run: 0,
            renewals: 0,
        };
        let (mut sightings, mut said) = (Sightings::default(), "");
        loop {
            let is_alive =
                |other: &Holder| new.process.sees_running(&other.process).or_else(|| sightings.is_alive(other));
            let admit = |state: &mut State| {
                if state.holder(token).is_some() {
                    return Ok(None);
                }
                let mut next = state.clone();
                next.holders.retain(|other| is_alive(other) != Some(false));
                next.data.is_unsettled |= next.holders.len() < state.holders.len();
                let manifest = state.data.manifest.as_ref().filter(|_| intent == Intent::Run).unwrap_or(&wanted);
                let quorums = (intent != Intent::Load).then(|| manifest.replication(&plan.replication).quorums());
                next.data
                    .tables
                    .extend(matches!(intent, Intent::Load | Intent::LoadAndRun).then(|| plan.written_table().into()));
                next.admit(&Holder { quorums, ..new.clone() }, intent, &wanted)?;
                Ok(std::mem::replace(state, next).data.manifest)
            };
            let (admission, mut state) = lease.update(admit).await?;
            let reason = match admission {
                Ok(found) => {
                    return Ok((Lease { found, ..lease }, state.holder(token).ok_or_else(lost)?.clone(), state));
                }
                Err(Denial::Unfit(message)) => return Err(Failure::new("data", message)),
                Err(Denial::Wait) => "waiting for another generator to prepare the tables",
                Err(Denial::Conflict(others, advice)) => match others.iter().find(|it| is_alive(it) == Some(true)) {
                    Some(other) => return Err(refusal(other, &advice)),
                    None => {
                        "another load tester has a lease on the data; waiting up to 10 s to see whether it still runs"
                    }
                },
            };
            if std::mem::replace(&mut said, reason) != reason {
                say(reason);
            }
            sightings.note(&state.holders);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Renews the lease, and returns only once it is lost. It outlasts an outage unless another tester removes it.
    pub async fn renew(self: Arc<Lease>) -> Failure {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if let Err(failure) = self.change(|holder, _| holder.renewals += 1).await
                && failure.kind == LOST
            {
                return failure;
            }
        }
    }

    /// Changes this holder's entry or the data's description. `change` may be applied more than once.
    pub async fn change(&self, change: impl Fn(&mut Holder, &mut Data)) -> Result<(), Failure> {
        let apply = |State { holders, data }: &mut State| {
            holders.iter_mut().find(|it| it.token == self.token).map(|holder| change(holder, data))
        };
        self.update(apply).await?.0.ok_or_else(lost)
    }

    /// Ends the lease, and applies `change` exactly once. But if that returns true for the last holder, the lease goes on for
    /// dropping the data, and the result is true.
    pub async fn release(&self, change: impl Fn(&mut Data) -> bool) -> Result<bool, Failure> {
        let apply = |state: &mut State| {
            if state.holder(self.token).is_none() {
                return false;
            }
            let drops = change(&mut state.data) && state.holders.len() == 1;
            if drops {
                (state.holders[0].task, state.data) = (Task::Drop, state.data.emptied());
            } else {
                state.holders.retain(|it| it.token != self.token);
            }
            drops
        };
        Ok(self.update(apply).await?.0)
    }

    /// Ends the lease of a holder that has dropped the data, and leaves nothing on the target.
    pub async fn remove(&self) -> Result<(), Failure> {
        self.change(|holder, _| holder.renewals += 1).await?;
        self.cluster.any(async |target| register::remove(target, &self.register).await).await
    }

    /// Applies `change` atomically. After an unknown outcome it is applied again, possibly to its own result.
    async fn update<T>(&self, change: impl Fn(&mut State) -> T) -> Result<(T, State), Failure> {
        let (begin, mut limit) = (Instant::now(), NODE_TIMEOUT);
        loop {
            let failure = match timeout(limit, self.try_update(&change)).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(failure)) => failure,
                Err(_) => {
                    // The target may be slow on every node.
                    limit *= 2;
                    timed_out(limit / 2)
                }
            };
            if !is_transient(&failure) || begin.elapsed() >= UPDATE_TIMEOUT {
                return Err(failure);
            }
            self.node.fetch_add(1, Ordering::Relaxed);
            // Frequent logins would disturb the measurement.
            let pause =
                if failure.reconnect { begin.elapsed().clamp(POLL_INTERVAL, RENEWAL_INTERVAL) } else { POLL_INTERVAL };
            sleep(pause.mul_f64(rand::random())).await;
        }
    }

    async fn try_update<T>(&self, change: &impl Fn(&mut State) -> T) -> Result<(T, State), Failure> {
        let (target, name) =
            (self.cluster.target(self.node.load(Ordering::Relaxed) % self.cluster.len()), &self.register);
        let malformed = |cause| Failure::new("data", format!("{name} is malformed ({cause}): drop it, and load again"));
        let text = register::read(target, name).await?;
        let old: State = text.as_deref().map(serde_json::from_str).transpose().map_err(malformed)?.unwrap_or_default();
        let mut new = old.clone();
        let result = change(&mut new);
        let new_text = serde_json::to_string(&new).map_err(malformed)?;
        if new == old || register::replace(target, name, text.as_deref(), &new_text).await? {
            return Ok((result, new));
        }
        Err(Failure { retry: true, ..Failure::new("conflict", format!("other load testers keep changing {name}")) })
    }
}

/// Whether a later attempt, or another node, may succeed.
pub fn is_transient(failure: &Failure) -> bool {
    failure.retry || failure.reconnect || failure.effect == Effect::Unknown || failure.kind.starts_with('5')
}

fn refusal(other: &Holder, advice: &str) -> Failure {
    let Holder { process: Process { host, pid, .. }, workload, generator: (number, count), .. } = other;
    let verb = match other.task {
        Task::Create | Task::Fill => "loading",
        Task::Run => "running",
        Task::Drop => "cleaning",
    };
    let role = if *count > 1 { format!(" as generator {number}/{count}") } else { String::new() };
    let other = format!("another load tester (process {pid} on {host}) is {verb} {workload} on this data{role}");
    Failure::new("refused", format!("{other}. Nothing was changed. {advice}"))
}

fn lost() -> Failure {
    Failure::new(LOST, "another load tester has taken the data over, or its state was dropped, so there is no verdict")
}
