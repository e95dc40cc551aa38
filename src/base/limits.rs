//! Every bound of the system in one place, with the relations between them checked at compile time.

/// Rows in a column batch.
pub const BATCH_ROWS: usize = 1024;
/// Bytes at which a scan or an operator ends a batch; its last row may go beyond.
pub const BATCH_BYTES: usize = 256 << 10;
/// The same for the first batch of a scan, and for all while many results wait for their clients.
pub const SHORT_BATCH_BYTES: usize = 32 << 10;
/// Bytes that expressions may make over several rows at once; if it is more, they are evaluated over fewer rows.
pub const COMPUTED_BYTES_MAX: usize = 4 << 20;
/// Bytes that the expressions of a single row may make, all that is needed on the way included.
pub const COMPUTED_ROW_BYTES_MAX: usize = 2 * ROW_BYTES_MAX;
/// Longest encoded key, in bytes. A longer primary or index key is refused with 54000.
pub const KEY_BYTES_MAX: usize = 16 << 10;
/// Bytes by which the key of an entry of a GIN index may be longer, so that a row with any primary key can have entries.
pub const TOKEN_KEY_BYTES_MAX: usize = 128;
/// Entries that a row may have in one GIN index, and the bytes of their keys, about. Beyond either it has one entry that every
/// search reads. Both decide what is on disk, and never change.
pub const ROW_TOKENS_MAX: usize = 16_384;
pub const ROW_ENTRIES_BYTES_MAX: usize = 1 << 20;
/// Longest key of the key-value calls, before it is encoded.
pub const RECORD_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 8;
/// Longest encoded key of the built-in table `kv.records`: encoding doubles each zero byte.
pub const RECORD_ENCODED_KEY_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;
/// Bytes by which a row of that table may be longer than others: beside the longest value it has the key and some headers.
pub const RECORD_OVERHEAD_BYTES_MAX: usize = KEY_BYTES_MAX + 32;
/// Longest encoded row, in bytes.
pub const ROW_BYTES_MAX: usize = 64 << 20;
/// Longest record that a write to a multi-leader table may make: a row with its siblings or its CRDT state.
pub const MERGED_RECORD_BYTES_MAX: usize = ROW_BYTES_MAX + (64 << 10);

/// Siblings that a write may leave under one key.
pub const SIBLINGS_MAX: usize = 100;

/// Salted keys of one table. A scan reads the buckets of each.
pub const SALTED_KEYS_MAX: usize = 64;

/// Elements that a write may leave in a `gset` or `orset`.
pub const SET_ELEMENTS_MAX: usize = 10_000;

