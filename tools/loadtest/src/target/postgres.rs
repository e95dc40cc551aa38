//! A server that speaks the PostgreSQL protocol: prepared statements for everything, COPY for loading.

mod batch;
pub mod sql;
mod tpcc;

use super::{
    login::{self, Login},
    records,
    statements::{self, RunsSql, TextRows},
};
use crate::{
    operation::{Answer, Failure, Group, Operation, Row},
    replication::QuorumSetting,
    tpcc::Scale,
    workload::{BALANCE_START, Plan, Tables},
};
use distdb::config::client_tls::SslMode;
use futures_util::SinkExt;
use std::{error::Error as _, fmt::Write, pin::pin, str::FromStr, sync::Arc, time::Duration};
use tokio_postgres::{
    Client, Config, Statement,
    config::{Host, SslMode as Negotiation},
    error::SqlState,
};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Text collected before it is sent to a COPY.
const COPY_CHUNK_BYTES: usize = 64 << 10;
/// Rows of one COPY while setting up.
pub const SET_UP_ROWS: u64 = 100_000;
/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Where to connect.
pub struct Postgres {
    config: Config,
    tls: MakeRustlsConnect,
    /// The idle connection of [`Postgres::sql_on_kept_connection`].
    kept: tokio::sync::Mutex<Option<Client>>,
}

/// A connection with what it has prepared.
#[derive(Clone)]
pub struct Session {
    client: Arc<Client>,
    plan: Arc<Plan>,
    statements: Vec<(&'static str, Statement)>,
}

impl Postgres {
    /// `rest` is the URL without its scheme and `login`. Without an `sslmode`, only loopback does not try TLS.
    pub fn new(rest: &str, login: &Login) -> Result<Postgres, String> {
        let url = format!("postgresql://{rest}");
        let mut config = Config::from_str(&url).map_err(|cause| format!("{url}: {}", reason(&cause)))?;
        config.application_name("loadtest").connect_timeout(CONNECT_TIMEOUT);
        config.user(login.user.as_deref().unwrap_or("postgres"));
        if let Some(password) = login.any_password()? {
            config.password(password);
        }
        let is_remote =
            config.get_hosts().iter().any(|host| matches!(host, Host::Tcp(name) if !login::is_loopback(name)));
        let mode = login.sslmode.unwrap_or(if is_remote { SslMode::Prefer } else { SslMode::Disable });
        config.ssl_mode(match mode {
            SslMode::Disable => Negotiation::Disable,
            SslMode::Prefer => Negotiation::Prefer,
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => Negotiation::Require,
        });
        Ok(Postgres { config, tls: MakeRustlsConnect::new(login.tls(mode)?), kept: Default::default() })
    }

    pub fn name(&self) -> String {
        let host = self.config.get_hosts().first().map_or("localhost".into(), |host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(path) => path.display().to_string(),
        });
        let port = self.config.get_ports().first().copied().unwrap_or(5432);
        format!("{host}:{port}/{}", self.config.get_dbname().unwrap_or("postgres"))
    }

    pub fn endpoint(&self) -> (&Config, &MakeRustlsConnect) {
        (&self.config, &self.tls)
    }

    /// If the server admits no further connection, the kept one is given up for this one.
    async fn open(&self) -> Result<Client, Failure> {
        match self.log_in().await {
            Err(failure) if failure.kind == SqlState::TOO_MANY_CONNECTIONS.code() => {
                self.kept.lock().await.take().ok_or_else(|| Failure { kind: "connect".into(), ..failure })
            }
            result => result,
        }
    }

