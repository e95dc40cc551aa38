//! Row 7: fragments, the part of a plan that runs where the rows are.
//!
//! The reader holds a [`FragmentStream`]; the fragment's driver runs in the reader's own task when the rows are on its core,
//! and in a task of the owning core otherwise, at most a window of batches ahead. Dropping the stream stops the driver.

mod batch;
mod brought;
mod driver;
pub mod entries;
pub mod exchange;
pub(crate) mod gauge;
mod inverted;
mod keyspaces;
pub(crate) mod late;
pub(crate) mod limited;
mod long_entries;
mod modify;
pub mod moves;
mod output;
mod owner;
mod position;
pub mod prefix_change;
pub mod probe;
mod producer;
pub mod ranges;
pub mod records;
mod reread;
pub mod row_change;
pub mod row_writes;
mod runner;
pub mod saved_hops;
mod scans;
pub mod scratch;
pub(crate) mod short;
mod skip;
mod source;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod validate;

pub use owner::Fragments;
pub use stream::FragmentStream;
