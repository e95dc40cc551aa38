//! The form of what an expression may need beside its rows.
//!
//! It comes behind the plan, so that what no expression of the plan reads can stay at home: all settings of a session are
//! many times as long as a short plan.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken, unknown, unknown_tag},
    tables::other_version,
    writer::Writer,
};
use crate::{
    base::{
        datetime::{DateFormat, DateOrder, IntervalStyle, Zone},
        sqlstate::SqlState,
        text::{ByteaOutput, Style},
        types::Types,
    },
    catalog::{self, Catalog, Delta},
    error::{Error, Result},
    sql::expr::{Context, SessionFacts, context::Effects},
};
use std::{collections::BTreeMap, sync::Arc};

/// What evaluation leaves behind goes home in the summary ([`Context::take_setting_changes`]).
impl Form for Arc<Context> {
    fn write(&self, to: &mut Writer<'_>) {
        to.shared_as_needed(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Context>> {
        from.shared()
    }
}

impl Form for Context {
    fn write(&self, to: &mut Writer<'_>) {
        let Context {
            session,
            has_fixed_settings: _,
            draws: _,
            parameters,
            subplans,
            subplan_errors,
            spilled_rows: _,
            // Subqueries of rows are run where the statement is.
            correlated: _,
            transaction_micros,
            statement_micros,
            clock_micros,
            seed: _,
            transaction_id,
            memory_bytes_max,
            work_memory_bytes,
            temporary_bytes_max,
            new_keyspaces,
            shown_catalog: _,
            effects: _,
        } = self;
        match self.follows_changes() {
            true => self.current_session().write(to),
            false => session.write(to),
        }
        parameters.write(to);
        subplans.write(to);
        subplan_errors.write(to);
        transaction_micros.write(to);
        statement_micros.write(to);
        clock_micros.write(to);
        // Random numbers are counted where they are drawn, so every copy has a seed of its own.
        self.draw_seed().write(to);
        transaction_id.write(to);
        memory_bytes_max.write(to);
        work_memory_bytes.write(to);
        temporary_bytes_max.write(to);
        new_keyspaces.write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Context> {
        Ok(Context {
            session: Form::read(from)?,
            has_fixed_settings: false,
            draws: Default::default(),
            parameters: Form::read(from)?,
            subplans: Form::read(from)?,
            subplan_errors: Form::read(from)?,
            spilled_rows: Vec::new(),
            correlated: None,
            transaction_micros: Form::read(from)?,
            statement_micros: Form::read(from)?,
            clock_micros: Form::read(from)?,
            seed: Form::read(from)?,
            transaction_id: Form::read(from)?,
            memory_bytes_max: Form::read(from)?,
            work_memory_bytes: Form::read(from)?,
            temporary_bytes_max: Form::read(from)?,
            new_keyspaces: Form::read(from)?,
            shown_catalog: None,
            effects: Effects::of_copy(),
        })
    }
}

impl Form for Arc<SessionFacts> {
    fn write(&self, to: &mut Writer<'_>) {
        to.shared_as_needed(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<SessionFacts>> {
        from.shared()
    }
}

impl Form for SessionFacts {
    fn write(&self, to: &mut Writer<'_>) {
        let SessionFacts {
            style,
            user,
            role: _,
            definer: _,
            database,
            search_path,
            settings,
            initial_settings,
            process_id,
            catalog,
            database_id,
        } = self;
        style.write(to);
        user.write(to);
        database.write(to);
        search_path.write(to);
        process_id.write(to);
        database_id.write(to);
        for values in [settings, initial_settings] {
            match to.needs().settings {
                true => values.write(to),
                false => to.number(0),
            }
        }
        write_catalog(catalog, to);
    }

    fn read(from: &mut Reader<'_>) -> Result<SessionFacts> {
        let mut facts = SessionFacts {
            style: Form::read(from)?,
            user: Form::read(from)?,
            role: None,
            definer: None,
            database: Form::read(from)?,
            search_path: Form::read(from)?,
            process_id: Form::read(from)?,
            database_id: Form::read(from)?,
            settings: Form::read(from)?,
            initial_settings: Form::read(from)?,
            catalog: read_catalog(from)?,
        };
        facts.style.types = Types::new(facts.catalog.clone());
        Ok(facts)
    }
}

impl Form for BTreeMap<String, String> {
    fn write(&self, to: &mut Writer<'_>) {
        to.number(self.len() as u64);
        for (name, value) in self {
            name.write(to);
            value.write(to);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<BTreeMap<String, String>> {
        Vec::<(String, String)>::read(from).map(|pairs| pairs.into_iter().collect())
    }
}

/// Nothing reads it: whoever receives it may take the catalog that is at hand.
const ANY: u8 = 0;
/// The one with this version.
const VERSION: u8 = 1;
/// One that nobody else has, as the rows it is made of.
const WHOLE: u8 = 2;
/// The one with this version, and a session's temporary objects as their rows.
const OVERLAID: u8 = 3;
/// One that nobody else has, as a delta from the sender's.
const DELTA: u8 = 4;

/// The messages with which a receiver refuses a delta or a version. Senders recognize them, so they are part of the protocol.
const BASE_MISSING: &str = "the node does not have the base of a catalog delta";
const OTHER_VERSION: &str = "the catalog has another version on another node";

record!(Delta { base, version, rows });

/// How a request may name the catalog that its expressions read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatalogForm {
    /// By its version if it is the sender's own, and otherwise with all its rows.
    Version,
    /// By its version if it is the sender's own, and otherwise as a delta from that.
    VersionOrDelta,
    /// With all its rows, which any receiver can read.
    Whole,
    /// The same, and the tables of its plan with all that they have.
    WholeWithTables,
}

/// Whether a request was refused unread because the receiver has another catalog than the one that it refers to. Any schema change
/// causes that until it has reached all nodes. The request should be sent again with [`CatalogForm::Whole`].
pub(crate) fn lacks_catalog(error: &Error) -> bool {
    error.state() == SqlState::SERIALIZATION_FAILURE
        && error.is_stale_catalog()
        && [BASE_MISSING, OTHER_VERSION].contains(&error.message())
}

fn write_catalog(catalog: &Arc<Catalog>, to: &mut Writer<'_>) {
    if !to.needs().catalog {
        return to.byte(ANY);
    }
    let base = to.catalog().filter(|_| !matches!(to.catalog_form, CatalogForm::Whole | CatalogForm::WholeWithTables));
    if base.is_some_and(|known| Arc::ptr_eq(known, catalog) || known == catalog) {
        to.byte(VERSION);
        return catalog.version().write(to);
    }
    let is_overlaid = |known: &Arc<Catalog>| matches!(catalog.has_only_temporary_changes(known), Ok(Some(true)));
    if catalog.has_temporary_schema() && base.is_some_and(is_overlaid) {
        to.byte(OVERLAID);
        catalog.version().write(to);
        return Arc::new(Catalog::default().with_overlay_of(catalog)).write(to);
    }
    if let Some(known) = base.filter(|_| to.catalog_form == CatalogForm::VersionOrDelta) {
        to.byte(DELTA);
        return match Delta::between(known, catalog) {
            Ok(delta) => delta.write(to),
            Err(error) => to.refuse(error),
        };
    }
    to.byte(WHOLE);
    catalog.write(to);
}

fn read_catalog(from: &mut Reader<'_>) -> Result<Arc<Catalog>> {
    let known = from.catalog()?;
    match from.byte()? {
        ANY => Ok(known.clone()),
        tag @ (VERSION | OVERLAID) => match u64::read(from)? {
            version if version != known.version() => Err(other_version(OTHER_VERSION, version, known.version())),
            _ if tag == VERSION => Ok(known.clone()),
            _ => Arc::<Catalog>::read(from).map(|overlay| Arc::new(known.with_overlay_of(&overlay))),
        },
        WHOLE => Form::read(from),
        DELTA => match Delta::read(from)?.applied_to(known) {
            Ok(Some(catalog)) => Ok(Arc::new(catalog)),
            Ok(None) => Err(Error::new(SqlState::SERIALIZATION_FAILURE, BASE_MISSING).with_stale_catalog()),
            Err(cause) => Err(broken("a catalog has a broken row").with_cause(cause)),
        },
        tag => Err(unknown_tag("catalog", tag)),
    }
}

/// The rows that make it.
impl Form for Arc<Catalog> {
    fn write(&self, to: &mut Writer<'_>) {
        match catalog::differences(None, self) {
            Err(error) => to.refuse(error),
            Ok(rows) => {
                to.number(rows.len() as u64);
                for (key, value) in rows {
                    key.write(to);
                    value.unwrap_or_default().write(to);
                }
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Arc<Catalog>> {
        let rows = Vec::<(Vec<u8>, Vec<u8>)>::read(from)?;
        catalog::from_rows(rows).map(Arc::new).map_err(|cause| broken("a catalog has a broken row").with_cause(cause))
    }
}

const DATE_ORDERS: [DateOrder; 3] = [DateOrder::MonthDayYear, DateOrder::DayMonthYear, DateOrder::YearMonthDay];

/// One byte has the order and the format of dates. Types are not sent: the reader takes them from the catalog that follows.
impl Form for Style {
    fn write(&self, to: &mut Writer<'_>) {
        let Style {
            bytea,
            extra_float_digits,
            date_order,
            date_format,
            interval,
            array_nulls,
            zone,
            now_micros,
            types: _,
        } = self;
        bytea.write(to);
        extra_float_digits.write(to);
        let order = DATE_ORDERS.iter().position(|order| order == date_order).unwrap_or(0);
        to.byte(1 + order as u8 + 3 * *date_format as u8);
        interval.write(to);
        array_nulls.write(to);
        zone.write(to);
        now_micros.write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Style> {
        let (bytea, extra_float_digits) = (Form::read(from)?, Form::read(from)?);
        let dates = usize::from(from.byte()?.wrapping_sub(1));
        Ok(Style {
            bytea,
            extra_float_digits,
            date_order: DATE_ORDERS[dates % 3],
            date_format: *DateFormat::ALL.get(dates / 3).ok_or_else(|| broken("a style of dates is unknown"))?,
            interval: Form::read(from)?,
            array_nulls: Form::read(from)?,
            zone: Form::read(from)?,
            now_micros: Form::read(from)?,
            types: Types::default(),
        })
    }
}

choice!(ByteaOutput, "form of bytea":
    1 Hexadecimal,
    2 Escaped,
);

choice!(IntervalStyle, "form of intervals":
    1 Postgres,
    2 PostgresVerbose,
    3 SqlStandard,
    4 Iso8601,
);

/// Further from UTC than any zone that can be written.
const ZONE_SECONDS_MAX: i32 = 7 * 86_400;

/// A zone of the database of zones travels by its name.
impl Form for Zone {
    fn write(&self, to: &mut Writer<'_>) {
        match self {
            Zone::Utc => to.byte(1),
            Zone::Fixed(seconds_east) => {
                to.byte(2);
                seconds_east.write(to);
            }
            Zone::Named(zone) => {
                to.byte(3);
                to.bytes(zone.name().as_bytes());
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Zone> {
        match from.byte()? {
            1 => Ok(Zone::Utc),
            2 => match i32::read(from)? {
                seconds if (-ZONE_SECONDS_MAX..=ZONE_SECONDS_MAX).contains(&seconds) => Ok(Zone::Fixed(seconds)),
                _ => Err(broken("a time zone is out of range")),
            },
            3 => Zone::named(from.text()?).ok_or_else(|| unknown("time zone")),
            tag => Err(unknown_tag("time zone", tag)),
        }
    }
}
