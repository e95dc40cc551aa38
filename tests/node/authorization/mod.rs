//! Who may do what: every statement, route and call as each kind of user; and how users prove who they are.

mod callers;
mod connections;
mod logins;
mod records;
mod roles;
mod routes;
mod statements;