/// Bytes of memory that an array or a parsed `jsonb` value may take while it is built.
pub const NESTED_VALUE_BYTES_MAX: usize = 2 * ROW_BYTES_MAX;
/// Arrays and objects within each other in a JSON value.
pub const JSON_DEPTH_MAX: usize = 1000;
/// Bytes in the pattern of `to_char`, `to_date`, `to_timestamp` and `to_number`.
pub const FORMAT_PATTERN_BYTES_MAX: usize = 1 << 20;
/// Runs of `%` in a LIKE pattern.
pub const LIKE_WILDCARDS_MAX: usize = 100_000;
/// Bytes in the pattern of a regular expression.
pub const REGEX_PATTERN_BYTES_MAX: usize = 256 << 10;
/// Groups within each other in a regular expression.
pub const REGEX_DEPTH_MAX: usize = 100;
/// Bytes of one NFA compiled from a regular expression, and of the DFA states that are cached for it.
pub const REGEX_NFA_BYTES_MAX: usize = 4 << 20;
pub const REGEX_DFA_BYTES_MAX: usize = 256 << 10;
/// Bytes of all automata kept for one regular expression; beyond it they are dropped and compiled again as needed.
pub const REGEX_BYTES_MAX: usize = 24 << 20;
/// A row may also take no more than this part of its node's memory: it is copied several times on its way to the disk.
pub const ROW_MEMORY_SHARE: usize = 8;
/// Longest default that ADD COLUMN keeps in the catalog for existing rows. A longer one is written into each row.
pub const MISSING_VALUE_BYTES_MAX: usize = 8 << 10;
/// Columns in a table.
pub const TABLE_COLUMNS_MAX: usize = 1600;
/// Columns that a query puts out, with the further expressions that it sorts by; as in PostgreSQL.
pub const OUTPUT_COLUMNS_MAX: usize = 1664;
/// Relations that one FROM clause joins.
pub const JOINED_RELATIONS_MAX: usize = 1000;
/// Columns of the relations that one FROM clause joins; as for a join in PostgreSQL.
pub const JOINED_COLUMNS_MAX: usize = 32_767;
/// Columns of all items of FROM and all uses of `*` in a statement: the text does not show how many they are.
pub const IMPLIED_COLUMNS_MAX: usize = 500_000;
/// Operators above each other in a bound plan.
pub const PLAN_DEPTH_MAX: usize = 2500;
/// Operators and expression nodes that one step of planning may copy. Beyond it, it takes a plan that needs no copies.
pub const PLAN_COPIED_NODES_MAX: usize = 200_000;
/// Levels of an expression that the optimizer builds by putting one expression into another.
pub const SUBSTITUTED_DEPTH_MAX: usize = 32;
/// Operators above each other in a WITH query that is inlined; a deeper one is materialized.
pub const CTE_INLINED_DEPTH_MAX: usize = 1200;
/// Relations in all copies of a WITH query that is inlined more than once; with more, it is materialized.
pub const CTE_COPIED_RELATIONS_MAX: usize = 200;
/// Tables without statistics that one statement samples in order to tell their sizes.
pub const SIZE_SAMPLES_MAX: usize = 64;
/// Bytes in an identifier; longer ones are cut, as PostgreSQL does.
pub const IDENTIFIER_BYTES_MAX: usize = 63;
/// Bytes in the name, and in the value, of a setting.
pub const SETTING_BYTES_MAX: usize = 64 << 10;
/// Settings with a dot in their name that a session may have.
pub const CUSTOM_SETTINGS_MAX: usize = 1000;
/// Bytes of all settings of a session, with the earlier values that its transaction and savepoints may go back to.
pub const SESSION_SETTINGS_BYTES_MAX: usize = 4 << 20;
/// Savepoints that one transaction may have open.
pub const SAVEPOINTS_MAX: usize = 10_000;
/// Named prepared statements of a session.
pub const SESSION_STATEMENTS_MAX: usize = 10_000;
/// Portals and cursors of a session.
pub const SESSION_PORTALS_MAX: usize = 10_000;
/// Bytes in a protocol message from a client, and so in a statement or value.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Bytes in a startup packet.
pub const STARTUP_BYTES_MAX: usize = 16 << 10;
/// Parameters of a prepared statement.
pub const PARAMETERS_MAX: usize = 65_535;
/// Nesting of expressions and queries in a statement.
pub const STATEMENT_DEPTH_MAX: usize = 200;
/// Nesting of a bound expression. Binding adds casts between the levels of a statement, and planning merges projections.
pub const EXPRESSION_DEPTH_MAX: usize = 2000;
/// Rows and arrays nested in one value. Each level doubles the quotes in the value's text form.
pub const VALUE_DEPTH_MAX: usize = 24;
/// Brackets within each other. Those of `((a OR b) OR c)` make a chain and do not count as nesting.
pub const PARENTHESES_DEPTH_MAX: usize = 2_000;
/// Height of an expression, in which each AND, OR or arithmetic operator of a chain counts.
pub const EXPRESSION_CHAIN_MAX: usize = 20_000;
/// UNION, INTERSECT and EXCEPT in one statement.
pub const SET_OPERATIONS_MAX: usize = 10_000;
/// Fields of a row constructor, as in PostgreSQL.
pub const ROW_FIELDS_MAX: usize = 1664;
/// File operations that one core may have under way; further ones wait.
pub const FILE_OPERATIONS_MAX: u32 = 1024;
/// Threads that do one core's file operations on the portable I/O back end.
pub const FILE_THREADS_MAX: usize = 16;
/// Slow system calls (open, rename, remove) that wait for a core's helper thread; with more, the core itself waits.
pub const HELPER_CALLS_MAX: usize = 1 << 14;
/// Requests that wait in one core's mailbox before senders wait.
pub const MAILBOX_REQUESTS_MAX: usize = 16_384;
/// Requests of one core that another core may have unanswered; further callers wait.
pub const CALLS_PER_PEER_MAX: usize = 4096;
/// Fragments that one core may have under way on another; further ones wait.
pub const FRAGMENTS_PER_PEER_MAX: usize = 1024;
/// Those of them that statements may have. The others are for fragments that read rows of other cores themselves: these
/// must not wait for statements that wait for them.
pub const STATEMENT_FRAGMENTS_PER_PEER_MAX: usize = 768;
/// Exchanges of a query that start with it. Further ones start when their rows are needed: a query of many arms would otherwise
/// take all fragments that a core may have, and wait for itself.
pub const EXCHANGES_STARTED_AT_ONCE_MAX: usize = 32;
/// Those of them that may belong to results that wait for their clients; the rest are for statements that get on.
pub const WAITING_FRAGMENTS_PER_PEER_MAX: usize = 704;
/// Batches a fragment may have under way to its reader.
pub const FRAGMENT_BATCHES_MAX: usize = 8;
/// Bytes of these at which it waits for the reader.
pub const FRAGMENT_WINDOW_BYTES: usize = 2 * BATCH_BYTES;
/// Bytes of a batch that travels between nodes: the longest row that expressions can make, with its neighbours.
pub const WIRE_BATCH_BYTES_MAX: usize = COMPUTED_ROW_BYTES_MAX + (16 << 20);
/// Bytes of decompressed blocks at which a scan stops reading ahead in one table.
pub const READ_AHEAD_BYTES_MAX: usize = 1 << 20;
/// Bytes of buffered writes of one transaction on one shard; beyond it they go to the LSM as provisional versions.
/// They are applied in one go, so this also bounds how long a core is busy with one commit.
pub const TRANSACTION_BUFFER_BYTES_MAX: usize = 1 << 20;
/// Memory of the explicit row locks of one transaction on one tablet. Their keys must fit its prepare record.
pub const LOCKED_BYTES_MAX: usize = 8 << 20;
/// Rows that a statement locks one after the other when it has met a conflict. It asks for the rest at once.
pub const ORDERED_LOCKS_MAX: usize = 1024;
/// Rows that a transaction keeps locked ahead of changing them. Far more would exceed [`LOCKED_BYTES_MAX`].
pub const LOCKS_BEFORE_CHANGE_MAX: usize = 1 << 14;
/// Key-value transactions that are open on one node.
pub const RECORD_TRANSACTIONS_MAX: usize = 4096;
/// Keys that one of them reads or writes.
pub const RECORD_TRANSACTION_KEYS_MAX: usize = 50_000;
/// Memory of its keys and buffered values: there is room for the longest value.
pub const RECORD_TRANSACTION_BYTES_MAX: usize = ROW_BYTES_MAX + (1 << 20);
/// Deleted ranges of keys that a tree keeps until compaction has removed what they delete. Who deletes a further one waits, and
/// fails in the end (53400): every read of a key looks through them.
pub const DELETED_RANGES_MAX: usize = 128;
/// Bytes, and records, that the leader of a partition has under way to its replicas; beyond it writers wait.
pub const JOURNAL_BYTES_MAX: usize = 8 << 20;
pub const JOURNAL_RECORDS_MAX: usize = 16_384;
/// Rounds of messages under way by which a replica makes sure that it leads; reads share them.
pub const READ_ROUNDS_MAX: usize = 64;
/// Waits for locks that one core lets begin; further writers are refused with 53000.
pub const LOCK_WAITERS_MAX: usize = 16_384;
/// Waits that a node tells others of when they look for deadlocks; those that have lasted longest come first.
pub const WAITS_TOLD_MAX: usize = 4096;
/// Aborted transactions in each of a tablet's two lists (`txn/aborted.rs`).
pub const ABORTED_REMEMBERED_MAX: usize = 4096;

