//! Where each kind of target stores the state of a data set: one text that is changed by compare-and-set.
//!
//! It is the row of a table, a key of etcd, or a file beside an embedded node. Unlike an advisory lock, it reaches every node of a
//! cluster over every protocol, and outlasts a connection.

use crate::{
    operation::Failure,
    target::{Target, UNDEFINED_TABLE, embedded::Embedded},
};
use bytes::Bytes;
use std::{fs, io};

const FILE: &str = "loadtest-state.json";
/// SQLSTATEs that say that another tester has created or dropped the table at the same time.
const RACES: [&str; 4] = [UNDEFINED_TABLE, "42P07", "42710", "23505"];

pub fn name(data_set: &str) -> String {
    format!("loadtest_state_{data_set}")
}

pub async fn read(target: &Target, name: &str) -> Result<Option<String>, Failure> {
    match target {
        Target::Embedded(embedded) => read_file(embedded).map_err(file_failure),
        Target::Etcd(etcd) => {
            Ok(etcd.open().await?.get(bytes(name)).await?.map(|text| String::from_utf8_lossy(&text).into()))
        }
        #[cfg(test)]
        Target::Fake(fake) => Ok(fake.register.lock().expect("no panic").clone()),
        _ => match sql(target, &format!("SELECT state FROM {name} WHERE id = 1")).await {
            Err(failure) if failure.kind == UNDEFINED_TABLE => Ok(None),
            result => Ok(result?.pop()),
        },
    }
}

/// Stores `new` if the register holds `old`, and returns whether it did.
pub async fn replace(target: &Target, name: &str, old: Option<&str>, new: &str) -> Result<bool, Failure> {
    match target {
        Target::Embedded(embedded) => replace_file(embedded, old, new).map_err(file_failure),
        Target::Etcd(etcd) => etcd.open().await?.compare_and_set(bytes(name), old.map(bytes), bytes(new)).await,
        #[cfg(test)]
        Target::Fake(fake) => {
            let mut stored = fake.register.lock().expect("no panic");
            Ok((stored.as_deref() == old).then(|| stored.replace(new.into())).is_some())
        }
        _ => match replace_row(target, name, old, new).await {
            Err(failure) if RACES.contains(&failure.kind.as_str()) => Ok(false),
            result => result,
        },
    }
}

pub async fn remove(target: &Target, name: &str) -> Result<(), Failure> {
    match target {
        Target::Embedded(embedded) => fs::remove_file(embedded.folder.join(FILE)).map_err(file_failure),
        Target::Etcd(etcd) => etcd.open().await?.delete(bytes(name)).await,
        #[cfg(test)]
        Target::Fake(fake) => {
            *fake.register.lock().expect("no panic") = None;
            Ok(())
        }
        _ => target.run_all([format!("DROP TABLE IF EXISTS {name}")]).await,
    }
}

async fn replace_row(target: &Target, name: &str, old: Option<&str>, new: &str) -> Result<bool, Failure> {
    let literal = |text: &str| format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
    let statement = match old {
        Some(old) => format!("UPDATE {name} SET state = {} WHERE id = 1 AND state = {}", literal(new), literal(old)),
        None => {
            sql(target, &format!("CREATE TABLE IF NOT EXISTS {name} (id int PRIMARY KEY, state text NOT NULL)"))
                .await?;
            format!("INSERT INTO {name} VALUES (1, {})", literal(new))
        }
    };
    Ok(!sql(target, &format!("{statement} RETURNING id")).await?.is_empty())
}

async fn sql(target: &Target, statement: &str) -> Result<Vec<String>, Failure> {
    match target {
        Target::Postgres(postgres) => postgres.sql_on_kept_connection(statement).await,
        _ => target.sql(statement).await,
    }
}

/// The file also marks the node as the tester's own, which it may remove.
fn read_file(embedded: &Embedded) -> io::Result<Option<String>> {
    match fs::read_to_string(embedded.folder.join(FILE)) {
        Ok(text) => Ok(Some(text)),
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(cause),
        Err(_) if embedded.data_dir().exists() => Err(io::Error::other(format!(
            "{} exists without {FILE} beside it: remove it yourself, or give another folder",
            embedded.data_dir().display()
        ))),
        Err(_) => Ok(None),
    }
}

fn replace_file(embedded: &Embedded, old: Option<&str>, new: &str) -> io::Result<bool> {
    fs::create_dir_all(&embedded.folder)?;
    let folder = fs::File::open(&embedded.folder)?;
    folder.lock()?;
    if read_file(embedded)?.as_deref() != old {
        return Ok(false);
    }
    let path = embedded.folder.join(FILE);
    fs::write(path.with_extension("new"), new)?;
    fs::rename(path.with_extension("new"), path).map(|()| true)
}

fn file_failure(cause: io::Error) -> Failure {
    Failure::new("folder", cause.to_string())
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
