//! The handlers. Each file is a group of routes, with its part of the OpenAPI document in a JSON file of the same name.

mod activity;
mod commands;
mod console;
mod hot_spots;
mod login;
mod namespaces;
mod nodes;
mod openapi;
mod partitions;
mod record_bodies;
mod records;
mod replication;
mod restore;
mod row_bodies;
mod rows;
mod sql;
mod statistics;
mod status;
mod transactions;
mod verify;

use super::table::Group;

pub(super) fn groups() -> Vec<Group> {
    vec![
        // The node.
        status::group(),
        login::group(),
        commands::group(),
        restore::group(),
        console::group(),
        sql::group(),
        // Data.
        records::group(),
        namespaces::group(),
        transactions::group(),
        // The cluster.
        partitions::group(),
        replication::group(),
        hot_spots::group(),
        nodes::group(),
        statistics::group(),
        activity::group(),
        verify::group(),
        // The API's own description.
        openapi::group(),
    ]
}
