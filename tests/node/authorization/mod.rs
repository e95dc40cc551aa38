//! Who may do what: every statement, route and call as each kind of user; and how users prove who they are.

mod built_in;
mod callers;
mod connections;
mod logins;
mod matrix;
mod names;
mod operations;
mod policies;
mod records;
mod roles;
mod routes;
mod statements;