    async fn log_in(&self) -> Result<Client, Failure> {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, self.config.connect(self.tls.clone())).await;
        let connected = connecting.map_err(|_| Failure::new("connect", "no answer").reconnect())?;
        let (client, connection) = connected.map_err(|cause| {
            let why = login::explain(cause.source().and_then(|source| source.downcast_ref()), reason(&cause));
            let limit = cause.code().filter(|code| **code == SqlState::TOO_MANY_CONNECTIONS);
            Failure::new(limit.map_or("connect", SqlState::code), why).reconnect()
        })?;
        tokio::spawn(connection); // its error also reaches the client's next request
        Ok(client)
    }

    pub async fn version(&self) -> Result<String, Failure> {
        let client = self.open().await?;
        let row = client.query_one("SELECT version()", &[]).await.map_err(|cause| failure(&cause))?;
        let version: String = row.try_get(0).map_err(|cause| failure(&cause))?;
        Ok(version.split(" on ").next().unwrap_or_default().to_string())
    }

    pub async fn load_tpcc(
        &self,
        plan: &Arc<Plan>,
        scale: Scale,
        loaded: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Failure> {
        tpcc::load(&self.connect(plan).await?, scale, self.version().await?.contains("distdb"), loaded).await
    }

    pub async fn sql(&self, statement: &str) -> Result<Vec<String>, Failure> {
        Ok(text_rows(&self.open().await?, statement).await?.concat())
    }

    /// For statements that recur during a run, when a login would disturb the measurement or find no free connection.
    pub async fn sql_on_kept_connection(&self, statement: &str) -> Result<Vec<String>, Failure> {
        let mut kept = self.kept.lock().await;
        let client = match kept.take() {
            Some(client) if !client.is_closed() => client,
            _ => self.log_in().await?,
        };
        let rows = text_rows(&client, statement).await?;
        *kept = Some(client);
        Ok(rows.concat())
    }

    pub async fn connect(&self, plan: &Arc<Plan>) -> Result<Session, Failure> {
        Ok(Session { client: Arc::new(self.open().await?), plan: plan.clone(), statements: Vec::new() })
    }
}

/// Whether rows are loaded by COPY. A namespace takes the same INSERTs as from the other targets.
pub fn copies(plan: &Plan) -> bool {
    !plan.in_records && !plan.has_crdts()
}

async fn text_rows(client: &Client, text: &str) -> Result<TextRows, Failure> {
    let messages = client.simple_query(text).await.map_err(|cause| failure(&cause))?;
    let rows = messages.iter().filter_map(|message| match message {
        tokio_postgres::SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|column| row.get(column).unwrap_or_default().into()).collect())
        }
        _ => None,
    });
    Ok(rows.collect())
}

impl RunsSql for Arc<Client> {
    async fn run_sql(&mut self, text: &str) -> Result<TextRows, Failure> {
        text_rows(self, text).await
    }
}

impl Session {
    pub async fn set(&self, (name, value): QuorumSetting) -> Result<(), Failure> {
        text_rows(&self.client, &format!("SET {name} = '{value}'")).await.map(drop)
    }

    pub async fn execute(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        let (content, number) = (self.plan.content, |id: u64| id as i64);
        let tables = self.plan.workload.tables();
        match operation {
            Operation::Read { id } if tables == Tables::Counters => self.read_counter(*id).await.map(Answer::Row),
            Operation::Increment { id } => self.increment(*id).await,
            Operation::ReadBatch { ids } => batch::read(self, ids).await,
            Operation::WriteBatch { ids, version } => batch::write(self, ids, *version).await,
            Operation::Read { id } => self.read(*id).await.map(Answer::Row),
            Operation::Insert { id } if self.plan.in_records => self.update(*id, 0).await,
            Operation::Insert { id } => {
                let payload = content.payload(*id, 0);
                let statement = self.prepared(if tables == Tables::Jobs { sql::ENQUEUE } else { sql::INSERT }).await?;
                self.written(self.client.execute(&statement, &[&number(*id), &payload]).await)
            }
            Operation::Update { id, version } => self.update(*id, *version).await,
            Operation::ReadUpdate { id, version } => {
                let row = self.read(*id).await?;
                self.update(*id, *version).await?;
                Ok(Answer::Row(row))
            }
            Operation::Scan { from, rows } if tables == Tables::Rows && !self.plan.in_records => {
                let statement = self.prepared(sql::SCAN).await?;
                let rows = self.client.query(&statement, &[&number(*from), &i64::from(*rows)]).await;
                let rows = rows.map_err(|cause| failure(&cause))?;
                rows.iter().map(row).collect::<Result<_, _>>().map(Answer::Rows)
            }
            Operation::Load { from, to } if copies(&self.plan) => {
                let plan = self.plan.clone();
                let copied = self.copy(sql::copy_statement(plan.workload.tables()), &plan, *from..*to).await;
                // COPY into a multi-leader table is not atomic.
                copied.map(Answer::Written).map_err(|it| if plan.replication.is_multi() { it.partial() } else { it })
            }
            Operation::Claim => self.claim().await,
            Operation::Aggregate => self.aggregate().await,
            Operation::Transfer { .. } => self.transfer(operation).await,
            Operation::Tpcc(transaction) => tpcc::execute(self, transaction).await,
            _ => statements::execute(&mut self.client, &self.plan, operation).await,
        }
    }

