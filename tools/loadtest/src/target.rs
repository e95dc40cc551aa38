//! What is measured: a PostgreSQL server of any make, distdb's HTTP API or driver, the engine linked in, or etcd.
//!
//! A closed set, so an enum. Nothing here counts, retries or verifies; a session does one operation and says how it ended.

pub mod divergent;
pub mod driver;
pub mod embedded;
pub mod etcd;
#[cfg(test)]
pub mod fake;
mod login;
pub mod postgres;
mod records;
pub mod rest;

use crate::{
    operation::{Answer, Failure, Operation},
    tpcc::checks,
    workload::Plan,
};
use std::{sync::Arc, time::Duration};

/// Something to drive.
pub enum Target {
    Postgres(postgres::Postgres),
    Embedded(embedded::Embedded),
    Etcd(etcd::Etcd),
    Rest(rest::Rest),
    Driver(driver::Driver),
    #[cfg(test)]
    Fake(fake::Fake),
}

/// One client's connection.
pub enum Session {
    Postgres(Box<postgres::Session>),
    Embedded(embedded::Session),
    Etcd(etcd::Session),
    Rest(rest::Session),
    Driver(driver::Session),
    #[cfg(test)]
    Fake(fake::Fake),
}

impl Target {
    /// Understands `postgresql://…`, `http://…`, `https://…`, `distdb://…`, `etcd://…` and `embedded:FOLDER`.
    pub fn parse(url: &str) -> Result<Target, String> {
        if let Some(folder) = url.strip_prefix("embedded:") {
            return embedded::Embedded::new(folder).map(Target::Embedded);
        }
        // No error repeats the URL, which may hold a password.
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (login, rest) = login::Login::split(rest)?;
        let has_tls_options = login.sslmode.is_some();
        match scheme {
            "postgresql" | "postgres" if login.token.is_none() => {
                postgres::Postgres::new(&rest, &login).map(Target::Postgres)
            }
            "http" | "https" => rest::Rest::new(scheme == "https", &rest, &login).map(Target::Rest),
            "distdb" if login.token.is_none() && !has_tls_options => {
                driver::Driver::new(&rest, &login).map(Target::Driver)
            }
            "etcd" if login.user.is_none() && login.password.is_none() && login.token.is_none() && !has_tls_options => {
                etcd::Etcd::new(&rest).map(Target::Etcd)
            }
            "postgresql" | "postgres" => Err("token_file is for http:// and https:// targets".into()),
            "distdb" => Err("a distdb:// target takes no sslmode, sslrootcert or token_file: it has certs=DIR".into()),
            "etcd" => Err("an etcd:// target takes no credentials and no TLS".into()),
            _ => Err(
                "this is no target: give postgresql://user@host:port/database, http://host:port, https://host:port, \
                      distdb://host:port?certs=DIR or embedded:FOLDER"
                    .into(),
            ),
        }
    }

    /// How it is called in reports, without its password.
    pub fn name(&self) -> String {
        match self {
            Target::Postgres(postgres) => postgres.name(),
            Target::Embedded(embedded) => embedded.name(),
            Target::Etcd(etcd) => etcd.name(),
            Target::Rest(rest) => rest.name(),
            Target::Driver(driver) => driver.name(),
            #[cfg(test)]
            Target::Fake(fake) => fake.name.into(),
        }
    }

    /// What it says it is.
    pub async fn version(&self) -> Result<String, Failure> {
        match self {
            Target::Postgres(postgres) => postgres.version().await,
            Target::Embedded(embedded) => Ok(embedded.version()),
            Target::Etcd(_) => Ok("etcd".into()),
            Target::Rest(rest) => rest.version().await,
            Target::Driver(driver) => driver.version().await,
            #[cfg(test)]
            Target::Fake(_) => Ok("fake".into()),
        }
    }