/// Buffered writes that the leader of a tablet hands to its successor. Transactions beyond it fail.
pub const HANDOVER_BYTES_MAX: usize = 32 << 20;
/// Replaced table versions that a tablet's leader remembers, so that statements which began before the change can finish.
pub const SUPERSEDED_SCHEMAS_MAX: usize = 1024;
/// Reads that a transaction compares so as to move its snapshot after a write conflict.
pub const READS_REMEMBERED_MAX: usize = 256;
/// Rows on one core that are compared to see whether a snapshot may move; if there are more, it may not.
pub const REREAD_ROWS_MAX: usize = 4096;
/// For how long a session of a cluster relies on its advisory locks without a confirmation.
pub const ADVISORY_LEASE: std::time::Duration = std::time::Duration::from_secs(3);
/// For how long after its beginning `txid_status` knows a transaction.
pub const OUTCOMES_KEPT: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
/// Bytes of a bulk load that are sent to a shard at once, about.
pub const LOAD_PACK_BYTES: usize = 256 << 10;
/// Packs of one bulk load that may be under way to their shards; it waits before it sends more.
pub const LOAD_PACKS_MAX: usize = 8;
/// Rows that ANALYZE looks at closely, drawn at random from a table.
pub const SAMPLE_ROWS: usize = 30_000;
/// Bytes of such rows that one core, or whoever brings them together, holds.
pub const SAMPLE_BYTES_MAX: usize = 16 << 20;
/// Bytes that an operator may hold before it puts rows aside, whatever others hold: with less, it would not get on.
pub const OPERATOR_BYTES_MIN: usize = 256 << 10;
/// Bytes of rows that an operator puts aside at once, at least and at most; about.
pub const SPILL_BLOCK_BYTES_MIN: usize = 8 << 10;
pub const SPILL_BLOCK_BYTES_MAX: usize = 256 << 10;
/// Rows that an operator puts aside at once.
pub const SPILL_BLOCK_ROWS_MAX: usize = 16 * BATCH_ROWS;
/// Sorted runs that are merged at once.
pub const MERGE_RUNS_MAX: usize = 64;
/// Parts that rows are split into by the hash of their key when they do not fit in memory.
pub const SPILL_PARTS: usize = 16;
/// How often parts are split again.
pub const SPILL_LEVELS_MAX: u32 = 8;
/// Partitions of a keyspace.
pub const PARTITIONS_MAX: usize = 4096;
/// Bytes in one record of the log: a whole transaction of one shard with what surrounds it.
pub const LOG_RECORD_BYTES_MAX: usize = 80 << 20;
/// Bytes of the smallest log segment.
pub const LOG_SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Bytes of one write to the log.
pub const LOG_WRITE_BYTES_MAX: usize = 1 << 20;
/// Tablets that take part in one transaction.
pub const PARTICIPANTS_MAX: usize = 16_384;
/// Replicas of one Raft group, those that come and go included.
pub const RAFT_REPLICAS_MAX: usize = 24;
/// Bytes of entries in one append message of Raft.
pub const RAFT_APPEND_BYTES_MAX: usize = 8 << 20;
/// Entries in one append message of Raft.
pub const RAFT_APPEND_ENTRIES_MAX: usize = 4096;
/// Bytes of one proposal.
pub const RAFT_COMMAND_BYTES_MAX: usize = LOG_RECORD_BYTES_MAX - (64 << 10);
/// Messages of groups in one parcel between two nodes.
pub const RAFT_PARCEL_MESSAGES_MAX: usize = 16_384;
/// Bytes of a snapshot that travel to a replica at once.
pub const SNAPSHOT_PIECE_BYTES: usize = 512 << 10;
/// Tablets that a cluster has for each of its cores, about.
pub const TABLETS_PER_CORE: usize = 4;
/// Partitions of SQL tables that each tablet of a new cluster holds. So many times can it be cut in two halves as often as one
/// can halve this; but each scan of an index looks into every partition.
pub const PARTITIONS_PER_TABLET: u16 = 4;

