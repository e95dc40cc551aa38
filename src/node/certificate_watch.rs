//! Certificate reloading, and certificate expiry in `/health` and `/metrics`.
//!
//! The first core compares the files with what it read last. Polling also notices a swapped symbolic link, which is how
//! orchestrators renew secrets. Files that do not pass their check change nothing: the loaded certificate stays in use, and the
//! failure is reported until the files are right. Established connections are never touched.

use crate::{
    base::ids::ShardId,
    config::certificates,
    env::{Env, TaskClass, wall_seconds},
    error::Result,
    observe::metrics::{Registry, ShardRegistry},
    server::http::{Answers, LocalFuture},
    transport::{Credentials, Reloadable, authority::Validity},
};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

const POLL_EVERY: Duration = Duration::from_secs(2);
/// How often the log says that a certificate expires soon.
const REMIND_EVERY_SECONDS: u64 = 86_400;

/// A loaded certificate, under the name that `/health` and `/metrics` give it.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    pub certificate: &'static str,
    pub validity: Validity,
}

impl Expiry {
    /// The problem, from `margin` seconds before the end.
    fn problem(&self, now: u64, margin: u64) -> Option<String> {
        let (name, until) = (self.certificate, self.validity.until);
        let verb = if now > until { "expired" } else { "expires" };
        (now.saturating_add(margin) > until)
            .then(|| format!("the {name} certificate {verb} at {}", certificates::time(until)))
    }

    /// How long before its end the node is degraded. A short-lived certificate that is renewed in time never gets there.
    fn margin(&self) -> u64 {
        certificates::RENEW_BEFORE_SECONDS.min(self.validity.until.saturating_sub(self.validity.from) / 5)
    }

    fn remedy(&self) -> &'static str {
        match self.certificate {
            "authority" => {
                "Create a new authority with `distdb cert init`, add it to ca.crt on every node, then issue new certificates."
            }
            "node" => "Create a new one with `distdb cert node`. The node loads it without a restart.",
            _ => {
                "Replace the certificate and its key. The node loads them without a restart. It replaces its own self-signed one \
                 on expiry, or at a start without tls/server.crt; clients that verify it then need the new file."
            }
        }
    }
}

/// Reads and checks files at a time in seconds since the Unix epoch, and puts them to use.
type Reload = Box<dyn Fn(u64) -> Result<Vec<Expiry>> + Send>;

/// Replaces the files of an expired certificate.
type Renew = Box<dyn Fn() -> Result<()> + Send>;

/// Files that are loaded together.
struct Entry {
    name: &'static str,
    files: Vec<PathBuf>,
    reload: Reload,
    renew: Option<Renew>,
    /// Of the files that are in use.
    fingerprint: u64,
    expiries: Vec<Expiry>,
    reloads: u64,
    /// Why the files on disk are not the ones in use.
    failure: Option<String>,
}

impl Entry {
    fn poll(&mut self, now: u64) {
        let has_expired = self.expiries.iter().any(|expiry| now > expiry.validity.until);
        let renewed = self.renew.as_ref().filter(|_| has_expired).map_or(Ok(()), |renew| renew());
        let fingerprint = certificates::fingerprint(&self.files);
        if fingerprint == self.fingerprint && renewed.is_ok() {
            self.failure = None;
            return;
        }
        match renewed.and_then(|()| (self.reload)(now)) {
            Ok(expiries) => {
                tracing::info!("reloaded the {} certificate", self.name);
                (self.fingerprint, self.expiries, self.failure) = (fingerprint, expiries, None);
                self.reloads += 1;
            }
            Err(error) => {
                let failure = format!("the {} certificate was not reloaded: {}", self.name, error.message());
                if self.failure.as_ref() != Some(&failure) {
                    tracing::warn!("{failure}; the previous one stays in use");
                }
                self.failure = Some(failure);
            }
        }
    }

    fn publish(&self, metrics: &ShardRegistry) {
        let labels = [("certificate", self.name)];
        metrics
            .counter("distdb_certificate_reloads", "Times that renewed files were loaded", &labels)
            .set(self.reloads);
        let help = "1 while the files on disk are refused and the previous certificate is in use";
        metrics.gauge("distdb_certificate_reload_failed", help, &labels).set(self.failure.is_some().into());
        for Expiry { certificate, validity } in &self.expiries {
            let (name, help) = ("distdb_certificate_expiry_timestamp_seconds", "When a certificate in use expires");
            metrics.gauge(name, help, &[("certificate", certificate)]).set(validity.until as i64);
        }
    }

    fn troubles(&self, now: u64) -> impl Iterator<Item = Value> {
        let trouble = |problem: &str, remedy: &str| json!({ "core": null, "problem": problem, "remedy": remedy });
        let expiring = self
            .expiries
            .iter()
            .filter_map(move |expiry| Some(trouble(&expiry.problem(now, expiry.margin())?, expiry.remedy())));
        let remedy =
            "Correct the files. Until then the previous certificate is used, and the node would not start again.";
        expiring.chain(self.failure.as_deref().map(|failure| trouble(failure, remedy)))
    }
}