    /// Makes the tables anew and loads what must be there before the run. `loaded` is told about rows as they are in.
    pub async fn set_up(&self, plan: &Arc<Plan>, loaded: &(dyn Fn(u64) + Sync)) -> Result<(), Failure> {
        if let Some(tpcc) = &plan.tpcc {
            let Target::Postgres(postgres) = self else {
                return Err(Failure::new("options", "tpcc needs a postgresql:// target"));
            };
            if !tpcc.reuses_tables {
                postgres.set_up(plan, loaded).await?;
            }
            return checks::begin(tpcc, self).await;
        }
        match self {
            Target::Postgres(postgres) => postgres.set_up(plan, loaded).await,
            Target::Rest(rest) => rest.set_up(plan, loaded).await,
            Target::Driver(driver) => driver.set_up(plan, loaded).await,
            Target::Embedded(_) | Target::Etcd(_) if plan.replication.mode.is_some() => {
                Err(Failure::new("options", "--replication does not apply to an embedded: or etcd:// target"))
            }
            Target::Embedded(_) if plan.workload.is_key_value() => {
                Err(Failure::new("options", "kv-get and kv-put need a postgresql://, http:// or distdb:// target"))
            }
            Target::Embedded(embedded) => embedded.set_up(plan, loaded).await,
            Target::Etcd(etcd) => etcd.set_up(plan).await,
            #[cfg(test)]
            Target::Fake(fake) => fake.set_up(plan, loaded),
        }
    }

    /// Runs a statement outside the measurement, and returns the text in its only column.
    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        match self {
            Target::Postgres(postgres) => postgres.sql(statement).await,
            Target::Rest(rest) => rest.sql(statement).await,
            Target::Driver(driver) => driver.sql(statement).await,
            Target::Embedded(_) | Target::Etcd(_) => Err(Failure::new("options", "this target takes no SQL")),
            #[cfg(test)]
            Target::Fake(fake) => Ok(fake.divergent_rows()),
        }
    }

    /// Drops the tables.
    pub async fn clean_up(&self, plan: &Arc<Plan>) -> Result<(), Failure> {
        match self {
            Target::Postgres(postgres) => postgres.clean_up(plan).await,
            Target::Embedded(embedded) => embedded.clean_up().await,
            Target::Etcd(etcd) => etcd.clean_up(plan).await,
            Target::Rest(rest) => rest.clean_up(plan).await,
            Target::Driver(driver) => driver.clean_up(plan).await,
            #[cfg(test)]
            Target::Fake(_) => Ok(()),
        }
    }

    /// Connects a client.
    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        match self {
            Target::Postgres(postgres) => Ok(Session::Postgres(Box::new(postgres.connect(plan).await?))),
            Target::Embedded(embedded) => Ok(Session::Embedded(embedded.connect(plan)?)),
            Target::Etcd(etcd) => Ok(Session::Etcd(etcd.connect(plan).await?)),
            Target::Rest(rest) => Ok(Session::Rest(rest.connect(plan).await?)),
            Target::Driver(driver) => Ok(Session::Driver(driver.connect(plan).await?)),
            #[cfg(test)]
            Target::Fake(fake) => Ok(Session::Fake(fake.connect()?)),
        }
    }
}

impl Session {
    /// Does one operation. A write that failed says whether it may have been done all the same.
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match self {
            Session::Postgres(session) => session.execute(operation).await,
            Session::Embedded(session) => session.execute(operation).await,
            Session::Etcd(session) => session.execute(operation).await,
            Session::Rest(session) => session.execute(operation).await,
            Session::Driver(session) => session.execute(operation).await,
            #[cfg(test)]
            Session::Fake(fake) => fake.execute(operation),
        }
    }

    /// As [`Session::execute`], and gives up after `limit`: the outcome is unknown then and the session of no use.
    pub async fn execute_within(&mut self, operation: &Operation, limit: Duration) -> Result<Answer, Failure> {
        match tokio::time::timeout(limit, self.execute(operation)).await {
            Ok(answer) => answer,
            Err(_) => Err(timed_out(limit)),
        }
    }
}

/// The failure of an operation that was given up after `limit`.
pub fn timed_out(limit: Duration) -> Failure {
    Failure::new("timeout", format!("no answer within {limit:?}")).unknown().reconnect()
}
