//! Queries with operators: their fragments, their subqueries, and the rows that they give. Start with `gather.rs`.

pub mod batched;
pub mod explain;
mod feed;
pub mod gather;
pub mod inner_plan;
pub mod kept;
pub mod merging;
pub mod past;
pub mod policy_scans;
pub mod reroute;
pub mod rounds;
pub mod short;
pub mod starter;
pub mod subplans;
pub mod with_rows;
