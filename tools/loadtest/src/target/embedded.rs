//! The engine linked into this process: no socket and no protocol.
//!
//! Rows go through the key-value calls of the core that owns them ([`store`]); facts, counters and the bank go through the embedded
//! client as SQL ([`statements`]). The node lives in a folder `node` inside the folder given, and holds one data set. It starts when
//! it is first needed, and cleaning up removes its folder.

mod statements;
mod store;

use super::statements::RunsSql;
use crate::{
    operation::{Answer, Failure, Operation},
    workload::{Plan, Tables},
};
use distdb::{Error, config::NodeConfig, error::Effect, node::Node};
use std::{io::ErrorKind, path::PathBuf, sync::Arc};
use store::Store;
use tokio::sync::Mutex;

/// Rows between two reports of progress while loading.
pub const SET_UP_ROWS: u64 = 20_000;

/// A folder with a node of its own.
pub struct Embedded {
    pub folder: PathBuf,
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
    pub fn new(folder: &str) -> Result<Embedded, String> {
        if folder.is_empty() {
            return Err("embedded: needs a folder, as embedded:/tmp/loadtest".into());
        }
        Ok(Embedded { folder: folder.into(), running: Mutex::default() })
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

    async fn running(&self) -> Result<Running, Failure> {
        let mut running = self.running.lock().await;
        if let Some(running) = &*running {
            return Ok(running.clone());
        }
        let data_dir = self.data_dir();
        let node = blocking(move || Node::start(NodeConfig::embedded(data_dir))).await?;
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
    let detail = error.detail().map(|detail| format!("\n{detail}")).unwrap_or_default();
    let mut failure = Failure::new(error.state().as_str(), format!("{}{detail}", error.message()));
    failure.retry = error.is_retryable();
    match error.effect() {
        Effect::NotDone => failure,
        Effect::Unknown => failure.unknown(),
    }
}
