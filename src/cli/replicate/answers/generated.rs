//! The target computes generated columns itself. This finds those that may then differ from the source's.

use super::{calls, stemming::stems};
use crate::{
    Result,
    cli::{
        pg::{Connection, identifier, literal},
        replicate::{
            samples,
            schema::{Column, Table},
            servers::Source,
            trial::tentatively,
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Their last digit depends on the mathematics library.
const INEXACT: &str = "cbrt dcbrt exp dexp ln log log10 pow power dpow erf erfc gamma lgamma sin cos tan cot asin acos atan \
    atan2 sind cosd tand cotd asind acosd atand atan2d sinh cosh tanh asinh acosh atanh";
const SAMPLE_ROWS: usize = 1000;
const SAMPLE: &str = "pg_temp.distdb_sample";

pub struct Generated {
    /// The definitions of the immutable functions of users, by their names.
    routines: BTreeMap<String, String>,
    /// Why each column may differ, by [`Table::name_of`].
    pub differing: BTreeMap<String, String>,
}

impl Generated {
    pub fn new(source: &mut Source) -> Result<Generated> {
        let mut routines = BTreeMap::<String, String>::new();
        if source.postgres_version.is_some() {
            let query = "SELECT proname, pg_get_functiondef(oid) FROM pg_proc WHERE oid >= 16384 AND prokind = 'f' \
                AND provolatile = 'i' AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))";
            for [name, definition] in source.connection.texts(query)? {
                routines.entry(name.to_lowercase()).or_default().push_str(&definition);
            }
        }
        Ok(Generated { routines, differing: BTreeMap::new() })
    }

    /// Examines a table that the target's open transaction has created.
    pub fn examine(&mut self, source: &mut Source, target: &mut Connection, table: &Table) -> Result<()> {
        for column in table.columns.iter().filter(|column| column.is_generated) {
            let name = table.name_of(column);
            if !self.differing.contains_key(&name)
                && let Some(why) = self.cause(source, target, table, column)?
            {
                self.differing.insert(name, why);
            }
        }
        Ok(())
    }

    fn cause(
        &self,
        source: &mut Source,
        target: &mut Connection,
        table: &Table,
        column: &Column,
    ) -> Result<Option<String>> {
        // A partition can have an expression of its own, but the target has that of the whole table.
        let found: Vec<[String; 2]> = source.connection.texts(&format!(
            "SELECT pg_get_expr(adbin, adrelid), format_type(atttypid, atttypmod) FROM pg_attribute \
             JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum WHERE attrelid = {}::regclass AND attname = {}",
            literal(&table.target),
            literal(&column.name)
        ))?;
        let Some([expression, type_name]) = found.first() else { return Ok(None) };
        if let Some(why) = self.hazard(expression).filter(|_| source.postgres_version.is_some()) {
            return Ok(Some(why));
        }
        let name = identifier(&column.name);
        let wrong = |from: &str| {
            format!("SELECT FROM {from} WHERE {name}::text IS DISTINCT FROM ({expression})::{type_name}::text LIMIT 1")
        };
        if samples::ask(source, &wrong(&format!("ONLY {}", table.name)))?.is_some_and(|rows| !rows.is_empty()) {
            return Ok(Some("the source has stored values that its expression no longer gives".into()));
        }
        let columns = Vec::from_iter(table.columns.iter().map(|it| identifier(&it.name))).join(", ");
        let rows = samples::read(source, &format!("SELECT {columns} FROM ONLY {} LIMIT {SAMPLE_ROWS}", table.name))?;
        let differs = tentatively(target, |target| {
            target
                .query(&format!("CREATE TEMPORARY TABLE {SAMPLE} AS SELECT {columns} FROM {} LIMIT 0", table.target))?;
            samples::load(target, SAMPLE, &rows, || Ok(()))?;
            Ok(!target.query(&wrong(SAMPLE))?.is_empty())
        })?;
        Ok(match differs {
            Ok(differs) => differs.then(|| "distdb computes other values for some of its rows".into()),
            Err(error) => Some(format!("distdb cannot compute it for some rows: {}", error.message())),
        })
    }

    /// What may give another value for a later row, in an expression or in the functions that it calls.
    fn hazard(&self, expression: &str) -> Option<String> {
        let (mut pending, mut seen) = (vec![expression], BTreeSet::new());
        while let Some(sql) = pending.pop() {
            let code = String::from_iter(sql.split('\'').step_by(2));
            let operator = ["^", "||/"].into_iter().find(|it| code.contains(it)).map(str::to_owned);
            if let Some(name) = calls(&code).find(|name| INEXACT.split(' ').any(|it| it == name.as_str())).or(operator)
            {
                return Some(format!("the last digit of {name} can differ in distdb"));
            } else if stems(sql) {
                return Some("a few words have other stems in distdb".into());
            }
            let new = calls(&code).filter(|name| seen.insert(name.clone()));
            pending.extend(new.filter_map(|name| self.routines.get(&name).map(String::as_str)));
        }
        None
    }
}
