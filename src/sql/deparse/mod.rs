//! Stored SQL as text, in the form in which PostgreSQL prints it. ORMs and `pg_dump` parse that form.

mod names;
mod trace;

pub use names::Names;
pub(in crate::sql) use trace::Trace;
