//! The generated code is what the description says, and no bytes break the decoder.

use super::*;
use crate::env::sim::Random;

/// `DISTDB_REWRITE=1` writes it anew, and the seeds of the fuzz target with it.
#[test]
fn the_generated_code_is_current() {
    let root = crate::base::golden::repository();
    let described = protox::compile([root.join("proto/transport.proto")], [root.join("proto")]).unwrap();
    let out = tempfile::tempdir().unwrap();
    prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
    let made = std::fs::read_to_string(out.path().join("distdb.transport.rs")).unwrap();
    let made = format!(
        "//! The messages of `proto/transport.proto`, generated: to be changed there. See `tests.rs`.\n\n{made}"
    );
    let path = root.join("src/storage/transport/frame/generated.rs");
    if std::env::var_os("DISTDB_REWRITE").is_some() {
        std::fs::write(&path, &made).unwrap();
        let seeds = root.join("tools/fuzz/seeds/frames");
        std::fs::create_dir_all(&seeds).unwrap();
        std::fs::write(seeds.join("every-kind"), whole()).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == made, "run this test with DISTDB_REWRITE=1");
}

fn some_frames() -> Vec<Body> {
    let body = Bytes::from_static(b"body");
    vec![
        Body::Hello(Hello { version_min: 1, version_max: 3, cluster: "c".into(), ..Hello::default() }),
        Body::Open(Open { class: 2 }),
        Body::Request(Request { id: 70_000, core: 3, time_to_live_us: 5, body: body.clone(), credit: 9 }),
        Body::Response(Response { id: 1, body: body.clone(), chunks: 2 }),
        Body::Failure(Failure { id: 2, state: "40001".into(), unknown: true, ..Failure::default() }),
        Body::Chunk(Chunk { id: 3, number: 4, body: body.clone() }),
        Body::Credit(Credit { id: 4, bytes: 1 << 40 }),
        Body::Cancel(Cancel { id: 5 }),
        Body::Message(Message { core: 1, body }),
    ]
}

fn whole() -> Vec<u8> {
    let mut bytes = Vec::new();
    some_frames().iter().for_each(|frame| put(&mut bytes, frame));
    bytes
}

fn all(decoder: &mut Decoder) -> Vec<Option<Body>> {
    std::iter::from_fn(|| decoder.next().unwrap()).collect()
}

#[test]
fn frames_arrive_whole_however_they_are_cut() {
    let bytes = whole();
    let expected: Vec<_> = some_frames().into_iter().map(Some).collect();
    for step in 1..=bytes.len() {
        let mut decoder = Decoder::default();
        let mut got = Vec::new();
        for part in bytes.chunks(step) {
            decoder.take(Bytes::copy_from_slice(part));
            got.append(&mut all(&mut decoder));
        }
        assert_eq!(got, expected, "in steps of {step}");
    }
}

#[test]
fn what_is_unknown_is_skipped_and_what_is_too_long_is_refused() {
    // Field 100, a string: a kind of frame of a later version.
    let unknown = [0xA2, 0x06, 0x03, b'n', b'e', b'w'];
    let mut decoder = Decoder::default();
    decoder.take(Bytes::copy_from_slice(&(unknown.len() as u32).to_le_bytes()));
    decoder.take(Bytes::copy_from_slice(&unknown));
    assert_eq!(decoder.next(), Ok(Some(None)));
    let mut decoder = Decoder::default();
    decoder.take(Bytes::copy_from_slice(&(limits::FRAME_BYTES_MAX as u32 + 1).to_le_bytes()));
    assert!(decoder.next().is_err());
    let mut decoder = Decoder::default();
    decoder.take(Bytes::copy_from_slice(&[2, 0, 0, 0, 0xFF, 0xFF]));
    assert!(decoder.next().is_err());
}

/// Frames with bytes changed, cut and inserted: the decoder answers, whatever comes.
#[test]
fn no_bytes_break_the_decoder() {
    let whole = whole();
    let (mut refused, mut taken) = (0, 0);
    for seed in 0..5_000 {
        let mut random = Random::new(seed, 7);
        let mut bytes = whole.to_vec();
        for _ in 0..=random.below(4) {
            let at = random.below(bytes.len() as u64) as usize;
            match random.below(3) {
                0 => bytes[at] = random.next() as u8,
                1 => bytes.truncate(at.max(1)),
                _ => bytes.insert(at, random.next() as u8),
            }
        }
        match Decoder::count([bytes.as_slice()]) {
            Ok(_) => taken += 1,
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 500 && taken > 500, "{refused} refused, {taken} taken");
}
