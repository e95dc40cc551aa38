//! The unit tests of `distdb-coordinator` and `distdb-optimizer`. In their own crates they would have those compiled a second time.

mod auto_analyze;
mod cold_sort;
mod feedback;
mod implication;
mod intake;
mod join_order;
mod journal;
mod load;
mod load_splits;
mod namespace;
mod open_cursors;
mod rounds;
mod scroll;
mod settings;
mod statements;
mod zone_survival;