/// Replicas on one core. Each has a memtable, open files and a Raft group.
pub const REPLICAS_PER_CORE_MAX: usize = 256;

/// Partitions of one keyspace. Its map is one catalog row, which every split rewrites.
pub const PARTITIONS_PER_KEYSPACE_MAX: usize = 65_536;

/// The default and the least value of the setting `split-bytes`.
pub const SPLIT_BYTES: u64 = 1 << 30;
pub const SPLIT_BYTES_MIN: u64 = 1 << 20;
/// The default and the least value of `auto_split_bytes`, and the default of `auto_split_ops`.
pub const AUTO_SPLIT_BYTES: u64 = 8 << 20;
pub const AUTO_SPLIT_BYTES_MIN: u64 = 256;
pub const AUTO_SPLIT_OPS: u64 = 10_000;
/// The default of the setting `op-log-bytes`: what a core keeps for multi-leader replicas that are behind.
pub const OP_LOG_BYTES: u64 = 1 << 30;
/// The default of the setting `slot-retention`.
pub const SLOT_RETENTION_SECONDS: u64 = 86_400;
/// The default of the setting `slot-bytes`.
pub const SLOT_BYTES: u64 = 64 << 30;
/// The default of the setting `anti-entropy-interval`.
pub const ANTI_ENTROPY_SECONDS: u64 = 86_400;
/// The default rate at which a node verifies its SSTables in the background.
pub const SCRUB_BYTES_PER_SECOND: u64 = 16 << 20;
/// Bytes, and keys passed by, of a page of a partition that goes to another tablet; a row may reach over the end.
pub const PARTITION_PAGE_BYTES: usize = 256 << 10;
pub const PARTITION_PAGE_KEYS_MAX: usize = 10_000;
/// Bytes of the list of a snapshot's tables, with what open and prepared transactions need.
pub const SNAPSHOT_MANIFEST_BYTES_MAX: u64 = 256 << 20;
/// Snapshots that one core sends at the same time; further ones wait.
pub const SNAPSHOTS_PER_CORE_MAX: usize = 2;
/// Levels of what travels between nodes: operators, expressions and values within each other. What the grammar lets pass
/// ([`STATEMENT_DEPTH_MAX`]) is not that deep, even when each of its levels is bound to several.
pub const WIRE_DEPTH_MAX: usize = 4000;
/// Bytes that references within a message between nodes may stand for: a message that is short and long to walk is refused.
pub const WIRE_REPEATED_BYTES_MAX: usize = 64 << 20;
/// Rows of a batch that travels between nodes.
pub const WIRE_BATCH_ROWS_MAX: usize = 1 << 20;
/// Bytes of log lines that wait for standard error to take them; further lines are dropped.
pub const LOG_QUEUE_BYTES_MAX: usize = 1 << 20;
/// Shards (cores) of a node.
pub const SHARDS_MAX: usize = 1024;
/// Bytes in the body of a frame between nodes: a record of the log has room, for what one node has written the others must be
/// able to take. What may be longer goes in chunks.
pub const FRAME_BODY_BYTES_MAX: usize = LOG_RECORD_BYTES_MAX;
/// Bytes of a frame: its body and what surrounds it.
pub const FRAME_BYTES_MAX: usize = FRAME_BODY_BYTES_MAX + (16 << 10);
/// Bytes in one chunk of a long answer; longer ones are cut.
pub const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Bytes of chunks that a reader holds before the other side must wait for it.
pub const CHUNK_WINDOW_BYTES: u64 = 128 << 10;
/// Unanswered requests of one class on one connection; further callers wait.
pub const CALLS_PER_LINK_MAX: usize = 4096;
/// Bytes in the bodies of these, or one that is longer; further callers wait.
pub const CALL_BYTES_PER_LINK_MAX: usize = 16 << 20;
/// Callers that may wait for their turn on one connection and class; further ones are refused with 53000.
pub const WAITING_CALLS_PER_LINK_MAX: usize = 16_384;
/// Bytes of one-way messages that wait to be sent on one connection and class; when there are more, further messages are dropped.
pub const MESSAGE_QUEUE_BYTES_MAX: usize = 4 << 20;
/// Bytes of answers that wait to be sent on one connection and class; when there are more, further answers become errors (53200).
pub const ANSWER_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Bytes that wait to be sent on one connection and class before the makers of chunks wait.
pub const CHUNK_QUEUE_BYTES: usize = 256 << 10;
/// Bytes of one class on one connection that are under way and not read.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Connections to one core that other nodes may have open; further ones are refused.
pub const INCOMING_LINKS_MAX: usize = 4096;
/// Those of them that may come from clients.
pub const CLIENT_LINKS_MAX: usize = 2048;
/// Requests of the key-value protocol that a core, a router or a driver works on at once.
pub const CLIENT_CALLS_MAX: usize = 16_384;
/// Refusals that a core remembers, so as not to log them again and again; further ones are not logged.
pub const REFUSALS_MAX: usize = 256;
/// Cores of one peer that one core connects to; it reaches the others through these.
pub const LINKS_PER_PEER_MAX: u16 = 8;
/// The lowest rate at which a node may be told to send whole partitions.
pub const TRANSFER_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// After how much silence a cluster may be told to replace a node.
pub const REPLACE_AFTER_SECONDS: std::ops::RangeInclusive<u64> = 5..=31_536_000;
/// Epochs that a node may go on by itself after the last one that it was handed.
pub const OWN_EPOCHS_MAX: u64 = 60_000;

