//! Deletes expired rows together with the expired rows that refer to them, directly or not.
//!
//! Foreign keys are checked when a statement ends, so one statement deletes a chain or a cycle in any order. It finds the rows
//! itself, and spills like any other:
//!
//! 1. `reached` follows the foreign keys from the given rows to their children. It stops at a child that may not go.
//! 2. `held` follows them back from those children to all their ancestors, which must stay too.
//! 3. The other rows are deleted.
//!
//! A row of these queries has the keys and foreign keys of all tables, with NULL for the tables that it is not from.

use super::statements::{Cutoff, Expired, Subject, query, table_name};
use crate::{
    base::{
        ids::{ColumnId, TableId},
        value::Value,
    },
    catalog::{Catalog, Object, Privileges, Table, constraint::ReferentialAction},
    coordinator::{Session, state::shared::Core},
    error::Result,
    sql::names::quote,
};
use std::rc::Rc;

/// The tables of one statement.
const TABLES_MAX: usize = 32;
/// A cycle cannot be divided, however long it is.
const STATEMENT_TIMEOUT: &str = "1h";

/// A table whose rows expire, and the tables whose foreign keys lead to it. All have the same owner, so that no trigger runs as
/// another role than in a pass over its own table.
#[derive(PartialEq)]
pub struct Referrers {
    /// The first is that table.
    members: Vec<Member>,
    links: Vec<Link>,
    /// The quoted columns that the queries carry, each with its member.
    columns: Vec<(usize, String)>,
}

#[derive(PartialEq)]
struct Member {
    id: TableId,
    name: String,
    subject: Option<Subject>,
}

/// A foreign key that refuses a delete, or passes it on.
#[derive(PartialEq)]
struct Link {
    parent: Side,
    child: Side,
    cascades: bool,
}

#[derive(PartialEq)]
struct Side {
    member: usize,
    /// Places in [`Referrers::columns`].
    columns: Vec<usize>,
}

impl Referrers {
    /// `None` unless rows that expire can hold back those of the table.
    pub fn of(catalog: &Catalog, id: TableId) -> Option<Referrers> {
        let owner = catalog.owner(Object::Table(id));
        let is_readable = |table: TableId| {
            catalog.owner(Object::Table(table)) == owner
                && catalog.allows(owner, Object::Table(table), Privileges::SELECT)
        };
        let mut all = Referrers { members: Vec::new(), links: Vec::new(), columns: Vec::new() };
        // The tables that may lose rows.
        let (mut parents, mut next) = (vec![catalog.table(id)?], 0);
        all.add(catalog, parents[0], &[])?;
        while let Some(&parent) = parents.get(next) {
            next += 1;
            for child in parent.referenced_by.iter().filter(|it| is_readable(**it)).filter_map(|it| catalog.table(*it))
            {
                for key in child.foreign_keys.iter().filter(|key| key.parent == parent.id) {
                    let cascades = match key.on_delete {
                        ReferentialAction::NoAction | ReferentialAction::Restrict => false,
                        ReferentialAction::Cascade if !child.referenced_by.is_empty() => true,
                        _ => continue,
                    };
                    let Some(referring) = all.add(catalog, child, &key.columns) else { continue };
                    let may_lose_rows = cascades || all.members[referring.member].subject.is_some();
                    if may_lose_rows && parents.iter().all(|it| it.id != child.id) {
                        parents.push(child);
                    }
                    let referred = all.add(catalog, parent, &key.parent_columns)?;
                    all.links.push(Link { parent: referred, child: referring, cascades });
                }
            }
        }
        let is_useful = all.links.iter().any(|link| !link.cascades && all.members[link.child.member].subject.is_some());
        is_useful.then_some(all)
    }

    /// Has the queries carry some columns of a table, and its key if its rows expire. `None` if there are too many tables.
    fn add(&mut self, catalog: &Catalog, table: &Table, columns: &[ColumnId]) -> Option<Side> {
        let member = self.members.iter().position(|it| it.id == table.id).unwrap_or(self.members.len());
        if member == self.members.len() {
            let name = table_name(catalog, table.id).filter(|_| member < TABLES_MAX)?;
            let subject = Subject::of(catalog, table.id);
            self.columns.extend(subject.iter().flat_map(Subject::key).map(|column| (member, column)));
            self.members.push(Member { id: table.id, name, subject });
        }
        let place_of = |id: &ColumnId| {
            let column = (member, quote(&table.columns[usize::from(id.0)].name));
            self.columns.iter().position(|it| *it == column).unwrap_or_else(|| {
                self.columns.push(column);
                self.columns.len() - 1
            })
        };
        Some(Side { member, columns: columns.iter().map(place_of).collect() })
    }