    /// Prepares a statement the first time this session uses it.
    async fn prepared(&mut self, text: &'static str) -> Result<Statement, Failure> {
        self.prepared_as(text, |plan| records::in_namespace(text, plan)).await
    }

    /// The same for a statement whose text depends on the plan.
    async fn prepared_as(
        &mut self,
        name: &'static str,
        text: impl FnOnce(&Plan) -> String,
    ) -> Result<Statement, Failure> {
        if let Some((_, statement)) = self.statements.iter().find(|(known, _)| *known == name) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(&text(&self.plan)).await.map_err(|cause| failure(&cause))?;
        self.statements.push((name, statement.clone()));
        Ok(statement)
    }

    async fn read_counter(&mut self, id: u64) -> Result<Option<Row>, Failure> {
        let statement = self.prepared(if self.plan.has_crdts() { records::GET } else { sql::COUNTER }).await?;
        let found = self
            .client
            .query_opt(&statement, &[&*batch::key(&self.plan, id)])
            .await
            .map_err(|cause| failure(&cause))?;
        found
            .map(|found| Ok(Row { id, version: unsigned(&found, found.len() - 1)?, payload: String::new() }))
            .transpose()
    }

    async fn increment(&mut self, id: u64) -> Result<Answer, Failure> {
        let statement = self.prepared(if self.plan.has_crdts() { records::INCREMENT } else { sql::INCREMENT }).await?;
        let result = self.client.execute(&statement, &[&*batch::key(&self.plan, id)]).await;
        self.written(result)
    }

    async fn read(&mut self, id: u64) -> Result<Option<Row>, Failure> {
        if self.plan.in_records {
            let (statement, key) = (self.prepared(records::GET).await?, records::key(id));
            let found = self.client.query_opt(&statement, &[&key.as_bytes()]).await.map_err(|cause| failure(&cause))?;
            return found.map(|found| records::row(id, get(&found, 0)?)).transpose();
        }
        let statement = self.prepared(sql::SELECT).await?;
        let found = self.client.query_opt(&statement, &[&(id as i64)]).await.map_err(|cause| failure(&cause))?;
        found.as_ref().map(row).transpose()
    }

    async fn update(&mut self, id: u64, version: u64) -> Result<Answer, Failure> {
        if self.plan.in_records {
            let (key, value) = (records::key(id), records::value(&self.plan.content, id, version));
            let statement = self.prepared(records::PUT).await?;
            return self.written(self.client.execute(&statement, &[&key.as_bytes(), &value.as_bytes()]).await);
        }
        let payload = self.plan.content.payload(id, version);
        let statement = self.prepared(sql::UPDATE).await?;
        self.written(self.client.execute(&statement, &[&(id as i64), &(version as i64), &payload]).await)
    }