/// Roles of a catalog.
pub const ROLES_MAX: usize = 10_000;
/// Roles that one role is a direct member of.
pub const MEMBERSHIPS_MAX: usize = 1000;
/// Entries of one access control list.
pub const GRANTS_MAX: usize = 2500;
/// Bytes of a password or its verifier.
pub const PASSWORD_BYTES_MAX: usize = 1024;

const _: () = assert!(ROW_BYTES_MAX <= MESSAGE_BYTES_MAX);
// The longest row fits a proposal, and so a log record and a frame, behind a full buffer or page.
const _: () =
    assert!(ROW_BYTES_MAX + 4 * TRANSACTION_BUFFER_BYTES_MAX + PARTITION_PAGE_BYTES <= RAFT_COMMAND_BYTES_MAX);
const _: () = assert!(CALLS_PER_PEER_MAX + FRAGMENTS_PER_PEER_MAX <= MAILBOX_REQUESTS_MAX);
const _: () = assert!(BATCH_ROWS <= WIRE_BATCH_ROWS_MAX);
const _: () = assert!(STATEMENT_FRAGMENTS_PER_PEER_MAX < FRAGMENTS_PER_PEER_MAX);
const _: () = assert!(MESSAGE_BYTES_MAX < LOG_RECORD_BYTES_MAX);
const _: () = assert!(KEY_BYTES_MAX <= TRANSACTION_BUFFER_BYTES_MAX);
const _: () = assert!(SPILL_PARTS * SPILL_BLOCK_BYTES_MIN <= OPERATOR_BYTES_MIN / 2);
const _: () = assert!(SPILL_BLOCK_BYTES_MIN < SPILL_BLOCK_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MAX <= FRAME_BODY_BYTES_MAX && CHUNK_BYTES_MAX as u64 <= CHUNK_WINDOW_BYTES / 2);
// A message of Raft says little besides the entry.
const _: () = assert!(RAFT_COMMAND_BYTES_MAX + (32 << 10) <= FRAME_BODY_BYTES_MAX);
// A wait is three numbers.
const _: () = assert!(32 * WAITS_TOLD_MAX <= FRAME_BODY_BYTES_MAX);
const _: () = assert!(SNAPSHOT_PIECE_BYTES + 1024 <= FRAME_BODY_BYTES_MAX && SNAPSHOT_PIECE_BYTES.is_multiple_of(4096));

/// How far the clock of a node may be from the others' for it to stamp multi-leader writes, and how far a stamp may be ahead of
/// the replica that takes it. A hybrid logical clock never goes back, so it must not follow a clock that is far off.
pub const CLOCK_OFFSET_MAX: std::time::Duration = std::time::Duration::from_secs(60);
