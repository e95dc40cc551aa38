//! The handlers. Each file is a group of routes, with its part of the OpenAPI document in a JSON file of the same name.

mod commands;

mod openapi;

mod partitions;

mod status;

use super::table::Group;

pub(super) fn groups() -> Vec<Group> {
    vec![
        // The node.
        status::group(),
        commands::group(),
        // Data.
        // The cluster.
        partitions::group(),
        // The API's own description.
        openapi::group(),
    ]
}