    /// The tables whose rows [`Referrers::delete`] counts.
    pub fn expiring(&self) -> impl Iterator<Item = TableId> {
        self.members.iter().filter(|member| member.subject.is_some()).map(|member| member.id)
    }

    /// Deletes those of the rows that no live row holds back, with their referrers. The errors are those of [`Subject::transaction`].
    pub async fn delete(
        &self,
        core: &Rc<Core>,
        subject: &Subject,
        cutoff: Cutoff,
        rows: &[Expired],
    ) -> Result<Result<Vec<(TableId, u64)>>> {
        let mut values = Vec::new();
        let picking = subject.picking(cutoff, rows, &mut values);
        let text = self.statement(&picking, cutoff.now, &mut values)?;
        let is_current = || Referrers::of(&core.shard.catalog(), subject.table).as_ref() == Some(self);
        let work = async |session: &mut Session| {
            let counts = query(session, &text, values).await?.into_iter().flatten();
            let counts = counts.map(|count| if let Value::Int8(count) = count { count as u64 } else { 0 });
            Ok(Vec::from_iter(self.expiring().zip(counts)))
        };
        subject.transaction(core, STATEMENT_TIMEOUT, is_current, work).await
    }

    fn statement(&self, picking: &str, now: i64, values: &mut Vec<Value>) -> Result<String> {
        let (mut is_expired, mut deletes, mut counts) = (Vec::new(), String::new(), Vec::new());
        for (number, Member { name, subject, .. }) in self.members.iter().enumerate() {
            let Some(subject) = subject else {
                is_expired.push("false".to_owned());
                continue;
            };
            // IS TRUE also keeps the planner from an index on the time.
            let condition = format!("(x.{}) IS TRUE", subject.is_expired(subject.cutoff(now)?, values));
            // The first columns of a member are its key. A join spills, where the result of IN (SELECT …) may have to fit in memory.
            let columns = self.columns.iter().enumerate().filter(|(_, (member, _))| *member == number);
            let pairs = columns.take(subject.key().len()).map(|(place, (_, name))| format!("x.{name} = r.c{place}"));
            deletes += &format!(
                ", d{number} AS (DELETE FROM {name} x USING gone r WHERE {} AND {condition}{} RETURNING 1)",
                Vec::from_iter(pairs).join(" AND "),
                subject.exact_key()
            );
            counts.push(format!("(SELECT count(*) FROM d{number})"));
            is_expired.push(condition);
        }
        let may_go = |link: &Link| if link.cascades { "true" } else { is_expired[link.child.member].as_str() };
        let children =
            self.links.iter().map(|link| format!("SELECT {}, {}", may_go(link), self.step(&link.parent, &link.child)));
        let parents = self.links.iter().map(|link| format!("SELECT {}", self.step(&link.child, &link.parent)));
        let (children, parents) =
            (Vec::from_iter(children).join(" UNION ALL "), Vec::from_iter(parents).join(" UNION ALL "));
        let (names, first) = (list((0..self.columns.len()).map(|place| format!("c{place}"))), self.rows_of(0));
        Ok(format!(
            "WITH RECURSIVE reached (may_go, {names}) AS MATERIALIZED (SELECT true, {first} WHERE {picking} \
               UNION (WITH r AS (SELECT * FROM reached WHERE may_go) {children})), \
             held ({names}) AS (SELECT {names} FROM reached WHERE NOT may_go UNION (WITH r AS (TABLE held) {parents})), \
             gone AS MATERIALIZED (SELECT {names} FROM reached EXCEPT TABLE held){deletes} SELECT {}",
            counts.join(", ")
        ))
    }

    /// The select list and the FROM clause for the rows of a member.
    fn rows_of(&self, member: usize) -> String {
        let columns = self.columns.iter().map(|(of, column)| match *of == member {
            true => format!("x.{column}"),
            false => format!("(SELECT {column} FROM {} WHERE false)", self.members[*of].name),
        });
        format!("{} FROM {} x", list(columns), self.members[member].name)
    }

    /// The same for the rows that a foreign key connects with those of the last step, `r`.
    fn step(&self, from: &Side, to: &Side) -> String {
        let pairs =
            from.columns.iter().zip(&to.columns).map(|(from, to)| format!("x.{} = r.c{from}", self.columns[*to].1));
        format!("{} JOIN r ON {}", self.rows_of(to.member), Vec::from_iter(pairs).join(" AND "))
    }
}

fn list(parts: impl Iterator<Item = String>) -> String {
    Vec::from_iter(parts).join(", ")
}
