use super::{testing::*, *};
use crate::{
    base::{
        batch::{Column, ColumnData},
        generate::Generator,
        ids::{ShardId, TabletId},
        limits,
        sqlstate::SqlState,
        text::parse_hexadecimal,
        types::{DataType, TypeKind},
        value::Value,
    },
    env::queue,
    error::Error,
    rpc::{
        Reread,
        calls::{self, CoreRequest, FragmentCall, NodeLocal, TabletRequest},
        mailbox::{Answer, Ask, Parcel},
    },
    sql::{
        expr::{Expr, function::AggregateFunction},
        plan::{Gather, Node, Targets},
    },
};

/// The bytes of a message are those of the message that is read from them.
fn same_again<T: Message>(message: &T) -> Vec<u8> {
    let catalog = Arc::new(Catalog::bootstrap(2));
    let (mut bytes, mut again) = (Vec::new(), Vec::new());
    encode(message, Some(&catalog), &mut bytes).unwrap();
    encode(&decode::<T>(&bytes, Some(&catalog)).unwrap(), Some(&catalog), &mut again).unwrap();
    assert_eq!(bytes.len(), again.len());
    bytes
}

/// Makes a batch what it arrives as: the bytes of a NUMERIC column with nothing but NULLs do not tell its type.
fn forget_type_of_null_numbers(batch: &mut Batch) {
    for column in &mut batch.columns {
        if matches!(column.data, ColumnData::Decimal(_)) && column.values().all(|value| value.is_null()) {
            column.data = ColumnData::Values(vec![Value::Null; batch.rows]);
        }
    }
}

#[test]
fn requests_and_answers_come_back() {
    for seed in 0..50 {
        let random = &mut Generator::new(seed);
        for request in requests(random) {
            let bytes = same_again(&request);
            let catalog = Arc::new(Catalog::bootstrap(2));
            match (&request, decode::<Request>(&bytes, Some(&catalog)).unwrap()) {
                (
                    Request::Tablet(TabletRequest::BufferWrites(sent)),
                    Request::Tablet(TabletRequest::BufferWrites(back)),
                ) => {
                    assert_eq!((&sent.writes, sent.lock_timeout), (&back.writes, back.lock_timeout));
                    assert_eq!(sent.tables, back.tables);
                }
                (Request::Tablet(TabletRequest::Load(sent)), Request::Tablet(TabletRequest::Load(back))) => {
                    assert!(sent.writes.iter().eq(back.writes.iter()));
                }
                (
                    Request::Core(CoreRequest::InstallCatalog(sent)),
                    Request::Core(CoreRequest::InstallCatalog(back)),
                ) => {
                    assert_eq!(sent.catalog, back.catalog);
                }
                (Request::Core(CoreRequest::AddRowCounts(sent)), Request::Core(CoreRequest::AddRowCounts(back))) => {
                    assert_eq!(sent.counts, back.counts);
                }
                (
                    Request::Fragment(FragmentCall::ValidateReads(sent)),
                    Request::Fragment(FragmentCall::ValidateReads(back)),
                ) => {
                    let scans = |read: &Reread| match read {
                        Reread::Key(key) => shown(key),
                        Reread::Scans { plan, context } => {
                            shown(&(plan, &context.parameters, &context.statement_micros))
                        }
                    };
                    assert!(sent.reads.iter().map(scans).eq(back.reads.iter().map(scans)));
                }
                _ => {}
            }
        }
        for mut response in responses(random) {
            let catalog = Arc::default();
            let arrived = through(&response, &catalog).unwrap();
            if let Ok(Response::Fragment(calls::FragmentReply::ReadShort(Some(batches)))) = &mut response {
                batches.iter_mut().for_each(forget_type_of_null_numbers);
            }
            assert_eq!(shown(&arrived), shown(&response));
        }
        let end = Ok(Box::new(summary()));
        assert_eq!(shown(&through(&end, &Arc::default()).unwrap()), shown(&end));
    }
}

#[test]
fn errors_keep_all_they_say() {
    let (sent, answer) = (error(), Err::<Response, Error>(error()));
    let arrived = through(&answer, &Arc::default()).unwrap().unwrap_err();
    let told = |error: &Error| {
        let texts = [error.detail(), error.hint(), error.context(), error.schema(), error.table(), error.column()];
        let more = [error.constraint(), error.data_type(), Some(error.message())];
        let texts: Vec<_> = texts.into_iter().chain(more).map(|text| text.map(str::to_owned)).collect();
        (
            texts,
            error.state(),
            error.position(),
            error.effect(),
            error.is_stale_snapshot(),
            error.key().map(<[u8]>::to_vec),
            error.row(),
        )
    };
    assert_eq!(told(&arrived), told(&sent));
    assert_eq!(std::error::Error::source(&arrived).unwrap().to_string(), "the cause: its cause");
}

