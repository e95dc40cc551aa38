//! Values that travel as another type, because their fields are private or must be checked.

#[cfg(test)]
use super::schema::{Described, Schema, Type};
use super::{Field, message};
use crate::{
    base::{
        position::Intervals,
        protobuf::{self, Wire},
        sqlstate::SqlState,
    },
    catalog::{self, Catalog},
    error::{Effect, Error, NotOwner, Result},
    rpc::codec::{
        Reader, Writer,
        failure::{Cause, causes},
        reader::broken,
    },
};
use std::{net::IpAddr, ops::RangeInclusive, sync::Arc, time::Duration};

/// `Type => Sent: encode, decode;` Tests take their samples from `schema::prepared`.
macro_rules! converted {
    ($($type:ty => $sent:ty: $encode:expr, $decode:expr;)*) => {
        $(impl Field for $type {
            fn put(&self, number: u32, to: &mut Writer<'_>) {
                let encode: fn(&Self) -> Result<$sent> = $encode;
                match encode(self) {
                    Ok(sent) => sent.put(number, to),
                    Err(error) => to.refuse(error),
                }
            }

            fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
                let decode: fn($sent) -> Result<Self> = $decode;
                decode(Field::take(value, from)?)
            }
        }

        #[cfg(test)]
        impl Described for $type {
            fn describe(schema: &mut Schema) -> Type {
                <$sent>::describe(schema)
            }
        })*
    };
}

converted! {
    Error => Failure: |error| Ok(Failure::of(error)), Failure::into_error;
    Arc<Catalog> => CatalogRows: |catalog| CatalogRows::of(catalog), CatalogRows::into_catalog;
    Duration => Time:
        |time| Ok(Time { seconds: time.as_secs(), nanos: time.subsec_nanos() }),
        |Time { seconds, nanos }| (nanos < 1_000_000_000).then(|| Duration::new(seconds, nanos)).ok_or_else(out_of_range);
    RangeInclusive<u32> => Range:
        |range| Ok(Range { first: *range.start(), last: *range.end() }),
        |range| Ok(range.first..=range.last);
    RangeInclusive<u8> => Range:
        |range| Ok(Range { first: u32::from(*range.start()), last: u32::from(*range.end()) }),
        |range| Ok(byte(range.first)?..=byte(range.last)?);
    IpAddr => String: |host| Ok(host.to_string()), |text| text.parse::<IpAddr>().map_err(|_| out_of_range());
    Box<str> => String: |text| Ok(text.to_string()), |text| Ok(text.into_boxed_str());
    [u32; 3] => Vec<u32>: |parts| Ok(parts.to_vec()), |parts| <[u32; 3]>::try_from(parts).map_err(|_| out_of_range());
}

fn out_of_range() -> Error {
    broken("a value is out of range")
}

fn byte(number: u32) -> Result<u8> {
    u8::try_from(number).map_err(|_| out_of_range())
}

struct Time {
    seconds: u64,
    nanos: u32,
}

message!(Time { 1 seconds, 2 nanos });

struct Range {
    first: u32,
    last: u32,
}

message!(Range { 1 first, 2 last });

/// Every range read carries these, so the bounds are written without a copy.
impl Field for Intervals {
    fn put(&self, number: u32, to: &mut Writer<'_>) {
        let start = protobuf::begin(number, to.out());
        self.bounds().iter().for_each(|bound| bound.put(1, to));
        protobuf::end(start, to.out());
    }

    fn take<'a>(value: Wire<'a>, from: &mut Reader<'a>) -> Result<Self> {
        Intervals::try_from(<Vec<Vec<u8>> as Field>::take(value, from)?).map_err(broken)
    }
}

#[cfg(test)]
impl Described for Intervals {
    fn describe(schema: &mut Schema) -> Type {
        let bounds = Vec::<Vec<u8>>::line(schema, 1, "bounds");
        schema.message("Intervals", &[bounds])
    }
}

