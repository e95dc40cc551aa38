//! distdb's driver: one for each URL, shared by the clients, each of which is a user of its own.
//!
//! Records and CRDTs have their own calls. Everything else goes through `Execute`. The driver chooses the nodes, so one
//! URL reaches the whole cluster.

use super::{
    login::Login,
    records,
    statements::{self, RunsSql, TextRows},
};
use crate::{
    operation::{Answer, Effect, Failure, Operation, Row},
    replication::QuorumSetting,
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

#[derive(Clone)]
pub struct Session {
    client: AsyncKvClient,
    plan: Arc<Plan>,
    /// Applies to SQL only.
    pub quorum: Option<QuorumSetting>,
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
        let certs = certs.ok_or_else(usage)?;
        let mut options = DriverOptions::load(addresses, certs, name).map_err(|error| {
            if std::path::Path::new(certs).join(format!("client-{name}.crt")).exists() {
                return error.to_string();
            }
            let command = format!("distdb cert client --certs-dir {certs} --name {name}");
            format!("{error}\nhint: create the certificate with `{command}`, or choose another with &name=CLIENT")
        })?;
        if let Some((user, password)) = login.credentials()? {
            options = options.with_password(user, password.as_str());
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

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        let result = self.client().await?.execute(statement, &[]).await.map_err(failure)?;
        Ok(result.rows.into_iter().flatten().flatten().collect())
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        let user = self.users.fetch_add(1, Ordering::Relaxed).to_string();
        let namespace = plan.written_table().strip_prefix("kv.").unwrap_or("records");
        let client = self.client().await?.user(&user).namespace(namespace);
        Ok(Session { client, plan: plan.clone(), quorum: None })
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
            Operation::Read { id } if self.plan.in_records || self.plan.has_crdts() => {
                self.get(id).await.map(Answer::Row)
            }
            Operation::Insert { id } if self.plan.in_records => self.put(id, 0).await,
            Operation::Update { id, version } => self.put(id, version).await,
            Operation::ReadUpdate { id, version } => {
                let row = self.get(id).await?;
                self.put(id, version).await.map(|_| Answer::Row(row))
            }
            Operation::Increment { id } if self.plan.has_crdts() => {
                self.client.apply_crdt(records::key(id), 1).await.map(|_| Answer::Written(1)).map_err(failure)
            }
            Operation::ReadBatch { ref ids } => {
                let keys: Vec<String> = ids.iter().copied().map(records::key).collect();
                let mut rows = Vec::with_capacity(ids.len());
                for (value, id) in self.client.get_many(keys).await.into_iter().zip(ids) {
                    rows.extend(value.map_err(failure)?.map(|value| records::into_row(*id, value)).transpose()?);
                }
                Ok(Answer::Rows(rows))
            }
            Operation::WriteBatch { ref ids, version } => {
                let pairs: Vec<_> = ids
                    .iter()
                    .map(|id| (records::key(*id), records::value(&self.plan.content, *id, version)))
                    .collect();
                Failure::of_parts(
                    self.client.put_many(pairs).await.into_iter().map(|it| it.map_err(failure)).collect(),
                )?;
                Ok(Answer::Written(ids.len() as u64))
            }
            _ => {
                let plan = self.plan.clone();
                Box::pin(statements::execute(self, &plan, operation)).await
            }
        }
    }

    async fn get(&self, id: u64) -> Result<Option<Row>, Failure> {
        let decode = |value: Vec<u8>| {
            if self.plan.has_crdts() { records::counter(id, &value) } else { records::into_row(id, value) }
        };
        self.client.get(records::key(id)).await.map_err(failure)?.map(decode).transpose()
    }

    async fn put(&self, id: u64, version: u64) -> Result<Answer, Failure> {
        let value = records::value(&self.plan.content, id, version);
        self.client.put(records::key(id), value).await.map(|_| Answer::Written(1)).map_err(failure)
    }
}

impl RunsSql for Session {
    async fn run_sql(&mut self, text: &str) -> Result<TextRows, Failure> {
        let setting = self.quorum.map(|(name, value)| format!("SET {name} = '{value}'; ")).unwrap_or_default();
        let result = self.client.execute(&(setting + text), &[]).await.map_err(failure)?;
        Ok(result.rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }
}

/// The driver reconnects by itself.
fn failure(error: distdb::Error) -> Failure {
    let effect = if error.effect() == distdb::error::Effect::Unknown { Effect::Unknown } else { Effect::NotDone };
    let (kind, message) = (error.state().to_string(), error.to_string());
    Failure { retry: error.is_retryable(), reconnect: false, kind, message, effect }
}