#[test]
fn batches_of_all_types_come_back() {
    for seed in 0..300 {
        let random = &mut Generator::new(seed);
        let rows = [0, 1, 7, 8, 9, 100][random.below(6)];
        let mut sent = batch(random, rows);
        let arrived = through(&sent, &Arc::default()).unwrap();
        forget_type_of_null_numbers(&mut sent);
        assert_eq!(shown(&arrived), shown(&sent), "seed {seed}");
    }
    let counted = Batch { rows: 1024, columns: Vec::new() };
    assert_eq!(through(&counted, &Arc::default()).unwrap().rows, 1024);
    let lopsided = Batch { rows: 2, columns: vec![Column::constant(DataType::of(TypeKind::Int4), &Value::Int4(1), 3)] };
    assert!(through(&lopsided, &Arc::default()).is_err());
}

#[test]
fn strings_are_checked() {
    let mut column = Column::new(DataType::of(TypeKind::Text));
    ["ab", "ö", ""].iter().for_each(|text| column.push_text(text));
    let mut bytes = Vec::new();
    encode(&Batch::from_columns(vec![column]), None, &mut bytes).unwrap();
    let ends = bytes.len() - 4 - 1 - 12;
    for end in [0, 3, 5, 200] {
        // The first string would end behind the second, within a character, or nowhere.
        let mut broken = bytes.clone();
        broken[ends] = end;
        assert_eq!(decode::<Batch>(&broken, None).is_ok(), end == 0, "{end}");
    }
    let mut broken = bytes.clone();
    broken[bytes.len() - 1] = 0xFF;
    assert!(decode::<Batch>(&broken, None).is_err());
}

#[test]
fn functions_have_names_that_come_back() {
    let mut bytes = Vec::new();
    encode(&fragment(calling("Pi"), None), Some(&Arc::default()), &mut bytes).unwrap();
    let name = bytes.windows(2).position(|two| two == b"Pi").unwrap();
    bytes[name] = b'Q';
    let error = decode::<FragmentRequest>(&bytes, Some(&Arc::default())).unwrap_err();
    assert_eq!((error.state(), error.effect()), (SqlState::FEATURE_NOT_SUPPORTED, Effect::NotDone));
    for aggregate in crate::sql::expr::aggregate::SIGNATURES {
        let (mut bytes, function) = (Vec::new(), aggregate.function);
        function.write(&mut Writer::new(&mut bytes, None));
        assert_eq!(AggregateFunction::read(&mut Reader::new(&bytes, None)).unwrap(), function);
    }
}

#[test]
fn tables_are_taken_from_the_catalog_that_is_there() {
    let (catalog, node) = scan();
    let mut bytes = Vec::new();
    let catalog = Arc::new(catalog);
    encode(&fragment(Arc::new(node.clone()), None), Some(&catalog), &mut bytes).unwrap();
    let arrived: FragmentRequest = decode(&bytes, Some(&catalog)).unwrap();
    let Node::Scan(scan) = &*arrived.plan else { panic!("not a scan") };
    assert!(Arc::ptr_eq(&scan.table, catalog.table(scan.table.id).unwrap()));
    let mut later = (*catalog).clone();
    later.put_table(crate::catalog::Table { version: 4, ..(*scan.table).clone() });
    for other in [later, Catalog::bootstrap(2)] {
        let error = decode::<FragmentRequest>(&bytes, Some(&Arc::new(other))).unwrap_err();
        assert!(error.is_retryable(), "{error:?}");
    }
    assert!(decode::<FragmentRequest>(&bytes, None).is_err());
}

#[test]
fn what_stands_twice_is_sent_once() {
    let (_, node) = scan();
    let shared = Arc::new(Node::Append { inputs: vec![node; 8] });
    let gather = || Node::Gather(Gather::new(shared.clone(), Targets::All, Vec::new()));
    let length = |inputs: Vec<Node>| {
        let (mut bytes, sent) = (Vec::new(), fragment(Arc::new(Node::Append { inputs }), None));
        encode(&sent, Some(&Arc::default()), &mut bytes).unwrap();
        let arrived: FragmentRequest = decode(&bytes, Some(&Arc::default())).unwrap();
        assert_eq!(shown(&arrived.plan), shown(&sent.plan));
        bytes.len()
    };
    assert!(length(vec![gather(), gather(), gather()]) < length(vec![gather()]) + 40);
}