struct CatalogRows {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
}

message!(CatalogRows { 1 rows });

impl CatalogRows {
    fn of(whole: &Catalog) -> Result<CatalogRows> {
        let rows = catalog::differences(None, whole)?.into_iter();
        Ok(CatalogRows { rows: rows.map(|(key, value)| (key, value.unwrap_or_default())).collect() })
    }

    fn into_catalog(self) -> Result<Arc<Catalog>> {
        catalog::from_rows(self.rows)
            .map(Arc::new)
            .map_err(|cause| broken("a catalog has a broken row").with_cause(cause))
    }
}

/// All that a client may be told of an error, and the text of its causes.
struct Failure {
    state: String,
    message: String,
    effect: Effect,
    is_stale_snapshot: bool,
    is_stale_catalog: bool,
    is_final: bool,
    not_owner: Option<NotOwner>,
    position: Option<u32>,
    detail: Option<String>,
    hint: Option<String>,
    context: Option<String>,
    schema: Option<String>,
    table: Option<String>,
    column: Option<String>,
    constraint: Option<String>,
    data_type: Option<String>,
    key: Option<Vec<u8>>,
    row: Option<u64>,
    cause: Option<String>,
}

message!(Failure {
    1 state, 2 message, 3 effect, 4 is_stale_snapshot, 5 is_stale_catalog, 6 is_final, 7 not_owner, 8 position,
    9 detail, 10 hint, 11 context, 12 schema, 13 table, 14 column, 15 constraint, 16 data_type, 17 key, 18 row,
    19 cause,
});

impl Failure {
    fn of(error: &Error) -> Failure {
        Failure {
            state: error.state().as_str().to_owned(),
            message: error.message().to_owned(),
            effect: error.effect(),
            is_stale_snapshot: error.is_stale_snapshot(),
            is_stale_catalog: error.is_stale_catalog(),
            is_final: error.is_final(),
            not_owner: error.not_owner().cloned(),
            position: error.position(),
            detail: error.detail().map(str::to_owned),
            hint: error.hint().map(str::to_owned),
            context: error.context().map(str::to_owned),
            schema: error.schema().map(str::to_owned),
            table: error.table().map(str::to_owned),
            column: error.column().map(str::to_owned),
            constraint: error.constraint().map(str::to_owned),
            data_type: error.data_type().map(str::to_owned),

            key: error.key().map(<[u8]>::to_vec),
            row: error.row(),
            cause: causes(error),
        }
    }

    fn into_error(self) -> Result<Error> {
        let state = <[u8; 5]>::try_from(self.state.as_bytes()).ok().and_then(SqlState::from_bytes);
        let state = state.ok_or_else(|| broken("an error has no SQLSTATE"))?;
        let mut error = Error::new(state, self.message).with_effect(self.effect);
        if self.is_stale_snapshot {
            error = error.with_stale_snapshot();
        }
        if self.is_stale_catalog {
            error = error.with_stale_catalog();
        }
        if self.is_final {
            error = error.with_final();
        }
        error = self.not_owner.into_iter().fold(error, Error::with_not_owner);
        error = self.position.into_iter().fold(error, Error::with_position);
        error = self.detail.into_iter().fold(error, Error::with_detail);
        error = self.hint.into_iter().fold(error, Error::with_hint);
        error = self.context.into_iter().fold(error, Error::with_context);
        error = self.column.into_iter().fold(error, Error::with_column);
        error = self.constraint.into_iter().fold(error, Error::with_constraint);
        error = self.data_type.into_iter().fold(error, Error::with_data_type);
        error = self.row.into_iter().fold(error, Error::with_row);
        if let (Some(schema), Some(table)) = (self.schema, self.table) {
            error = error.with_table(schema, table);
        }
        error = self.key.as_deref().into_iter().fold(error, Error::with_key);
        Ok(self.cause.map(Cause).into_iter().fold(error, Error::with_cause))
    }
}
