//! Entries for bytes that nobody vouches for: each takes any bytes, hands them to one decoder of the system, and panics only
//! when the decoder breaks a promise. The fuzz targets in `tools/fuzz/` and the brief tests beside this file call the same ones.
//!
//! Where a first byte chooses (a type, a format), it is taken modulo the choices, so that every input is a valid one.

use distdb::{
    Result,
    base::{
        batch::Batch,
        ids::{ColumnId, TableId},
        key, limits, merge,
        row::{self, RowReader},
        session::SessionToken,
        text::Style,
        time::Timestamp,
        types::{DataType, KINDS},
        value::Value,
    },
    catalog::{Catalog, Column, PrimaryKey, SQL_KEYSPACE, Table},
    env::sim::{Disk, Simulation},
    replication::raft as consensus,
    rpc::{
        FragmentRequest, Request, Response, Summary,
        codec::{self, Message},
    },
    server::pg::{
        input::{Budget, Input},
        message, startup, values,
    },
    sql::{
        self,
        copy::{Encoding, Fields, Reader},
        utility::{CopyFormat, CopyOptions},
    },
    storage::{
        log::{self, Log, LogPosition},
        lsm::{
            manifest::{edit::Edit, record},
            table::{
                block::{Block, BlockCursor},
                filter::Filter,
                format::Footer,
                metadata::Metadata,
                properties::Properties,
            },
        },
    },
    transport::frame::Decoder,
    txn::Record,
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// Memory that a byte of a batch from another node may become: a NULL in a column without a type of its own.
const MEMORY_PER_BYTE_MAX: usize = size_of::<Value>() + 1;

/// Steps after which a walk over a made-up block ends.
const WALK_STEPS_MAX: usize = 10_000;

fn data_type(choice: u8) -> DataType {
    let kind = KINDS[usize::from(choice & 0x7f) % KINDS.len()];
    if choice & 0x80 != 0 { DataType::array_of(kind) } else { DataType::of(kind) }
}

/// A type, a direction, and an encoded key column: what decodes can be encoded, and is the same from then on.
pub fn key(bytes: &[u8]) {
    let [choice, descending, rest @ ..] = bytes else { return };
    let (data_type, descending) = (data_type(*choice), descending & 1 != 0);
    let encoded = |value: &Value| {
        let mut key = Vec::new();
        key::encode_value(value, data_type, descending, false, &mut key);
        key
    };
    if let Ok(value) = key::decode_value(&mut &*rest, data_type, descending) {
        // Not the same bytes as came: made-up ones may hold what is never written, such as a zero with a sign.
        let again = encoded(&value);
        let back =
            key::decode_value(&mut again.as_slice(), data_type, descending).expect("a key that was just encoded");
        assert_eq!(encoded(&back), again, "a key means something else when it is encoded again");
    }
}

/// Some types, and a row: it is read as values, as columns, and as some of its columns, all alike.
pub fn row(bytes: &[u8]) {
    let [columns, rest @ ..] = bytes else { return };
    let columns = usize::from(columns % 8);
    let Some((choices, rest)) = rest.split_at_checked(columns) else { return };
    let wanted: Vec<(DataType, Value)> = choices.iter().map(|&choice| (data_type(choice), Value::Null)).collect();
    let positions: Vec<usize> = (0..columns).collect();
    let mut batch = Batch::new(wanted.iter().map(|(data_type, _)| *data_type));
    let as_columns = row::decode_columns(rest, &positions, &wanted, &mut batch.columns).is_ok();
    let as_values = RowReader::new(rest).and_then(|reader| reader.values(&wanted));
    if let (true, Ok(values)) = (as_columns, as_values) {
        batch.rows = 1;
        assert_eq!(format!("{:?}", batch.row(0)), format!("{values:?}"), "a row reads in two ways");
    }
}

/// A length, and two records of a multi-leader table: what merging or changing them gives can be read. The bytes are also taken as
/// mutations, as a context and as a session token.
pub fn record(bytes: &[u8]) {
    let Some((old, new)) = bytes.split_first().and_then(|(length, rest)| rest.split_at_checked((*length).into()))
    else {
        return;
    };
    let mutations = merge::decode_mutations(new).unwrap_or_default();
    let changed = mutations.iter().filter_map(|mutation| mutation.change.apply(Some(old), Timestamp(1)).ok());
    for record in changed.chain(merge::merge(old, new).ok().flatten()) {
        merge::header(&record).expect("a record that was just made");
        drop(merge::versions(&record));
    }
    let text = String::from_utf8_lossy(new);
    drop(merge::VersionVector::from_context(&text, old));
    if let Ok(token) = text.parse::<SessionToken>() {
        assert_eq!(token.to_string().parse::<SessionToken>().ok(), Some(token), "a token changes with its text");
    }
}

/// What a log holds before it is damaged.
fn log_payloads() -> Vec<Vec<u8>> {
    (0..12u8).map(|number| vec![number; 1 + usize::from(number) * 400]).collect()
}

fn log_options() -> log::Options {
    log::Options { segment_bytes: limits::LOG_SEGMENT_BYTES_MIN, ..log::Options::new("/log".into()) }
}

/// Reads a log; its records, or `None` when it is refused.
fn read_log(disk: Disk) -> Option<Vec<Vec<u8>>> {
    let simulation = Simulation::new(1);
    let env = simulation.node(disk).env();
    let reading = {
        let env = env.clone();
        async move {
            let mut found = Vec::new();
            let visit = |_: LogPosition, payload: &[u8]| {
                found.push(payload.to_vec());
                Ok(())
            };
            let log = Log::open(&env, log_options(), LogPosition(0), visit).await.ok()?;
            log.close().await.ok()?;
            Some(found)
        }
    };
    simulation.block_on(&env, 1 << 22, reading).expect("reading a log ends")
}

fn written_log() -> Disk {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let writing = {
        let env = env.clone();
        async move {
            let log = Log::open(&env, log_options(), LogPosition(0), |_, _| Ok(())).await?;
            for payload in log_payloads() {
                let end = log.append(&[&payload])?;
                log.durable(end).await?;
            }
            log.close().await
        }
    };
    simulation.block_on(&env, 1 << 22, writing).expect("writing ends").expect("a log is written");
    node.kill()
}

/// Where to flip bits in the files of a good log (file, offset, bit): its records are read up to some point, or it is
/// refused; never others.
pub fn log(bytes: &[u8]) {
    thread_local! { static GOOD: RefCell<Option<Disk>> = const { RefCell::new(None) } }
    let disk = GOOD.with(|good| good.borrow_mut().get_or_insert_with(written_log).copy());
    let files: Vec<_> = disk.files().into_iter().filter(|(_, len)| *len > 0).collect();
    let (flips, _) = bytes.as_chunks::<5>();
    for [file, high, middle, low, bit] in flips {
        let (path, len) = &files[usize::from(*file) % files.len()];
        let offset = u64::from(u32::from_be_bytes([0, *high, *middle, *low])) % len;
        disk.flip_bit(path, offset, bit % 8);
    }
    if let Some(found) = read_log(disk) {
        assert!(log_payloads().starts_with(&found), "a damaged log gave other records");
    }
    // A record's payload is itself read by the transaction layer.
    if let Ok(record) = Record::decode(bytes) {
        let _ = record.newest();
    }
}

/// The parts of an SSTable, each as if its checksum were right.
pub fn table(bytes: &[u8]) {
    let _ = Metadata::parse(bytes, bytes.len() as u64);
    let _ = Footer::parse(bytes).map(|footer| (footer.top(), footer.properties()));
    let _ = Properties::decode(bytes, &mut 0);
    if let Ok(filter) = Filter::new(bytes.into()) {
        filter.may_contain(7);
    }
    let Ok(block) = Block::new(bytes.into()) else { return };
    let block = Rc::new(block);
    let target = &bytes[..bytes.len().min(9)];
    for forward in [true, false] {
        let mut cursor = BlockCursor::default();
        cursor.enter(block.clone());
        let before = Some((target, Timestamp(11)));
        let mut going = if forward { cursor.seek(target, Timestamp(11)) } else { cursor.seek_before(before) };
        for _ in 0..WALK_STEPS_MAX {
            let Ok(true) = going else { break };
            assert!(cursor.key().len() <= limits::KEY_BYTES_MAX + bytes.len());
            let _ = cursor.value();
            going = if forward { cursor.advance() } else { cursor.retreat() };
        }
    }
}

/// A manifest, an edit in it, and the file that names the manifest in use.
pub fn manifest(bytes: &[u8]) {
    let _ = record::read_current(bytes);
    let _ = record::replay(bytes, 1);
    if let Ok(edit) = Edit::decode(bytes) {
        let mut again = Vec::new();
        edit.encode(&mut again);
        assert_eq!(
            Edit::decode(&again).ok(),
            Some(edit.clone()),
            "an edit means something else when it is encoded again"
        );
        let mut file = Vec::new();
        record::write(&mut file, record::Kind::Snapshot, 1, 0, &again);
        let _ = record::replay(&file, 1);
    }
}

/// A small catalog to bind against.
pub fn catalog() -> Catalog {
    sql::system::SYSTEM_CATALOG.install();
    let mut catalog = Catalog::bootstrap(2);
    let database = catalog.database("distdb").expect("the first database").id;
    let schema = catalog.resolve_schema(database, "public").expect("the first schema").id;
    let column = |(position, (name, type_name)): (usize, (&str, &str))| Column {
        not_null: position == 0,
        default: (position == 1).then(|| "1 + 1".into()),
        ..Column::new(ColumnId(position as u16), name, DataType::from_name(type_name).expect("a type"))
    };
    let columns =
        [("id", "int4"), ("a", "int4"), ("b", "text"), ("c", "numeric"), ("d", "timestamptz"), ("e", "int4[]")];
    let (id, storage, oid) = (TableId(catalog.next_oid()), catalog.next_storage(), catalog.next_oid());
    catalog.put_table(Table {
        columns: columns.into_iter().enumerate().map(column).collect(),
        primary_key: Some(PrimaryKey::new("t_pkey".into(), oid, vec![ColumnId(0)])),
        ..Table::new(id, schema, "t", SQL_KEYSPACE, storage)
    });
    catalog
}

/// SQL text: parsed, bound, optimized and planned.
pub fn sql(bytes: &[u8]) {
    thread_local! { static CATALOG: Catalog = catalog() }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(script) = sql::parse::script(text) else { return };
    CATALOG.with(|catalog| {
        for parsed in &script {
            let _ = prepare(parsed, catalog);
        }
    });
}

/// The plan of a statement over a catalog of which nothing is known.
pub fn prepare(parsed: &sql::parse::Parsed, catalog: &Catalog) -> Result<sql::statement::Statement> {
    let context = sql::BindContext {
        catalog,
        database: catalog.database("distdb").map(|database| database.id).unwrap_or_default(),
        search_path: &["public".into()],
        actor: sql::access::Actor::administrator("tester"),
        settings: &|_| None,
        style: &Default::default(),
        fixes_clock: false,
        statistics: &sql::plan::statistics::Unknown,
        state: &Default::default(),
    };
    sql::prepare(parsed, &context, &[])
}

/// A stream from a client: a startup packet, then messages.
pub fn wire(bytes: &[u8]) {
    let mut input = Input::new(Rc::new(Budget::new(0, usize::MAX)));
    let mut rest = bytes;
    let mut greeted = false;
    loop {
        let taken = match greeted {
            false => match input.take_startup() {
                Ok(Some(body)) => {
                    let first = startup::first(body, "test");
                    greeted = !matches!(first, Ok(startup::First::Encryption(_)));
                    true
                }
                Ok(None) => false,
                Err(_) => return,
            },
            true => match input.take_frame() {
                Ok(Some(frame)) => {
                    if let Ok(body) = input.body(&frame) {
                        message_body(frame.tag, body);
                    }
                    true
                }
                Ok(None) => false,
                Err(_) => return,
            },
        };
        if taken {
            continue;
        }
        if greeted && input.reserve().is_err() {
            return;
        }
        let space = input.space();
        let count = space.len().min(rest.len()).min(97);
        if count == 0 {
            return;
        }
        space[..count].copy_from_slice(&rest[..count]);
        input.filled(count);
        rest = &rest[count..];
    }
}

fn message_body(tag: u8, body: &[u8]) {
    use message::tag as is;
    match tag {
        is::QUERY => _ = message::query(body),
        is::PARSE => _ = message::parse(body).map(|parse| parse.parameter_oids.to_vec()),
        is::BIND => {
            let Ok(bind) = message::bind(body) else { return };
            // Every type in turn: what is no value of a type is told.
            for offset in [0u8, 5, 11, 128] {
                let types: Vec<DataType> =
                    (0..bind.parameter_count).map(|number| data_type((number as u8).wrapping_add(offset))).collect();
                let _ = values::parameters(&bind, &types, &Style::default());
            }
            let _ = values::ResultFormats::new(bind.result_formats, 3);
        }
        is::DESCRIBE | is::CLOSE => _ = message::target(body, "DESCRIBE"),
        is::EXECUTE => _ = message::execute(body),
        is::COPY_FAIL => _ = message::copy_fail(body),
        _ => _ = message::nothing(body),
    }
}

/// The fields of each row, and the error at the end if there is one.
fn copied(options: &CopyOptions, stream: &[u8], chunk: usize) -> (Vec<Vec<Option<Vec<u8>>>>, Option<String>) {
    let (mut reader, mut fields, mut rows) = (Reader::new(options.clone()), Fields::default(), Vec::new());
    let mut read = |fields: &mut Fields| -> Result<()> {
        let mut take = |fields: &Fields| {
            rows.push((0..fields.len()).map(|number| fields.get(number).map(<[u8]>::to_vec)).collect());
        };
        for part in stream.chunks(chunk) {
            reader.feed(part)?;
            while reader.next_row(fields)? {
                take(fields);
            }
        }
        while reader.finish(fields)? {
            take(fields);
        }
        Ok(())
    };
    let error = read(&mut fields).err().map(|error| error.message().to_string());
    (rows, error)
}

/// Options, the size of a chunk, and the data of a COPY: the rows are the same wherever the stream is cut.
pub fn copy(bytes: &[u8]) {
    let [choice, chunk, stream @ ..] = bytes else { return };
    let format = [CopyFormat::Text, CopyFormat::Csv, CopyFormat::Binary][usize::from(choice % 3)];
    let csv = format == CopyFormat::Csv;
    let options = CopyOptions {
        format,
        encoding: if choice & 64 != 0 && format != CopyFormat::Binary { Encoding::Win1252 } else { Encoding::Utf8 },
        delimiter: if csv { b',' } else { b'\t' },
        null: if csv { String::new() } else { "\\N".into() },
        header: choice & 4 != 0 && format != CopyFormat::Binary,
        header_names: Vec::new(),
        quote: b'"',
        escape: if choice & 8 != 0 { b'\\' } else { b'"' },
        force_quote: Vec::new(),
        force_not_null: if choice & 16 != 0 { vec![0] } else { Vec::new() },
        force_null: if choice & 32 != 0 { vec![1] } else { Vec::new() },
        default: None,
        skips: None,
    };
    let whole = copied(&options, stream, stream.len().max(1));
    let parts = copied(&options, stream, usize::from(*chunk).max(1));
    assert_eq!(whole, parts, "the rows depend on where the stream is cut");
}

/// Messages between replicas and records of what they keep: what is read can be written, and is the same from then on.
pub fn raft(bytes: &[u8]) {
    consensus::round_trip::check(bytes);
}

/// What a peer sends: as many frames, or the same complaint, however the network cuts it.
pub fn frames(bytes: &[u8]) {
    let whole = Decoder::count([bytes]);
    assert_eq!(whole, Decoder::count(bytes.chunks(1)));
    assert_eq!(whole, Decoder::count(bytes.chunks(7)));
}

/// A message from another node: what can be read can be written, and read again.
pub fn message(bytes: &[u8]) {
    fn read<T: Message>(bytes: &[u8], catalog: &Arc<Catalog>) -> Option<T> {
        let message = codec::decode::<T>(bytes, Some(catalog)).ok()?;
        let mut again = Vec::new();
        codec::encode(&message, Some(catalog), &mut again).expect("what was read can be written");
        codec::decode::<T>(&again, Some(catalog)).expect("what was written can be read");
        Some(message)
    }
    thread_local! { static CATALOG: Arc<Catalog> = Arc::new(catalog()) }
    CATALOG.with(|catalog| {
        read::<Request>(bytes, catalog);
        read::<FragmentRequest>(bytes, catalog);
        read::<Result<Response>>(bytes, catalog);
        read::<Result<Box<Summary>>>(bytes, catalog);
        if let Some(batch) = read::<Batch>(bytes, catalog) {
            assert!(batch.bytes() <= MEMORY_PER_BYTE_MAX * bytes.len(), "a short message became a large batch");
        }
    });
}

/// A message of the key-value protocol: a request is the same when a router has passed it on, and a partition map that a driver
/// accepts has a tablet for every key.
pub fn kv(bytes: &[u8]) {
    use distdb::transport::kv::{Key, Outcome, Request, Response};
    use prost::Message as _;
    if let Ok(request) = Request::parse(bytes.to_vec().into()) {
        assert_eq!(Request::parse(request.encode_to_vec().into()).ok(), Some(request));
    }
    if let Ok(Response { result: Some(Outcome::Map(map)), .. }) = Response::decode(bytes)
        && let Ok(map) = distdb::client::PartitionMap::new(map)
    {
        let key = Key { partition_key: bytes.to_vec().into(), clustering_key: vec![0; 3].into() };
        assert!(map.owners().contains_key(&map.partition_of(&key)));
        assert!(map.message.tablets.iter().any(|tablet| tablet.id == map.tablet_of(&key).0));
    }
}

/// Every entry by its name, which is that of its fuzz target.
pub const ENTRIES: [(&str, fn(&[u8])); 13] = [
    ("key", key),
    ("row", row),
    ("record", record),
    ("log", log),
    ("table", table),
    ("manifest", manifest),
    ("sql", sql),
    ("wire", wire),
    ("copy", copy),
    ("raft", raft),
    ("frames", frames),
    ("kv", kv),
    ("message", message),
];
