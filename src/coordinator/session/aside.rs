//! The long unnamed statement of a session that has run it.
//!
//! A client may run it again at any time, but hardly any does, and its tree and plan take many times the memory of its text. So
//! when its transaction has ended, only the text is kept. It is parsed again for whoever asks for it.

use super::{Session, admit::memory_of, prepared::Prepared};
use crate::{
    base::types::DataType,
    error::Result,
    sql::{execute::memory::Held, plan::Field},
};
use std::rc::Rc;

/// See the module.
pub(super) struct Aside {
    text: String,
    /// What the client was told.
    parameters: Vec<DataType>,
    fields: Rc<[Field]>,
    _memory: Held,
}

/// To be called when no transaction is open any more.
pub(super) fn put_unnamed_aside(session: &mut Session) {
    if session.prepared.get("").is_none_or(|prepared| !prepared.is_long_and_was_run()) {
        return;
    }
    let Some(prepared) = session.prepared.remove("") else { return };
    let text = prepared.parsed().text.clone();
    let memory = session.connection.core.shard.scratch().budget().hold(text.len());
    let (parameters, fields) = (prepared.parameters().to_vec(), prepared.shared_fields());
    session.aside = Some(Aside { text, parameters, fields, _memory: memory });
}

/// Makes it a statement again.
pub(super) async fn take_unnamed_back(session: &mut Session) -> Result<()> {
    let Some(aside) = session.aside.take() else { return Ok(()) };
    match renew(session, &aside).await {
        Ok(prepared) => {
            session.prepared.insert(String::new(), Rc::new(prepared));
            Ok(())
        }
        Err(error) => {
            session.aside = Some(aside);
            Err(error)
        }
    }
}

async fn renew(session: &Session, aside: &Aside) -> Result<Prepared> {
    let memory = memory_of(session, "", &aside.text)?;
    let oids: Vec<u32> = aside.parameters.iter().map(DataType::oid).collect();
    let prepared = Prepared::new(session, session.parse_one(&aside.text).await?, &oids).await?.keeping(memory);
    prepared.check_fields(&aside.fields)?;
    Ok(prepared)
}

#[cfg(test)]
mod tests {
    use crate::{
        Config, Node,
        base::{ids::ShardId, value::Value},
        coordinator::{Fetch, Startup},
    };

    #[test]
    fn a_long_statement_that_was_run_gives_its_memory_back_and_can_be_run_again() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(Config::embedded(folder.path())).unwrap();
        let run = node.run_on(ShardId(0), |coordinator| async move {
            let startup = Startup { user: "a".into(), database: "distdb".into(), ..Startup::default() };
            let mut session = coordinator.open_session(startup).unwrap();
            let held = || coordinator.shard().scratch().budget().used();
            let text = format!("SELECT $1::int WHERE 1 IN (1{})", ", 1".repeat(10_000));
            session.prepare("", &text, &[]).await.unwrap();
            session.end_batch().await.unwrap();
            let whole = held();
            assert!(whole > 5 * text.len(), "as long as it was not run, all of it is kept: {whole}");
            for number in 0..3 {
                session.bind("", "", vec![Value::Int4(number)]).await.unwrap();
                session.expect_sync(true);
                session.start_portal("").await.unwrap();
                let Fetch::Batch(rows) = session.fetch(0).await.unwrap() else { panic!("no rows") };
                assert_eq!(rows.row(0)[0], Value::Int4(number));
                assert!(matches!(session.fetch(0).await.unwrap(), Fetch::Complete(_)));
                session.end_batch().await.unwrap();
                assert_eq!(held(), text.len());
            }
            session.close_statement("");
            assert_eq!(held(), 0);
            assert_eq!(session.statement("").await.map(drop).unwrap_err().state().as_str(), "26000");
        });
        run.unwrap();
        node.stop().unwrap();
    }
}
