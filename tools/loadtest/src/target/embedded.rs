//! The engine linked into this process: no socket and no protocol.
//!
//! Rows go through the key-value calls of the core that owns them ([`local`], [`store`]); the other data sets go through the embedded
//! client as SQL ([`statements`]). The node lives in a folder `node` inside the folder given, and holds one data set. It starts when
//! it is first needed, and cleaning up removes its folder.

pub mod local;
mod statements;
mod store;

use super::statements::RunsSql;
use crate::{
    operation::{Answer, Failure, Operation},
    workload::{Plan, Tables},
};
use distdb::{
    Error,
    config::{self, Cpus, Machine, NodeConfig},
    error::Effect,
    node::{Node, folder::Identity},
};
use std::{io::ErrorKind, path::PathBuf, sync::Arc};
use store::Store;
use tokio::sync::Mutex;

/// Rows between two reports of progress while loading.
pub const SET_UP_ROWS: u64 = 20_000;

#[derive(Clone, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Embedded node")]
pub struct NodeFlags {
    /// Cores (shards) of the node [default: as loaded, or else one for each CPU]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    cores: Option<u16>,
    /// Memory of the node, as 512MiB or 4GiB [default: half of the machine's]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<u64>,
    /// CPUs that its cores are pinned to, as 4-7 or 0,2, or none [default: the first ones]
    #[arg(long, value_name = "LIST", value_parser = cpus)]
    cpus: Option<Cpus>,
}

fn size(text: &str) -> Result<u64, String> {
    config::parse_bytes(text).ok_or_else(|| "give a size, as 512MiB or 4GiB".into())
}

fn cpus(text: &str) -> Result<Cpus, String> {
    text.parse().map_err(|error| failure(error).message)
}

/// A folder with a node of its own.
pub struct Embedded {
    pub folder: PathBuf,
    flags: NodeFlags,
    running: Mutex<Option<Running>>,
}

#[derive(Clone)]
struct Running {
    node: Arc<Node>,
    store: Store,
}

/// A client of it.
pub enum Session {
    Rows(store::Session),
    Statements(Box<statements::Session>, Arc<Plan>),
}

impl Embedded {
    pub fn new(folder: &str, flags: &NodeFlags) -> Result<Embedded, String> {
        if folder.is_empty() {
            return Err("embedded: needs a folder, as embedded:/tmp/loadtest".into());
        }
        let embedded = Embedded { folder: folder.into(), flags: flags.clone(), running: Mutex::default() };
        // Wrong flags must fail before a load drops anything. Without --cores, the folder may have as few as one.
        let config = NodeConfig { cores: flags.cores.map_or(1, usize::from), ..embedded.config() };
        config.check().map_err(|error| failure(error).message)?;
        if let Cpus::List(listed) = &config.cpus {
            let available =
                distdb::env::cpu::available().map_err(|cause| format!("cannot read the list of CPUs: {cause}"))?;
            if let Some(cpu) = listed.iter().find(|cpu| !available.contains(cpu)) {
                return Err(format!(
                    "--cpus: this process may not run on CPU {cpu}, only on {}",
                    Cpus::List(available)
                ));
            }
        }
        Ok(embedded)
    }

    /// Fails if the flags do not fit the new node that a load makes, which may have more cores than the present one.
    pub fn check_new_node(&self) -> Result<(), Failure> {
        let mut config = self.config();
        if let (None, Some(Cpus::List(listed))) = (self.flags.cores, &self.flags.cpus) {
            config.cores = config.cores.min(listed.len());
        }
        config.check().map_err(failure)
    }

    fn config(&self) -> NodeConfig {
        let mut config = NodeConfig::embedded(self.data_dir());
        if let Some(cores) = self.flags.cores {
            (config.cores, config.cores_are_explicit) = (cores.into(), true);
        }
        config.memory_bytes = self.flags.memory.unwrap_or_else(|| Machine::read().memory_for(config.cores));
        config.cpus = self.flags.cpus.clone().unwrap_or_default();
        config
    }

    pub fn name(&self) -> String {
        format!("embedded:{}", self.folder.display())
    }

    pub fn version(&self) -> String {
        "distdb, in this process".into()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("node")
    }

    /// With another number of cores, the node would move rows away from their clients during the measurement.
    async fn check_cores(&self) -> Result<(), Failure> {
        let (Some(cores), folder) = (self.flags.cores, self.data_dir()) else { return Ok(()) };
        let read =
            move || distdb::env::glommio::block_on(move |env| async move { Identity::read(&env, &folder).await });
        // The node itself reports a folder that it cannot read.
        match blocking(read).await {
            Ok(Identity { shards, .. }) if shards != cores => {
                let message = format!("the data was loaded with --cores {shards}: leave out --cores, or load it again");
                Err(Failure::new("options", message))
            }
            _ => Ok(()),
        }
    }

    async fn running(&self) -> Result<Running, Failure> {
        let mut running = self.running.lock().await;
        if let Some(running) = &*running {
            return Ok(running.clone());
        }
        self.check_cores().await?;
        let config = self.config();
        let node = blocking(move || Node::start(config)).await?;
        let store = Store::open(&node).map_err(failure)?;
        Ok(running.insert(Running { node: Arc::new(node), store }).clone())
    }

    pub async fn stop(&self) -> Result<(), Failure> {
        let running = self.running.lock().await.take();
        blocking(move || {
            drop(running); // the last handle stops the node
            Ok(())
        })
        .await
    }

    /// Stops the node and removes its folder.
    pub async fn clean_up(&self) -> Result<(), Failure> {
        self.stop().await?;
        match std::fs::remove_dir_all(self.data_dir()) {
            Err(cause) if cause.kind() != ErrorKind::NotFound => {
                Err(Failure::new("connect", format!("cannot remove {}: {cause}", self.data_dir().display())))
            }
            _ => Ok(()),
        }
    }

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        let client = self.running().await?.node.client().map_err(failure)?;
        Ok(statements::Session::new(client).run_sql(statement).await?.concat())
    }

    /// The cores that can run the clients of a plan on rows; none if batches have to span cores.
    pub async fn client_cores(&self, plan: &Arc<Plan>) -> Result<Vec<local::Core>, Failure> {
        let (running, plan) = (self.running().await?, plan.clone());
        blocking(move || Ok(local::cores(&running, &plan))).await
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        let running = self.running().await?;
        if plan.workload.tables() == Tables::Rows {
            return Ok(Session::Rows(running.store.session(plan)));
        }
        let client = running.node.client().map_err(failure)?;
        Ok(Session::Statements(Box::new(statements::Session::new(client)), plan.clone()))
    }
}

impl Session {
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match self {
            Session::Rows(session) => session.execute(operation).await,
            Session::Statements(session, plan) => super::statements::execute(&mut **session, plan, operation).await,
        }
    }
}

/// Runs a call that waits, off the threads that drive the clients.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> distdb::Result<T> + Send + 'static) -> Result<T, Failure> {
    match tokio::task::spawn_blocking(call).await {
        Ok(result) => result.map_err(failure),
        Err(panic) => Err(Failure::new("panic", panic.to_string()).unknown()),
    }
}

/// What an error of the engine means here.
fn failure(error: Error) -> Failure {
    let lines: Vec<&str> = [Some(error.message()), error.detail(), error.hint()].into_iter().flatten().collect();
    let mut failure = Failure::new(error.state().as_str(), lines.join("\n"));
    failure.retry = error.is_retryable();
    match error.effect() {
        Effect::NotDone => failure,
        Effect::Unknown => failure.unknown(),
    }
}