/// Each part holds the one before and refers to it once more: short to send and endless to walk.
#[test]
fn what_repeats_too_often_is_refused() {
    let doubled = |levels: u8| {
        let mut bytes = vec![1, 3, 0, 0];
        for level in 0..levels {
            let (first, second) = ([&[1, 15, 2, 2], &bytes[..], &[1, 0, 0]].concat(), [2, level + 2, 1, 0, 0]);
            bytes = [&first[..], &second].concat();
        }
        Arc::<Node>::read(&mut Reader::new(&bytes, None)).map(drop)
    };
    doubled(10).unwrap();
    let error = doubled(60).unwrap_err();
    assert!(error.detail().unwrap().contains("repeat"), "{error:?}");

    // What the writer shortens like this is read as it was.
    let data_type = DataType::of(TypeKind::Int4);
    let row = vec![Expr::Subplan { number: 0, data_type }; 50];
    let mut part = Arc::new(Node::Values { rows: vec![row], types: Vec::new() });
    for _ in 0..6 {
        let gather = || Gather::new(part.clone(), Targets::All, Vec::new());
        part = Arc::new(Node::Append { inputs: vec![Node::Gather(gather()), Node::Gather(gather())] });
    }
    let mut bytes = Vec::new();
    part.write(&mut Writer::new(&mut bytes, None));
    assert_eq!(shown(&Arc::<Node>::read(&mut Reader::new(&bytes, None)).unwrap()), shown(&part));
}

/// Reads a part that came before, at a depth.
fn nested(reader: &mut Reader<'_>, levels: usize) -> Result<Arc<Expr>> {
    if levels == 0 { reader.shared() } else { reader.nested(|from| nested(from, levels - 1)) }
}

#[test]
fn depth_is_bounded() {
    let deep = |levels: usize| {
        let mut expression = Expr::Row(Vec::new());
        for _ in 0..levels {
            expression = Expr::Not(Box::new(expression));
        }
        let mut bytes = Vec::new();
        expression.write(&mut Writer::new(&mut bytes, None));
        // Dropped without recursion.
        while let Expr::Not(inner) = expression {
            expression = *inner;
        }
        bytes
    };
    assert!(Expr::read(&mut Reader::new(&deep(limits::WIRE_DEPTH_MAX - 1), None)).is_ok());
    // A part that comes again counts as if it stood there.
    let again = |levels: usize| {
        let bytes = [&[1], &deep(limits::WIRE_DEPTH_MAX / 2)[..], &[2]].concat();
        let mut reader = Reader::new(&bytes, None);
        reader.shared::<Expr>().unwrap();
        nested(&mut reader, levels)
    };
    assert!(again(limits::WIRE_DEPTH_MAX / 2 - 1).is_ok());
    assert_eq!(again(limits::WIRE_DEPTH_MAX / 2 + 1).unwrap_err().state(), SqlState::STATEMENT_TOO_COMPLEX);
    let error = Expr::read(&mut Reader::new(&deep(limits::WIRE_DEPTH_MAX * 10), None)).unwrap_err();
    assert_eq!(error.state(), SqlState::STATEMENT_TOO_COMPLEX);
}

#[test]
fn node_local_calls_have_no_encoding() {
    let (orders, reports) = (NodeLocal(queue::bounded(1).1), NodeLocal(queue::bounded(1).0));
    let call = Request::of(calls::HoldFiles { orders, reports });
    let error = decode::<Request>(b"\x0Dddb1\x22\x07\xF2\x02\x04\x0A\x00\x12\x00", None).err().unwrap();
    assert!(error.detail().unwrap().contains("cannot come from another node"), "{error:?}");
    assert!(through(&call, &Arc::default()).is_err());
}

#[test]
fn the_encoding_of_older_releases_is_refused() {
    // `Get` for tablet 7, and its reply.
    let request = Bytes::from(parse_hexadecimal("070000000401010900000000000000000000016b").unwrap());
    let reply = parse_hexadecimal("0403000101010176").unwrap();
    assert_eq!(translate_older_join(request.clone()).unwrap(), request);
    for (error, effect) in [
        (address(&request).err(), Effect::NotDone),
        (decode::<Request>(&request, None).err(), Effect::NotDone),
        (decode::<Result<Response>>(&reply, None).err(), Effect::Unknown),
    ] {
        let error = error.expect("it is refused");
        assert_eq!((error.state(), error.effect()), (SqlState::FEATURE_NOT_SUPPORTED, effect));
        assert!(error.hint().unwrap().starts_with("Upgrade that node."), "{error:?}");
    }
}