    /// One row was written, or the row that should be there is not.
    fn written(&self, result: Result<u64, tokio_postgres::Error>) -> Result<Answer, Failure> {
        match result {
            Ok(1) => Ok(Answer::Written(1)),
            Ok(rows) => Err(Failure::new("answer", format!("{rows} rows were written instead of one"))),
            Err(cause) => Err(failure(&cause)),
        }
    }

    async fn claim(&mut self) -> Result<Answer, Failure> {
        let statement = self.prepared(sql::CLAIM).await?;
        let rows = self.client.query(&statement, &[]).await.map_err(|cause| failure(&cause))?;
        let jobs = rows.iter().map(|job| Ok(Row { id: unsigned(job, 0)?, version: 0, payload: get(job, 1)? }));
        jobs.collect::<Result<_, Failure>>().map(Answer::Rows)
    }

    async fn aggregate(&mut self) -> Result<Answer, Failure> {
        let statement = self.prepared(sql::AGGREGATE).await?;
        let rows = self.client.query(&statement, &[]).await.map_err(|cause| failure(&cause))?;
        let group = |row: &tokio_postgres::Row| {
            let c: i32 = get(row, 0)?;
            Ok(Group { c: c.into(), count: get(row, 1)?, sum_a: get(row, 2)?, max_b: get(row, 3)? })
        };
        let mut groups: Vec<Group> = rows.iter().map(group).collect::<Result<_, Failure>>()?;
        groups.sort_unstable();
        Ok(Answer::Groups(groups))
    }

    async fn transfer(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        let result = self.try_transfer(operation).await;
        if let Err(failure) = &result
            && !failure.reconnect
        {
            // The server said no; the transaction block must end before the next one.
            self.client.batch_execute("ROLLBACK").await.map_err(|_| failure.clone().reconnect())?;
        }
        result
    }

    async fn try_transfer(&mut self, operation: &Operation) -> Result<Answer, Failure> {
        let Operation::Transfer { id, source, destination, amount } = operation else {
            return Err(Failure::new("answer", "not a transfer"));
        };
        let (id, source, destination) = (*id as i64, *source as i64, *destination as i64);
        let (withdraw, deposit) = (self.prepared(sql::WITHDRAW).await?, self.prepared(sql::DEPOSIT).await?);
        let note = self.prepared(sql::NOTE).await?;
        // Nothing is done before COMMIT is sent, whatever happens on the way there.
        let before_commit = |cause: tokio_postgres::Error| {
            let failure = failure(&cause);
            Failure { effect: crate::operation::Effect::NotDone, ..failure }
        };
        self.client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.map_err(before_commit)?;
        for (statement, account) in [(&withdraw, source), (&deposit, destination)] {
            let rows = self.client.execute(statement, &[&account, amount]).await.map_err(before_commit)?;
            if rows != 1 {
                return Err(Failure::new(
                    "answer",
                    format!("account {account}: {rows} rows were written instead of one"),
                ));
            }
        }
        self.client.execute(&note, &[&id, &source, &destination, amount]).await.map_err(before_commit)?;
        self.client.batch_execute("COMMIT").await.map_err(|cause| failure(&cause))?;
        Ok(Answer::Written(3))
    }

    /// Copies rows in as text; returns how many the server took.
    async fn copy(&mut self, statement: &str, plan: &Plan, rows: std::ops::Range<u64>) -> Result<u64, Failure> {
        let expected = rows.end - rows.start;
        let sink = self.client.copy_in::<_, bytes::Bytes>(statement).await.map_err(|cause| failure(&cause))?;
        let mut sink = pin!(sink);
        let mut chunk = String::with_capacity(COPY_CHUNK_BYTES + 4096);
        for id in rows {
            write_line(&mut chunk, plan, id);
            if chunk.len() >= COPY_CHUNK_BYTES {
                let full = std::mem::replace(&mut chunk, String::with_capacity(COPY_CHUNK_BYTES + 4096));
                sink.send(full.into()).await.map_err(|cause| failure(&cause))?;
            }
        }
        sink.send(chunk.into()).await.map_err(|cause| failure(&cause))?;
        match sink.finish().await {
            Ok(taken) if taken == expected => Ok(taken),
            Ok(taken) => Err(Failure::new("answer", format!("COPY took {taken} rows of {expected}")).unknown()),
            Err(cause) => Err(failure(&cause)),
        }
    }
}

