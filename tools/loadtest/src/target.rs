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
mod statements;
pub mod table_options;

use crate::{
    operation::{Answer, Failure, Operation},
    replication::{QuorumSetting, WRITE_ALL},
    script,
    workload::{Plan, Tables},
};
use std::{sync::Arc, time::Duration};

/// Tries of a statement outside the measurement, which may conflict with those of another generator.
const SET_UP_TRIES: u32 = 20;
/// SQLSTATE of a table that does not exist.
pub const UNDEFINED_TABLE: &str = "42P01";
pub const INSUFFICIENT_PRIVILEGE: &str = "42501";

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
    Script(Box<script::Session>),
    #[cfg(test)]
    Fake(fake::Fake),
}

impl Target {
    /// Understands `postgresql://…`, `http://…`, `https://…`, `distdb://…`, `etcd://…` and `embedded:FOLDER`.
    pub fn parse(url: &str, node: &embedded::NodeFlags) -> Result<Target, String> {
        if let Some(folder) = url.strip_prefix("embedded:") {
            return embedded::Embedded::new(folder, node).map(Target::Embedded);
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

    /// Fails if this kind of target cannot run the plan.
    pub fn check(&self, plan: &Plan) -> Result<(), String> {
        Err(match self {
            Target::Postgres(_) => return Ok(()),
            _ if plan.tpcc.is_some() => "tpcc needs a postgresql:// target".into(),
            Target::Embedded(_) | Target::Etcd(_) if plan.replication.mode.is_some() => {
                "--replication does not apply to an embedded: or etcd:// target".into()
            }
            Target::Embedded(_) if !plan.is_alone() => "--generator: only one process can open an embedded node".into(),
            Target::Etcd(_) if matches!(plan.workload.tables(), Tables::Bank | Tables::Facts | Tables::Jobs) => {
                format!("{} needs SQL, which etcd does not have", plan.workload.name())
            }
            Target::Etcd(_) if plan.batch > etcd::BATCH_MAX => {
                format!("--batch: etcd takes at most {}", etcd::BATCH_MAX)
            }
            Target::Rest(_) if plan.pipeline > 1 => {
                "--pipeline: an HTTP client has one request in flight, so raise --clients instead".into()
            }
            _ => return Ok(()),
        })
    }

    /// Whether it keeps the rows of this plan as records of a namespace.
    pub fn uses_records(&self, plan: &Plan) -> bool {
        match self {
            Target::Postgres(_) => plan.workload.is_key_value(),
            Target::Rest(_) | Target::Driver(_) => plan.workload.tables() == Tables::Rows,
            _ => false,
        }
    }

    /// [`Target::create`], then [`Target::fill`].
    pub async fn set_up(&self, plan: &Arc<Plan>, loaded: &(dyn Fn(u64) + Sync)) -> Result<(), Failure> {
        self.create(plan).await?;
        self.fill(plan, loaded).await
    }

    /// Drops the data set, and creates it empty.
    pub async fn create(&self, plan: &Arc<Plan>) -> Result<(), Failure> {
        self.clean_up(plan).await?;
        match self {
            Target::Embedded(_) if plan.workload.tables() == Tables::Rows => Ok(()),
            Target::Etcd(_) => Ok(()),
            _ => self.run_all(statements::creations(plan)).await,
        }
    }

    /// Loads the rows that this generator is to load. `loaded` receives their count.
    pub async fn fill(&self, plan: &Arc<Plan>, loaded: &(dyn Fn(u64) + Sync)) -> Result<(), Failure> {
        let step = match (self, &plan.tpcc) {
            (Target::Postgres(postgres), Some(tpcc)) => return postgres.load_tpcc(plan, tpcc.scale, loaded).await,
            (Target::Postgres(_), _) if postgres::copies(plan) => postgres::SET_UP_ROWS,
            (Target::Embedded(_), _) => embedded::SET_UP_ROWS,
            #[cfg(test)]
            (Target::Fake(fake), _) => return fake.fill(plan),
            _ => statements::insert_rows(plan),
        };
        let ids = if plan.workload.loads_in_parts() { plan.own.clone() } else { 0..plan.loaded };
        let mut session = self.connect_with(plan, WRITE_ALL).await?;
        for from in ids.clone().step_by(step as usize) {
            let to = (from + step).min(ids.end);
            retrying(async || session.execute(&Operation::Load { from, to }).await).await?;
            loaded(to - ids.start);
        }
        match self {
            Target::Embedded(_) | Target::Etcd(_) => Ok(()),
            // No run is to be measured with the plans of an empty table.
            _ => self.run_all(statements::analysis(plan)).await,
        }
    }

    /// Runs statements outside the measurement, each as a transaction that is repeated after a conflict.
    pub async fn run_all(&self, statements: impl IntoIterator<Item = String>) -> Result<(), Failure> {
        for statement in statements {
            retrying(async || self.sql(&statement).await).await?;
        }
        Ok(())
    }

    /// Runs a statement outside the measurement, and returns the text in its only column.
    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        match self {
            Target::Postgres(postgres) => postgres.sql(statement).await,
            Target::Rest(rest) => rest.sql(statement).await,
            Target::Driver(driver) => driver.sql(statement).await,
            Target::Embedded(embedded) => embedded.sql(statement).await,
            Target::Etcd(_) => Err(Failure::new("options", "this target takes no SQL")),
            #[cfg(test)]
            Target::Fake(fake) => Ok(fake.divergent_rows()),
        }
    }

    /// Drops the tables.
    pub async fn clean_up(&self, plan: &Arc<Plan>) -> Result<(), Failure> {
        match self {
            Target::Embedded(embedded) => embedded.clean_up().await,
            Target::Etcd(etcd) => etcd.clean_up(plan).await,
            Target::Postgres(_) | Target::Rest(_) | Target::Driver(_) => self.run_all(statements::removals(plan)).await,
            #[cfg(test)]
            Target::Fake(fake) => fake.clean_up(),
        }
    }

    /// Stops a node in this process, so that another process can open its folder.
    pub async fn close(&self) -> Result<(), Failure> {
        if let Target::Embedded(embedded) = self { embedded.stop().await } else { Ok(()) }
    }

    /// Connects a client that has its own quorum, if the table is a multi-leader one.
    pub async fn connect_with(&self, plan: &Arc<Plan>, quorum: QuorumSetting) -> Result<Session, Failure> {
        let mut session = self.connect(plan).await?;
        match &mut session {
            _ if !plan.replication.is_multi() => {}
            Session::Postgres(session) => session.set(quorum).await?,
            Session::Rest(session) => session.quorum = Some(quorum),
            Session::Driver(session) => session.quorum = Some(quorum),
            _ => {}
        }
        Ok(session)
    }

    /// The cores on which the clients run; none if they connect instead.
    pub async fn client_cores(&self, plan: &Arc<Plan>) -> Result<Vec<embedded::local::Core>, Failure> {
        match self {
            Target::Embedded(embedded) if plan.workload.tables() == Tables::Rows => embedded.client_cores(plan).await,
            _ => Ok(Vec::new()),
        }
    }

    /// Connects a client.
    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        match self {
            Target::Postgres(postgres) => Ok(match &plan.scripts {
                Some(scripts) => Session::Script(Box::new(script::Session::connect(postgres, scripts.clone()).await?)),
                None => Session::Postgres(Box::new(postgres.connect(plan).await?)),
            }),
            Target::Embedded(embedded) => Ok(Session::Embedded(embedded.connect(plan).await?)),
            Target::Etcd(etcd) => Ok(Session::Etcd(etcd.connect(plan).await?)),
            Target::Rest(rest) => Ok(Session::Rest(rest.connect(plan).await?)),
            Target::Driver(driver) => Ok(Session::Driver(driver.connect(plan).await?)),
            #[cfg(test)]
            Target::Fake(fake) => Ok(Session::Fake(fake.connect()?)),
        }
    }
}

