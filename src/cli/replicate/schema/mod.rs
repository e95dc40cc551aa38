//! The source's schema: the items that recreate it, its tables, and a fingerprint that shows its changes.

mod dumped;
mod exclusions;
mod tables;

pub use exclusions::Exclusions;
pub use tables::{Column, IS_OWN, Table};

use self::exclusions::Excluded;
use super::{
    Options, refusal,
    servers::{Servers, Source},
    state::{List, State},
    tell, values,
};
use crate::{
    Error, Result,
    cli::pg::{Connection, literal},
};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

const POSTGRES_ITEMS: &str = include_str!("postgres.sql");
/// The phase that `postgres.sql` leaves to the rows.
const ROWS_PHASE: u8 = 6;
const CHANGES_SHOWN_MAX: usize = 10;

/// What an item's text is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Statements that define an object.
    Define,
    /// Statements about the session, roles or the database itself. These may change, as when a user stops the writers.
    Prepare,
    /// Statements that store a setting of the source's server or roles. Their refusal is a difference, and no loss.
    Setting,
    /// Statements that only the trial runs.
    Probe,
    /// The name of a table whose rows are copied at this point.
    Rows,
    /// The name of a materialized view to fill.
    Refresh,
    /// Why the object cannot be carried over.
    Loss,
    /// Why the application would get other answers.
    Difference,
    /// Something that changes neither a definition, a row nor an answer.
    Note,
}

#[derive(Clone)]
pub struct Item {
    /// Items come in the order of their phases. One that fails is tried again at the end of each phase.
    pub phase: u8,
    pub kind: Kind,
    /// For the user, such as `table public.t`.
    pub object: String,
    /// The object that it is a part of, if any.
    pub holder: String,
    pub text: String,
}

impl Item {
    pub fn new(phase: u8, kind: Kind, object: &str, text: &str) -> Item {
        Item { phase, kind, object: object.into(), holder: String::new(), text: text.into() }
    }

    fn rows(phase: u8, table: &Table) -> Item {
        let (kind, text) = table.unpublishable.map_or((Kind::Rows, table.name.as_str()), |why| (Kind::Loss, why));
        let item = Item::new(phase, kind, &format!("the rows of table {}", table.name), text);
        Item { holder: format!("table {}", table.target), ..item }
    }
}

pub struct Schema {
    pub items: Vec<Item>,
    pub tables: Vec<Table>,
    /// A hash and the object's name for each definition.
    pub fingerprint: BTreeSet<String>,
}

impl Schema {
    pub fn read(source: &mut Source, has_owners: bool, exclusions: &Exclusions) -> Result<Schema> {
        let (mut tables, excluded) = (tables::read(source)?, exclusions.resolve(&mut source.connection)?);
        tables.retain(|table| !excluded.relations.contains_key(&table.name));
        let is_postgres = source.postgres_version.is_some();
        let read_items = if is_postgres { postgres_items } else { dumped::items };
        let items = read_items(source, &tables, has_owners, &excluded)?;
        let watched = items.iter().filter(|item| matches!(item.kind, Kind::Define | Kind::Loss));
        let definitions = watched
            .map(|it| hashed(&it.object, if is_postgres { &it.text } else { dumped::without_placement(&it.text) }));
        let shapes = tables.iter().map(|table| hashed(&format!("table {}", table.name), &table.shape));
        let fingerprint = definitions.chain(shapes).collect();
        Ok(Schema { items, tables, fingerprint })
    }
}

fn hashed(object: &str, definition: &str) -> String {
    format!("{:016x} {object}", xxh3_64(definition.as_bytes()))
}

fn postgres_items(source: &mut Source, tables: &[Table], has_owners: bool, excluded: &Excluded) -> Result<Vec<Item>> {
    let oids = |oids: &BTreeMap<String, String>| Vec::from_iter(oids.values().map(String::as_str)).join(",");
    let query = format!(
        "WITH RECURSIVE given (has_owners, target) AS (VALUES ({has_owners}, {})), \
         excluded_relations (oid) AS (SELECT unnest('{{{}}}'::oid[])), \
         excluded_schemas (oid) AS (SELECT unnest('{{{}}}'::oid[])),\n{POSTGRES_ITEMS}",
        literal(&source.target_database),
        oids(&excluded.relations),
        oids(&excluded.schemas)
    );
    let mut items = vec![Item::new(ROWS_PHASE, Kind::Prepare, "the search path", &source.set_search_path)];
    items.extend(tables.iter().map(|table| Item::rows(ROWS_PHASE, table)));
    for [phase, kind, object, holder, text] in source.connection.texts(&query)? {
        let kind = match kind.as_str() {
            "define" => Kind::Define,
            "prepare" => Kind::Prepare,
            "probe" => Kind::Probe,
            "refresh" => Kind::Refresh,
            "difference" => Kind::Difference,
            "note" => Kind::Note,
            _ => Kind::Loss,
        };
        items.push(Item { phase: phase.parse().unwrap_or(u8::MAX), kind, object, holder, text });
    }
    items.sort_by_key(|item| item.phase);
    Ok(items)
}

