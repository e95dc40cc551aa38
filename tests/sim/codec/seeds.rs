//! Encoded messages for the fuzzers.

use super::plans::fragments;
use crate::any_bytes;
use distdb::{
    base::generate::Generator,
    catalog::Catalog,
    rpc::{
        FragmentRequest,
        codec::{
            Message, encode,
            testing::{batch, calling, context, fragment, requests, responses, summary},
        },
    },
};
use std::sync::Arc;

/// Messages of every kind, with names: what fuzzing begins with.
pub(crate) fn samples() -> Vec<(String, Vec<u8>)> {
    fn sample<T: Message>(name: impl Into<String>, message: &T, catalog: &Arc<Catalog>) -> (String, Vec<u8>) {
        let mut bytes = Vec::new();
        encode(message, Some(catalog), &mut bytes).unwrap();
        (name.into(), bytes)
    }
    let (random, catalog) = (&mut Generator::new(3), Arc::new(any_bytes::catalog()));
    let mut all = vec![
        sample("batch", &batch(random, 5), &catalog),
        sample("summary", &Ok(Box::new(summary())), &catalog),
        sample("context", &FragmentRequest { context: context(&catalog), ..fragment(calling("Pi"), None) }, &catalog),
    ];
    for (number, request) in requests(random).iter().enumerate() {
        all.push(sample(format!("request-{number}"), request, &catalog));
    }
    for (number, response) in responses(random).iter().enumerate() {
        all.push(sample(format!("answer-{number}"), response, &catalog));
    }
    let statements =
        "SELECT b, count(*), sum(c), max(d) FROM t WHERE a > 5 AND b LIKE 'x%' GROUP BY b ORDER BY 2 DESC LIMIT 3;
        SELECT x.a, y.b FROM t x JOIN t y ON x.a = y.id WHERE x.id IN (1, 2, 3) OR (y.e)[1] = 7;
        UPDATE t SET a = a + 1, b = upper(b) WHERE id = 4 RETURNING *; DELETE FROM t WHERE id < 9";
    for (number, parsed) in distdb::sql::parse::script(statements).unwrap().iter().enumerate() {
        let statement = any_bytes::prepare(parsed, &catalog).unwrap();
        all.extend(fragments(&statement).iter().map(|sent| sample(format!("fragment-{number}"), sent, &catalog)));
    }
    all
}
