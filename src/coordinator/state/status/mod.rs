//! The state of the cluster as operators see it: replicas, jobs and zones.

pub mod index_conversions;
pub mod job_list;
pub mod job_obstacles;
pub mod job_progress;
pub mod report;
pub mod zone_survival;
