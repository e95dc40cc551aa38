//! SQL through the embedded client.

use super::{blocking, failure};
use crate::{
    operation::Failure,
    target::statements::{RunsSql, TextRows},
};
use distdb::{Client, Row};

/// A client, which a blocking thread borrows for each call.
pub struct Session {
    client: Option<Client>,
}

impl RunsSql for Session {
    async fn run_sql(&mut self, text: &str) -> Result<TextRows, Failure> {
        let text = text.to_string();
        if !text.starts_with("BEGIN") {
            return self.call(move |client| client.query(&text, &[])?.iter().map(texts).collect()).await;
        }
        let result = self.call(move |client| client.execute_script(&text)).await;
        if let Err(failure) = &result {
            self.call(|client| client.execute_script("ROLLBACK")).await.map_err(|_| failure.clone().reconnect())?;
        }
        result.map(|()| Vec::new())
    }
}

impl Session {
    pub fn new(client: Client) -> Session {
        Session { client: Some(client) }
    }

    async fn call<T: Send + 'static>(
        &mut self,
        call: impl FnOnce(&mut Client) -> distdb::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let gone = || Failure::new("lost", "the client was given up during a call").reconnect();
        let mut client = self.client.take().ok_or_else(gone)?;
        let (client, outcome) = blocking(move || {
            let outcome = call(&mut client);
            Ok((client, outcome))
        })
        .await?;
        self.client = Some(client);
        outcome.map_err(failure)
    }
}

/// The tester's queries return only integers and text.
fn texts(row: &Row) -> distdb::Result<Vec<String>> {
    let text = |column| row.get_at::<i64>(column).map(|it| it.to_string()).or_else(|_| row.get_at::<String>(column));
    (0..row.values().len()).map(text).collect()
}