fn write_line(chunk: &mut String, plan: &Plan, id: u64) {
    // Writing to a String cannot fail.
    let _ = match plan.workload.tables() {
        Tables::Rows => writeln!(chunk, "{id}\t0\t{}", plan.content.payload(id, 0)),
        Tables::Facts => {
            let (a, b, c) = plan.content.fact(id);
            writeln!(chunk, "{id}\t{a}\t{b}\t{c}")
        }
        Tables::Jobs => writeln!(chunk, "{id}\t{}", plan.content.payload(id, 0)),
        Tables::Counters => writeln!(chunk, "{id}\t0"),
        Tables::Bank => writeln!(chunk, "{id}\t{BALANCE_START}"),
    };
}

fn get<'a, T: tokio_postgres::types::FromSql<'a>>(row: &'a tokio_postgres::Row, column: usize) -> Result<T, Failure> {
    row.try_get(column).map_err(|cause| Failure::new("answer", reason(&cause)))
}

fn unsigned(row: &tokio_postgres::Row, column: usize) -> Result<u64, Failure> {
    get::<i64>(row, column).map(|number| number as u64)
}

fn row(row: &tokio_postgres::Row) -> Result<Row, Failure> {
    Ok(Row { id: unsigned(row, 0)?, version: unsigned(row, 1)?, payload: get(row, 2)? })
}

/// What a failed request means. Without an answer from the server a write may have been done.
fn failure(cause: &tokio_postgres::Error) -> Failure {
    match cause.code() {
        Some(code) => rejection(code.code(), reason(cause)),
        None => Failure::new("lost", reason(cause)).unknown().reconnect(),
    }
}

/// What an error from the server means.
pub fn rejection(sqlstate: &str, message: String) -> Failure {
    let code = &SqlState::from_code(sqlstate);
    let mut failure = Failure::new(code.code(), message);
    failure.retry = code.code().starts_with("40") && *code != SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN;
    // The server ends the session, or says itself that it does not know.
    let ends = code.code().starts_with("57P") || code.code().starts_with("08");
    let doubtful = ends || code.code().starts_with("XX") || *code == SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN;
    failure.reconnect = ends;
    // 57P03 promises that nothing was written, and verification holds the server to it.
    if doubtful && *code != SqlState::CANNOT_CONNECT_NOW { failure.unknown() } else { failure }
}

/// The error with what lies under it.
fn reason(cause: &tokio_postgres::Error) -> String {
    use std::error::Error as _;
    match (cause.as_db_error(), cause.source()) {
        (Some(error), _) => error.message().to_string(),
        (None, Some(source)) => format!("{cause}: {source}"),
        (None, None) => cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_is_known_to_have_no_effect() {
        use crate::operation::Effect::{NotDone, Unknown};
        let effect = |code| rejection(code, String::new()).effect;
        assert_eq!(["57P03", "40001", "23505"].map(effect), [NotDone; 3]);
        assert_eq!(["57P01", "40003", "08006", "XX000"].map(effect), [Unknown; 4]);
    }

    #[test]
    fn urls() {
        let (login, rest) = Login::split("me:secret@10.0.0.1:5433/db").expect("valid");
        let target = Postgres::new(&rest, &login).expect("valid");
        assert_eq!(target.name(), "10.0.0.1:5433/db");
        assert_eq!((target.config.get_user(), target.config.get_password()), (Some("me"), Some(&b"secret"[..])));
        assert_eq!(target.config.get_ssl_mode(), Negotiation::Prefer);
    }
}