/// The schema as it was copied.
pub struct Copied {
    /// Those that are published.
    pub tables: Vec<Table>,
    fingerprint: BTreeSet<String>,
    slot: String,
    has_owners: bool,
    exclusions: Exclusions,
}

impl Copied {
    /// Fails if the source's schema is another now.
    pub fn load(source: &mut Source, target: &mut Connection, state: &State) -> Result<Copied> {
        let copied = Copied::stored(target, state)?;
        let (mut tables, names) = (copied.check(source)?.tables, BTreeSet::from_iter(List::TABLES.load(target)?));
        tables.retain(|table| names.contains(&table.name));
        Ok(Copied { tables, ..copied })
    }

    /// Without the tables.
    fn stored(target: &mut Connection, state: &State) -> Result<Copied> {
        let (fingerprint, exclusions) =
            (BTreeSet::from_iter(List::DEFINITIONS.load(target)?), Exclusions::load(target)?);
        Ok(Copied {
            tables: Vec::new(),
            fingerprint,
            slot: state.slot.clone(),
            has_owners: state.has_owners,
            exclusions,
        })
    }

    /// Leaves out what the source has got since the copy, if the options cover all of it.
    pub fn exclude_new(servers: &Servers, target: &mut Connection, state: &State, options: &Options) -> Result<()> {
        if !options.skips_unsupported && options.excluded_tables.is_empty() && options.excluded_schemas.is_empty() {
            return Ok(());
        }
        let (source, mut copied) = (&mut servers.source()?, Copied::stored(target, state)?);
        if copied.check(source).is_ok() {
            return Ok(());
        }
        let (chosen, losses) = Exclusions::choose(source, options)?;
        copied.exclusions = copied.exclusions.with(&chosen);
        let reported = List::LOSSES.load(target)?;
        let losses = Vec::from_iter(losses.iter().filter(|loss| !reported.contains(loss)));
        // Otherwise the caller's own check names the objects.
        if (losses.is_empty() || options.skips_unsupported) && copied.check(source).is_ok() {
            let state = state.begin(target)?;
            losses.iter().for_each(|loss| tell(format!("cannot be carried over: {loss}")));
            List::LOSSES.store(target, losses)?;
            chosen.store(target)?;
            state.commit(target)?;
        }
        Ok(())
    }

    /// Reads the schema, and fails with the objects that differ.
    pub fn check(&self, source: &mut Source) -> Result<Schema> {
        // PostgreSQL prints definitions outside the snapshot, so REINDEX CONCURRENTLY can disturb one reading.
        self.check_once(source).or_else(|_| self.check_once(source))
    }

    fn check_once(&self, source: &mut Source) -> Result<Schema> {
        let mut schema = Schema::read(source, self.has_owners, &self.exclusions)?;
        schema.fingerprint.insert(publication_fingerprint(source, &self.slot)?);
        let (old, new) =
            (only_in(&self.fingerprint, &schema.fingerprint), only_in(&schema.fingerprint, &self.fingerprint));
        let mut objects = Vec::from_iter(old.union(&new));
        // An object comes before its parts, whose names contain its own.
        objects.sort_by_key(|object| object.len());
        let described = objects.iter().map(|object| match (old.contains(*object), new.contains(*object)) {
            (true, true) => format!("{object} was altered"),
            (true, false) => format!("{object} is gone"),
            (false, _) => format!("{object} is new"),
        });
        let (shown, more) = (Vec::from_iter(described.take(CHANGES_SHOWN_MAX)), objects.len() > CHANGES_SHOWN_MAX);
        if shown.is_empty() {
            Ok(schema)
        } else {
            Err(changed(&(shown.join("; ") + if more { "; and more" } else { "" })))
        }
    }
}

/// The objects whose definitions the other fingerprint lacks.
fn only_in<'a>(one: &'a BTreeSet<String>, other: &'a BTreeSet<String>) -> BTreeSet<&'a str> {
    one.difference(other).filter_map(|entry| Some(entry.split_once(' ')?.1)).collect()
}

/// The stream leaves out in silence what the publication no longer has.
pub fn publication_fingerprint(source: &mut Source, name: &str) -> Result<String> {
    let query = format!(
        "SELECT concat_ws(' ', p.oid, pubinsert, pubupdate, pubdelete, pubtruncate, r.prrelid, \
         to_jsonb(r) ->> 'prqual' IS NULL) FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid \
         WHERE pubname = {} ORDER BY r.prrelid",
        literal(name)
    );
    Ok(hashed(&format!("publication {name}"), &values(&mut source.connection, &query)?.join(",")))
}

pub fn changed(cause: &str) -> Error {
    refusal(format!("the source's schema has changed: {cause}")).with_hint(
        "Undo the change, or leave a new table out with --exclude-table, and run this command again. \
         If rows depend on the change, run it with --abandon and start \
         again with an empty database. Until then the slot makes the source keep its changes.",
    )
}