impl Session {
    /// Another handle on the same connection, if that can have several requests in flight.
    pub fn share(&self) -> Option<Session> {
        match self {
            Session::Postgres(session) => Some(Session::Postgres(session.clone())),
            Session::Etcd(session) => Some(Session::Etcd(session.clone())),
            Session::Driver(session) => Some(Session::Driver(session.clone())),
            Session::Embedded(_) | Session::Rest(_) | Session::Script(_) => None,
            #[cfg(test)]
            Session::Fake(fake) => Some(Session::Fake(fake.clone())),
        }
    }

    /// Does one operation. A write that failed says whether it may have been done all the same.
    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        match self {
            Session::Postgres(session) => session.execute(operation).await,
            Session::Embedded(session) => session.execute(operation).await,
            Session::Etcd(session) => session.execute(operation).await,
            Session::Rest(session) => session.execute(operation).await,
            Session::Driver(session) => session.execute(operation).await,
            Session::Script(session) => session.execute(operation).await,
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

async fn retrying<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..SET_UP_TRIES {
        match attempt().await {
            Err(failure) if failure.retry => {
                tokio::time::sleep(Duration::from_millis(rand::random_range(10..200))).await
            }
            result => return result,
        }
    }
    attempt().await
}

/// The failure of an operation that was given up after `limit`.
pub fn timed_out(limit: Duration) -> Failure {
    Failure::new("timeout", format!("no answer within {limit:?}")).unknown().reconnect()
}
