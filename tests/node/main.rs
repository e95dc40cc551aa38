//! The real binary in its own process: starting and refusing to start, statements through a PostgreSQL driver, bad bytes
//! on the wire, and `kill -9` under load.

mod backup;
mod bad_input;
mod cluster;
mod deadlocks;
mod demo;
mod encoded;
mod faults;
mod fences;
mod founding;
mod full_disk;
mod functions;
mod generator;
mod harness;
mod inspect;
mod kill;
mod large_expressions;
mod large_queries;
mod library;
mod loads;
mod locks;
mod long_texts;
mod lost;
mod machine;
mod membership;
mod memory;
mod operation;
mod plans;
mod protocol;
mod scripts;
mod sql;
mod start;
mod subqueries;
mod upsert;
mod waiting;