#[test]
fn envelopes_say_who_is_to_be_told() {
    let catalog = Arc::new(Catalog::bootstrap(2));
    let (from, number, serial, tablet) = (ShardId(3), 4, u64::MAX, TabletId(70_000));
    let request = Box::new(fragment(calling("Pi"), None));
    for ask in [
        Ask::Call { from, number, tablet, parcel: Parcel::of_request(Request::of(calls::Flush)) },
        Ask::Fragment { from, number, serial, tablet, request },
        Ask::Cancel { from, serial },
    ] {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        encode_ask(&ask, &catalog, &mut bytes).unwrap();
        let back = decode_ask(&bytes, &catalog).map_err(|refused| refused.error).unwrap();
        encode_ask(&back, &catalog, &mut again).unwrap();
        assert_eq!(bytes.len(), again.len());
        let place = match ask {
            Ask::Call { .. } => Some(Place::Call { from, number }),
            Ask::Fragment { .. } => Some(Place::Stream { from, number }),
            _ => None,
        };
        bytes.push(0);
        let Err(refused) = decode_ask(&bytes, &catalog) else { panic!("read what is too long") };
        assert_eq!((refused.place, refused.error.effect()), (place, Effect::NotDone));
    }
    for answer in [
        Answer::Reply { from, number, parcel: Parcel::of_reply(Ok(Response::Tablet(calls::TabletReply::Flush(())))) },
        Answer::Batch { from, number, batch: Batch::default() },
        Answer::End { from, number, result: Ok(Box::new(summary())) },
        Answer::Credit { from, serial, batches: 5 },
    ] {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        encode_answer(&answer, &mut bytes).unwrap();
        encode_answer(&decode_answer(&bytes).unwrap(), &mut again).unwrap();
        assert_eq!(bytes, again);
        bytes.push(0);
        match (answer, decode_answer(&bytes)) {
            (Answer::Reply { .. }, Ok(Answer::Reply { parcel, .. })) => {
                assert_eq!(parcel.reply.unwrap().unwrap_err().effect(), Effect::Unknown);
            }
            (Answer::End { .. }, Ok(Answer::End { result, .. })) => {
                assert_eq!(result.unwrap_err().effect(), Effect::Unknown);
            }
            (Answer::Batch { .. } | Answer::Credit { .. }, Err(_)) => {}
            _ => panic!("an answer that is too long was read"),
        }
    }
}

/// Reads bytes as a message; what is read can be written again.
fn try_read<T: Message>(bytes: &[u8], catalog: &Arc<Catalog>) -> bool {
    decode::<T>(bytes, Some(catalog)).is_ok_and(|message| encode(&message, Some(catalog), &mut Vec::new()).is_ok())
}

/// Every beginning is refused; every changed byte is refused or means something else. Nothing panics.
fn broken<T: Message>(message: &T, random: &mut Generator) {
    let (mut bytes, catalog) = (Vec::new(), Arc::new(Catalog::bootstrap(2)));
    encode(message, Some(&catalog), &mut bytes).unwrap();
    for end in 0..bytes.len() {
        assert!(!try_read::<T>(&bytes[..end], &catalog), "cut at {end}");
    }
    for _ in 0..400 {
        let mut changed = bytes.clone();
        for _ in 0..1 + random.below(3) {
            let place = random.below(changed.len());
            changed[place] = [0, 1, 0x7F, 0x80, 0xFF, random.next() as u8][random.below(6)];
        }
        try_read::<T>(&changed, &catalog);
    }
}

#[test]
fn broken_messages_are_refused() {
    let random = &mut Generator::new(1);
    requests(random).iter().for_each(|request| broken(request, random));
    responses(random).iter().for_each(|response| broken(response, random));
    broken(&batch(random, 9), random);
    broken(&Ok(Box::new(summary())), random);
    let (_, node) = scan();
    broken(&fragment(Arc::new(node), None), random);
    // A count that promises more than there is allocates nothing.
    assert!(Vec::<Value>::read(&mut Reader::new(&[0xFF, 0xFF, 0xFF, 0xFF, 0x0F], None)).is_err());
}
