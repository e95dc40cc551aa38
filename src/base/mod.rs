//! Row 0: the words everybody shares. Ids, time, types, values, batches, keys, codecs, limits. No I/O, no state.

pub mod batch;
pub mod binary;
pub mod boxed;
pub mod channel_binding;
pub mod convert;
pub mod datetime;
pub mod dump_step;
pub mod features;
pub mod fiber;
#[doc(hidden)]
pub mod generate;
#[doc(hidden)]
pub mod golden;
pub mod hash;
pub mod ids;
pub mod join;
pub mod json;
pub mod json_field;
pub mod key;
pub mod limits;
pub mod lock_mode;
pub mod locking;
pub mod merge;
pub mod modes;
pub mod numeric;
pub mod pack;
pub mod password;
pub mod position;
pub mod protobuf;
pub mod random;
pub mod row;
pub mod row_scan;
pub mod saslprep;
pub mod search;
pub mod session;
pub mod sqlstate;
pub mod steps;
pub mod system_time;
pub mod text;
pub mod time;
pub mod types;
pub mod value;
pub mod varint;
pub mod wall_clock;
pub mod write;
pub mod zone;
