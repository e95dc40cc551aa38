//! Row 0: the words everybody shares. Ids, time, types, values, batches, keys, codecs, limits. No I/O, no state.

pub mod batch;
pub mod binary;
pub(crate) mod channel_binding;
pub mod convert;
pub mod datetime;
pub(crate) mod dump_step;
pub mod features;
pub(crate) mod fiber;
#[cfg(test)]
pub(crate) mod generate;
#[cfg(test)]
pub(crate) mod golden;
pub mod hash;
pub mod ids;
pub mod join;
pub mod json;
pub mod json_field;
pub mod key;
pub mod limits;
pub(crate) mod lock_mode;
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
pub(crate) mod saslprep;
pub(crate) mod search;
pub mod session;
pub mod sqlstate;
pub(crate) mod steps;
pub(crate) mod system_time;
pub mod text;
pub mod time;
pub mod types;
pub mod value;
pub(crate) mod varint;
pub(crate) mod wall_clock;
pub mod write;
pub mod zone;
