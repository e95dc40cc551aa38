//! What travels with a plan depends on the catalog functions that it calls.

use distdb::{
    base::value::Value,
    catalog::Catalog,
    rpc::{
        FragmentRequest,
        codec::{
            decode, encode,
            testing::{calling, context, fragment, shown, through},
        },
    },
    sql::{
        expr::{Context, SessionFacts},
        system::SYSTEM_CATALOG,
    },
};
use std::{collections::BTreeMap, sync::Arc};

#[test]
fn a_context_takes_along_what_the_plan_reads() {
    SYSTEM_CATALOG.install();
    let catalog = Arc::new(Catalog::bootstrap(2));
    let here = FragmentRequest { context: context(&catalog), ..fragment(calling("Pi"), None) };
    let arrive = |plan, to| through(&FragmentRequest { plan, ..here.clone() }, to).map(|arrived| arrived.context);
    let plain = arrive(calling("Pi"), &catalog).unwrap();
    assert!(plain.session.settings.is_empty() && Arc::ptr_eq(&plain.session.catalog, &catalog));
    let settings = |arrived: Arc<Context>| arrived.session.settings.clone();
    assert_eq!(settings(arrive(calling("CurrentSetting"), &catalog).unwrap()), here.context.session.settings);
    assert!(settings(arrive(calling("DatabaseSize"), &catalog).unwrap()).is_empty());

    let sent = |context: &Context| {
        let context = Context { seed: 0, effects: Arc::default(), ..context.clone() };
        let session = SessionFacts { settings: BTreeMap::new(), ..(*context.session).clone() };
        shown(&Context { session: Arc::new(session), ..context })
    };
    assert_eq!(sent(&plain), sent(&here.context));
    // The long text stands in it once.
    assert!(matches!(&plain.parameters[..2], [Value::Text(a), Value::Text(b)] if Arc::ptr_eq(a, b)));
    // No two copies draw the same numbers.
    assert_ne!(arrive(calling("Pi"), &catalog).unwrap().seed, plain.seed);

    // One that nobody else has comes whole; one that is another here is told.
    let mut working = (*catalog).clone();
    working.advance();
    let changed = FragmentRequest { context: context(&Arc::new(working.clone())), ..here.clone() };
    let changed = FragmentRequest { plan: calling("TableIsVisible"), ..changed };
    assert_eq!(*through(&changed, &catalog).unwrap().context.session.catalog, working);
    let mut bytes = Vec::new();
    encode(&changed, Some(&Arc::new(working)), &mut bytes).unwrap();
    let error = decode::<FragmentRequest>(&bytes, Some(&catalog)).unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
}
