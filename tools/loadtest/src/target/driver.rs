//! distdb's driver: one for each URL, shared by the clients, each of which is a user of its own.
//!
//! It measures `Get` and `Put`. Setting up, verifying and cleaning up go through `Execute`. The driver chooses the nodes, so one
//! URL reaches the whole cluster.

use super::{
    login::{DEFAULT_USER, Login},
    records,
};
use crate::{
    operation::{Answer, Effect, Failure, Operation},
    workload::Plan,
};
use distdb::client::{AsyncKvClient, DriverOptions};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// Some nodes or routers, and a client certificate.
pub struct Driver {
    addresses: String,
    options: DriverOptions,
    connected: OnceLock<AsyncKvClient>,
    users: AtomicU64,
}

pub struct Session {
    client: AsyncKvClient,
    plan: Arc<Plan>,
}

impl Driver {
    /// Takes `host:port?certs=DIR&name=CLIENT`; the name is `client` by default.
    pub fn new(url: &str, login: &Login) -> Result<Driver, String> {
        let usage = || format!("distdb://{url}: give distdb://host:port?certs=DIR, optionally with &name=CLIENT");
        let (addresses, query) = url.split_once('?').ok_or_else(usage)?;
        let (mut certs, mut name) = (None, "client");
        for parameter in query.split('&') {
            match parameter.split_once('=') {
                Some(("certs", value)) => certs = Some(value),
                Some(("name", value)) => name = value,
                _ => return Err(usage()),
            }
        }
        let mut options =
            DriverOptions::load(addresses, certs.ok_or_else(usage)?, name).map_err(|it| it.to_string())?;
        if let Some(password) = login.any_password()? {
            options = options.with_password(login.user.as_deref().unwrap_or(DEFAULT_USER), password.as_str());
        }
        Ok(Driver { addresses: addresses.into(), options, connected: OnceLock::new(), users: AtomicU64::new(0) })
    }

    pub fn name(&self) -> String {
        format!("distdb://{}", self.addresses)
    }

    pub async fn version(&self) -> Result<String, Failure> {
        let version = self.sql("SELECT version()").await?.concat();
        Ok(version.split(" on ").next().unwrap_or_default().to_string())
    }

    pub async fn set_up(&self, plan: &Plan, loaded: &(dyn Fn(u64) + Sync)) -> Result<(), Failure> {
        if !plan.workload.is_key_value() {
            return Err(Failure::new("options", "a distdb:// target takes the workloads kv-get and kv-put only"));
        }
        self.clean_up(plan).await?;
        for (insert, rows) in records::loads(plan) {
            self.sql(&insert).await?;
            loaded(rows);
        }
        Ok(())
    }

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        let result = self.client().await?.execute(statement, &[]).await.map_err(failure)?;
        Ok(result.rows.into_iter().flatten().flatten().collect())
    }

    pub async fn clean_up(&self, plan: &Plan) -> Result<(), Failure> {
        self.sql(&records::clean_up(plan)).await.map(drop)
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        let user = self.users.fetch_add(1, Ordering::Relaxed).to_string();
        let client = self.client().await?.user(&user).namespace(plan.written_table().trim_start_matches("kv."));
        Ok(Session { client, plan: plan.clone() })
    }

    async fn client(&self) -> Result<&AsyncKvClient, Failure> {
        if let Some(client) = self.connected.get() {
            return Ok(client);
        }
        let connecting = AsyncKvClient::connect(self.options.clone()).await;
        let client = connecting.map_err(|error| Failure::new("connect", error.to_string()).reconnect())?;
        Ok(self.connected.get_or_init(|| client))
    }
}

impl Session {
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match *operation {
            Operation::Read { id } => {
                let value = self.client.get(records::key(id)).await.map_err(failure)?;
                value.map(|value| records::row(id, &value)).transpose().map(Answer::Row)
            }
            Operation::Update { id, version } => {
                let value = records::value(&self.plan.content, id, version);
                self.client.put(records::key(id), value).await.map(|_| Answer::Written(1)).map_err(failure)
            }
            Operation::Scan { from, rows } => {
                let result = self.client.execute(&records::scan(&self.plan, from, rows), &[]).await.map_err(failure)?;
                let rows = result.rows.iter().map(|row| match &row[..] {
                    [Some(key), Some(value)] => records::scanned(key, value),
                    _ => Err(Failure::new("answer", "a row that is no key with a value")),
                });
                rows.collect::<Result<_, _>>().map(Answer::Rows)
            }
            _ => Err(Failure::new("options", "the driver target has no such operation")),
        }
    }
}

/// The driver reconnects by itself.
fn failure(error: distdb::Error) -> Failure {
    let effect = if error.effect() == distdb::error::Effect::Unknown { Effect::Unknown } else { Effect::NotDone };
    let (kind, message) = (error.state().to_string(), error.to_string());
    Failure { retry: error.is_retryable(), reconnect: false, kind, message, effect }
}