/// The certificates of one node. Clones share them.
#[derive(Clone, Default)]
pub struct CertificateWatch {
    entries: Arc<Mutex<Vec<Entry>>>,
    node: Arc<Mutex<Option<(Reloadable<Credentials>, String)>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CertificateWatch {
    /// Calls `load` now, and again whenever one of `files` changes. It gets the time in seconds since the Unix epoch.
    pub fn add<T: Send + Sync + 'static>(
        &self,
        name: &'static str,
        files: Vec<PathBuf>,
        load: impl Fn(u64) -> Result<(T, Vec<Expiry>)> + Send + 'static,
    ) -> Result<Reloadable<T>> {
        // Before loading, so that a change in between is noticed.
        let fingerprint = certificates::fingerprint(&files);
        let (value, expiries) = load(wall_seconds())?;
        let current = Reloadable::new(value);
        let replaced = current.clone();
        let reload = Box::new(move |now| {
            load(now).map(|(value, expiries)| {
                replaced.replace(value);
                expiries
            })
        });
        lock(&self.entries).push(Entry {
            name,
            files,
            reload,
            renew: None,
            fingerprint,
            expiries,
            reloads: 0,
            failure: None,
        });
        Ok(current)
    }

    /// Calls `renew` while the certificate that was added under this name is expired.
    pub fn renew_on_expiry(&self, name: &str, renew: impl Fn() -> Result<()> + Send + 'static) {
        if let Some(entry) = lock(&self.entries).iter_mut().find(|entry| entry.name == name) {
            entry.renew = Some(Box::new(renew));
        }
    }

    /// The node's credentials and the name of its cluster. The first core that asks loads them.
    pub fn node_credentials(&self, folder: &Path, node: &str) -> Result<(Reloadable<Credentials>, String)> {
        let mut loaded = lock(&self.node);
        if let Some(loaded) = &*loaded {
            return Ok(loaded.clone());
        }
        let (files, cluster) = (certificates::node_files(folder, node), certificates::load(folder, node)?.1);
        let (folder, node, expected) = (folder.to_owned(), node.to_owned(), cluster.clone());
        let credentials = self.add("node", files, move |now| {
            let credentials = certificates::reload(&folder, &node, &expected)?;
            let (own, authority) = credentials.validities(&node, now)?;
            let expiries = [("node", own), ("authority", authority)];
            Ok((credentials, expiries.map(|(certificate, validity)| Expiry { certificate, validity }).to_vec()))
        })?;
        Ok(loaded.insert((credentials, cluster)).clone())
    }

    /// Polls for as long as the core runs.
    async fn run(self, env: Env) {
        let mut next_reminder = 0;
        loop {
            env.sleep(POLL_EVERY).await;
            let (now, is_due) = (seconds(&env), seconds(&env) >= next_reminder);
            for entry in lock(&self.entries).iter_mut() {
                entry.poll(now);
                for expiry in entry.expiries.iter().filter(|_| is_due) {
                    if let Some(problem) = expiry.problem(now, certificates::RENEW_BEFORE_SECONDS) {
                        tracing::warn!("{problem}. {}", expiry.remedy());
                        next_reminder = now + REMIND_EVERY_SECONDS;
                    }
                }
            }
        }
    }

    /// Starts polling if this is the first core, and adds the certificates to the health and metrics of the core's answers.
    pub fn attach(&self, env: &Env, core: ShardId, registry: &Registry, answers: Answers) -> Answers {
        if core == ShardId(0) && !matches!(env, Env::Sim(_)) {
            env.spawn(TaskClass::Background, self.clone().run(env.clone())).detach();
        }
        let (watch, env, inner) = (self.clone(), env.clone(), answers.health);
        let health = Box::new(move |role| -> LocalFuture<Value> {
            let (watch, now, health) = (watch.clone(), seconds(&env), inner(role));
            Box::pin(async move {
                let mut health = health.await;
                watch.report(&mut health, now);
                health
            })
        });
        let (watch, first_core, inner) = (self.clone(), registry.shard(0), answers.metrics);
        let metrics = Box::new(move || {
            lock(&watch.entries).iter().for_each(|entry| entry.publish(&first_core));
            inner()
        });
        Answers { health, metrics, ..answers }
    }

    fn report(&self, health: &mut Value, now: u64) {
        let entries = lock(&self.entries);
        let expiries = || entries.iter().flat_map(|entry| &entry.expiries);
        if expiries().next().is_none() {
            return;
        }
        let describe = |expiry: &Expiry| json!({ "certificate": expiry.certificate, "until": certificates::time(expiry.validity.until) });
        health["certificates"] = expiries().map(describe).collect();
        let of_node = entries.iter().filter(|entry| entry.name == "node").flat_map(|entry| &entry.expiries);
        if let Some(until) = of_node.map(|expiry| expiry.validity.until).min() {
            health["certificate_until"] = certificates::day(until).into();
        }
        for trouble in entries.iter().flat_map(|entry| entry.troubles(now)) {
            health["status"] = "degraded".into();
            match &mut health["troubles"] {
                Value::Array(troubles) => troubles.push(trouble),
                none => *none = json!([trouble]),
            }
        }
    }
}

/// Since the Unix epoch.
pub(super) fn seconds(env: &Env) -> u64 {
    u64::try_from(env.wall_micros() / 1_000_000).unwrap_or(0)
}
