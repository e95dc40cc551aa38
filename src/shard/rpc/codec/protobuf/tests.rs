//! The Rust types and `proto/tablet.proto` agree.

use super::{
    calls::{every_request, every_response},
    schema::{Described, Schema},
};
use crate::declared::Declared;
use crate::{
    base::{
        generate::Generator,
        golden::hexadecimal,
        ids::{NodeId, Seat, ShardId, TabletId, TransactionId},
        limits,
        protobuf::{MAGIC, put_bytes},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::Catalog,
    error::{Effect, NotOwner, Result},
    rpc::{
        FragmentRequest, Request, Response, Summary,
        calls::{self, CoreReply, Lookup, TabletReply},
        codec::{self, Address, Message, testing},
    },
    txn::{ReadView, WaitsFor},
};
use std::{collections::BTreeSet, sync::Arc};

fn schema() -> Schema {
    let mut schema = Schema::default();
    <Request as Described>::describe(&mut schema);
    <FragmentRequest as Described>::describe(&mut schema);
    <Result<Response> as Described>::describe(&mut schema);
    <Result<Summary> as Described>::describe(&mut schema);
    schema
}

fn read_file(path: &str) -> String {
    std::fs::read_to_string(crate::base::golden::repository().join(path)).unwrap()
}

/// The declarations that a `.proto` text lacks (+) and has too many (-). Comments and reserved numbers do not count.
fn differences(proto: &str) -> Vec<String> {
    let counts = |line: &&str| !["//", "reserved "].iter().any(|start| line.trim_start().starts_with(start));
    let code = Vec::from_iter(proto.lines().filter(counts)).join("\n");
    let blocks = code.split("\n\n").map(str::trim).filter(|block| block.ends_with('}'));
    let declared: BTreeSet<String> =
        blocks.filter(|block| !block.starts_with("message Envelope ")).map(str::to_owned).collect();
    let derived: BTreeSet<String> = schema().declarations.into_values().collect();
    let missing = derived.difference(&declared).map(|text| format!("+ {text}"));
    missing.chain(declared.difference(&derived).map(|text| format!("- {text}"))).collect()
}

#[test]
fn the_proto_file_declares_what_the_types_encode() {
    let proto = read_file("proto/tablet.proto");
    let found = differences(&proto);
    assert!(found.is_empty(), "proto/tablet.proto differs; only additions are compatible:\n{}\n", found.join("\n\n"));
    assert_eq!(differences(&proto.replace("keep_locks = 3", "keep_locks = 4")).len(), 2, "the control");
}

#[test]
fn the_manual_lists_every_embedded_encoding() {
    let manual = read_file("docs/formats.md");
    for title in schema().embedded {
        assert!(manual.contains(&format!("`{title}`")), "{title}");
    }
}

fn encoded<T: Message>(message: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(message, None, &mut bytes).unwrap();
    bytes
}

/// Sends a message through this and through another implementation of protobuf.
fn check_round_trips<T: Message>(name: &str, message: &T, envelope: &Declared, catalog: &Arc<Catalog>) {
    let decode =
        |bytes: &[u8]| codec::decode::<T>(bytes, Some(catalog)).unwrap_or_else(|error| panic!("{name}: {error:?}"));
    let first = encoded(message);
    // The original may differ in which parts are marked as shared, since its maker holds some of them too.
    let expected = encoded(&decode(&first));
    assert_eq!(expected.len(), first.len(), "{name}");
    let (text, again) = envelope.read(&expected);
    for bytes in [&expected, &again] {
        let arrived = encoded(&decode(bytes));
        assert_eq!(arrived.len(), expected.len(), "{name}: {text}");
        // The context of each plan gets a new seed whenever it is sent.
        let differing = arrived.iter().zip(&expected).filter(|(one, other)| one != other).count();
        assert!(differing <= size_of::<u64>() * text.matches("(plan=").count(), "{name}: {text}");
    }
}

#[test]
fn every_call_and_reply_comes_back() {
    let (envelope, catalog) = (Declared::new("tablet", "Envelope"), Arc::new(Catalog::bootstrap(2)));
    for seed in 0..12 {
        let random = &mut Generator::new(seed);
        for (name, request) in every_request(random) {
            assert_eq!(request.is_none(), ["HoldFiles", "RedirectPeer"].contains(&name), "{name}");
            request.iter().for_each(|request| check_round_trips(name, request, &envelope, &catalog));
        }
        for (name, response) in every_response(random) {
            check_round_trips::<Result<Response>>(name, &Ok(response.unwrap()), &envelope, &catalog);
        }
        testing::requests(random).iter().for_each(|request| check_round_trips("sample", request, &envelope, &catalog));
        check_round_trips("fragment", &<FragmentRequest as Described>::sample(random).unwrap(), &envelope, &catalog);
        check_round_trips("batch", &testing::batch(random, 3), &envelope, &catalog);
        check_round_trips("end", &<Result<Box<Summary>> as Described>::sample(random).unwrap(), &envelope, &catalog);
    }
    let seat = Seat { node: NodeId(2), core: ShardId(0) };
    let elsewhere = testing::error().with_not_owner(NotOwner { leader: Some(seat), replicas: vec![seat] });
    for error in [elsewhere, testing::error().with_final(), testing::error().with_stale_catalog()] {
        check_round_trips::<Result<Response>>("error", &Err(error), &envelope, &catalog);
    }
}

#[test]
fn startup_times_arrive() {
    let mut sent = testing::summary();
    sent.measured.operators[0].first_row_nanos = 3;
    sent.measured.sources[1].operators[2].first_row_nanos = 4;
    let bytes = encoded::<Result<Box<Summary>>>(&Ok(Box::new(sent.clone())));
    assert_eq!(codec::decode::<Result<Box<Summary>>>(&bytes, None).unwrap().unwrap().measured, sent.measured);
}

#[test]
fn a_read_and_its_reply_keep_their_bytes() {
    let request = Request::of(calls::Get { view: ReadView::at(Timestamp(9)), key: b"k".to_vec() });
    let reply: Result<Response> = Ok(Response::Tablet(TabletReply::Get(Lookup::Committed(Some(b"v".to_vec())))));
    let sent = codec::encode_request(TabletId(7), &request, None, codec::CatalogForm::Version).unwrap();
    assert_eq!(hexadecimal(&sent), "0d64646231100722120a100a0b090900000000000000280112016b");
    assert_eq!(hexadecimal(&encoded(&reply)), "0d6464623132090a070a050a030a0176");
}

#[test]
fn a_request_keeps_its_address_when_it_is_forwarded() {
    let (tablet, request) = (TabletId(70_000), Request::of(calls::Flush));
    let direct = codec::encode_request(tablet, &request, None, codec::CatalogForm::Version).unwrap();
    let forwarded = codec::forwarded(&direct);
    for (bytes, is_forwarded) in [(&forwarded, true), (&direct, false)] {
        assert_eq!(codec::address(bytes).unwrap(), Address { tablet, is_forwarded });
        assert!(codec::decode::<Request>(bytes, None).is_ok());
    }
    assert_eq!(Declared::new("tablet", "Envelope").read(&forwarded).0, "tablet=70000 forward=true request=(flush=())");
}

#[test]
fn unknown_fields_are_skipped_and_unknown_or_malformed_calls_are_refused() {
    let refusal = |number: u32, fields: &[u8]| {
        let (mut call, mut envelope) = (Vec::new(), MAGIC.to_vec());
        put_bytes(number, fields, &mut call);
        put_bytes(super::body_number::<Request>(), &call, &mut envelope);
        let error = codec::decode::<Request>(&envelope, None).err()?;
        assert_eq!(error.effect(), Effect::NotDone);
        Some(error.state())
    };
    let (get, decide, announce_stop) = (1, 10, 236);
    assert_eq!(refusal(announce_stop, &[0x08, 1, 0x78, 1, 0x72, 1, 0xFF]), None);
    assert_eq!(refusal(1000, &[]), Some(SqlState::FEATURE_NOT_SUPPORTED));
    assert_eq!(refusal(decide, &[0x12, 2, 0x1A, 0]), Some(SqlState::FEATURE_NOT_SUPPORTED), "a third decision");
    let malformed = Some(SqlState::PROTOCOL_VIOLATION);
    let (prepare, forget) = (9, 11);
    assert_eq!(refusal(prepare, &[0x12, 3, 1, 0x80, 1]), None, "two packed tablets");
    assert_eq!(refusal(forget, &[0x0A, 3, 1, 2, 3]), malformed, "a packed fixed64 that is cut");
    assert_eq!(refusal(get, &[]), malformed, "no view");
    assert_eq!(refusal(get, &[0x12, 0xFF, 0xFF, 0xFF, 0xFF, 0x7F]), malformed, "a key of 32 GiB");
    assert_eq!(refusal(announce_stop, &[0x0A, 0]), malformed, "another wire type");
    assert_eq!(refusal(announce_stop, &[0x08, 0x80, 0x80, 0x80, 0x80, 0x10]), malformed, "33 bits");
}

/// `base/limits.rs` counts on these sizes to keep a call within a frame.
#[test]
fn lists_take_no_more_bytes_than_the_limits_assume() {
    let wait = WaitsFor { serial: u64::MAX, waiter: TransactionId(u64::MAX), holder: TransactionId(u64::MAX) };
    let waits: Result<Response> = Ok(Response::Core(CoreReply::GetWaits(vec![wait; 100])));
    assert!(encoded(&waits).len() <= 100 * 32);
    let write = Write { key: vec![1; limits::KEY_BYTES_MAX], kind: WriteKind::Put(vec![2; 20_000]) };
    let call = calls::CommitOne { snapshot: Timestamp::MAX, writes: vec![write; 10], tables: Default::default() };
    let in_memory = 10 * (size_of::<Write>() + limits::KEY_BYTES_MAX + 20_000);
    assert!(encoded(&Request::of(call)).len() <= in_memory);
}
