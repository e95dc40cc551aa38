//! Sets the target's sequences, whose values are not in the stream.

use super::{
    during,
    schema::{Exclusions, IS_OWN},
    servers::{Servers, Source},
    tell,
    trial::try_statement,
    value, values,
};
use crate::{
    Result,
    cli::pg::{Connection, literal},
};
use std::collections::BTreeMap;

/// Each sequence, with the table and the name of an integer column that draws from it.
const USES: &str = "\
    SELECT format('%I.%I', nspname, relname), attrelid::regclass, quote_ident(attname) FROM ( \
        SELECT objid, refobjid, refobjsubid FROM pg_depend \
        WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i') \
        UNION SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON d.oid = objid \
        WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass) u (drawn, holder, place) \
    JOIN pg_class c ON c.oid = drawn JOIN pg_namespace n ON n.oid = relnamespace \
    JOIN pg_attribute ON attrelid = holder AND attnum = place \
    WHERE relkind = 'S' AND atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)";

struct Position {
    /// Qualified and quoted.
    name: String,
    value: i64,
    is_called: bool,
}

impl Position {
    /// It passes over a sequence that was left out.
    fn statement(&self) -> String {
        format!("SELECT setval(to_regclass({}), '{}', {})", literal(&self.name), self.value, self.is_called)
    }
}

/// Gives each sequence the source's value.
pub fn copy(source: &mut Source, target: &mut Connection) -> Result<()> {
    for position in read(source, &Exclusions::load(target)?)? {
        target.query(&position.statement()).map_err(during(format!("cannot set the sequence {}", position.name)))?;
    }
    Ok(())
}

/// Moves each sequence beyond the copied rows, also if the source is lost. None moves back, as the target may be in use already.
/// The target is within a transaction.
pub fn advance(servers: &Servers, target: &mut Connection) -> Result<()> {
    let query = "SELECT format('%I.%I', schemaname, sequencename), increment_by > 0, last_value FROM pg_sequences";
    let found = target.texts(query)?.into_iter();
    let mut present = BTreeMap::from_iter(found.map(|[name, up, last]| (name, (up == "t", last.parse::<i64>().ok()))));
    let exclusions = Exclusions::load(target)?;
    let positions = match servers.source().and_then(|mut source| read(&mut source, &exclusions)) {
        Ok(positions) => positions,
        Err(error) => {
            tell(format!("warning: {}", error.message()));
            tell("Setting the sequences of integer columns from their rows. Set any others yourself.");
            from_rows(target, |name| present.get(name).is_none_or(|(ascends, _)| *ascends))?
        }
    };
    for position in positions {
        let Some((ascends, last)) = present.get_mut(&position.name) else { continue };
        if last.is_none_or(|last| if *ascends { position.value > last } else { position.value < last }) {
            *last = Some(position.value);
            if let Some(why) = try_statement(target, &position.statement())? {
                tell(format!("warning: cannot set the sequence {}: {why}", position.name));
            }
        }
    }
    Ok(())
}

fn read(source: &mut Source, exclusions: &Exclusions) -> Result<Vec<Position>> {
    let connection = &mut source.connection;
    let names = format!(
        "SELECT format('%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.relkind = 'S' AND {IS_OWN}"
    );
    let (names, excluded) = (values(connection, &names)?, exclusions.resolve(connection)?);
    let mut positions = Vec::new();
    for name in names.into_iter().filter(|name| !excluded.relations.contains_key(name)) {
        let [value, is_called] =
            connection.texts(&format!("SELECT last_value, is_called FROM {name}"))?.pop().unwrap_or_default();
        positions.extend(value.parse().ok().map(|value| Position { name, value, is_called: is_called == "t" }));
    }
    Ok(positions)
}

fn from_rows(target: &mut Connection, ascends: impl Fn(&str) -> bool) -> Result<Vec<Position>> {
    let mut positions = Vec::new();
    for [name, table, column] in target.texts(USES)? {
        let last =
            value(target, &format!("SELECT {}({column}) FROM {table}", if ascends(&name) { "max" } else { "min" }))?;
        positions.extend(last.parse().ok().map(|value| Position { name, value, is_called: true }));
    }
    Ok(positions)
}
