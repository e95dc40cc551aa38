//! Functions of PostgreSQL that the registry does not list: those behind operators, and those of missing features.

use super::{Binder, collation::derive_from, position::Start};
use crate::{
    base::{
        features::Feature,
        types::{Collation, DataType, TypeKind},
    },
    catalog::{collation::numbered, defaults::Provider},
    error::{Error, Result},
    sql::expr::{
        Expr,
        cast::is_implicit,
        functions::{strings::case_rules, unicode::CASE_FOLD},
        operator,
        registry::find_internal,
    },
};
use sqlparser::{ast, tokenizer::Span};

/// The function of an operator is named after the type of its operands and one of [`OPERATORS`], as `int4pl` is.
const OPERANDS: &[(&str, TypeKind)] = &[
    ("bool", TypeKind::Bool),
    ("bpchar", TypeKind::Bpchar),
    ("bytea", TypeKind::Bytea),
    ("date_", TypeKind::Date),
    ("float4", TypeKind::Float4),
    ("float8", TypeKind::Float8),
    ("int2", TypeKind::Int2),
    ("int4", TypeKind::Int4),
    ("int8", TypeKind::Int8),
    ("interval_", TypeKind::Interval),
    ("jsonb_", TypeKind::Jsonb),
    ("numeric_", TypeKind::Numeric),
    ("text", TypeKind::Text),
    ("text_", TypeKind::Text),
    ("timestamp_", TypeKind::Timestamp),
    ("timestamptz_", TypeKind::Timestamptz),
    ("uuid_", TypeKind::Uuid),
];

const OPERATORS: &[(&str, &str)] = &[
    ("eq", "="),
    ("ne", "<>"),
    ("lt", "<"),
    ("le", "<="),
    ("gt", ">"),
    ("ge", ">="),
    ("pl", "+"),
    ("add", "+"),
    ("mi", "-"),
    ("sub", "-"),
    ("mul", "*"),
    ("div", "/"),
    ("mod", "%"),
    ("cat", "||"),
    ("concat", "||"),
    ("like", "~~"),
    ("iclike", "~~*"),
    ("regexeq", "~"),
    ("icregexeq", "~*"),
];

const SNAPSHOT_VALUE: &str = "a snapshot as a value";
const SNAPSHOT_VALUE_HINT: &str = "pg_current_wal_lsn() and pg_export_snapshot() name a point among the commits. For Debezium's \
    incremental snapshots, set read.only to false and use a signal table.";

/// Missing features, with the names of their functions. A `*` stands for the rest of a name, or for its start.
const MISSING: &[(&str, &str)] = &[
    ("a query as an argument of text search", "ts_stat ts_rewrite"),
    ("a range type", "int4range int8range numrange daterange tsrange tstzrange *multirange range_agg isempty"),
    ("a geometric type", "point box circle line lseg polygon"),
    ("XML", "xmlagg xmltext xmlcomment xpath xpath_exists xml_is_well_formed *_to_xml"),
    ("a large object", "lo_* loread lowrite has_largeobject_privilege"),
    ("encryption", "encrypt decrypt pgp_*"),
    ("a special function", "erf erfc gamma lgamma"),
    ("Unicode's tables", "unicode_version icu_unicode_version unicode_assigned"),
    ("removing statistics", "pg_clear_relation_stats pg_clear_attribute_stats"),
    ("a trial conversion of JSON", "jsonb_populate_record_valid"),
    ("the privileges of any object by its address", "pg_get_acl"),
    ("TOAST", "pg_column_toast_chunk_id"),
    ("seeding random()", "setseed"),
    (SNAPSHOT_VALUE, "txid_current_snapshot pg_current_snapshot txid_snapshot_* pg_snapshot_* *_visible_in_snapshot"),
    ("a file of the write-ahead log", "pg_walfile_* pg_switch_wal pg_ls_waldir"),
    ("a physical replication slot", "pg_create_physical_replication_slot pg_sync_replication_slots"),
    ("copying a replication slot", "pg_copy_*_replication_slot"),
    ("reading a slot without a replication connection", "pg_logical_slot_*"),
];

impl Binder<'_> {
    /// A call that no listed function takes. It fails with `error` unless the name is one of this file.
    pub(super) fn unlisted_call(
        &mut self,
        name: &str,
        arguments: Vec<(Expr, &ast::Expr)>,
        error: Error,
        span: Span,
    ) -> Result<Expr> {
        if let Some((feature, _)) =
            MISSING.iter().find(|(_, names)| names.split(' ').any(|pattern| fits(name, pattern)))
        {
            let error = self.unsupported(&format!("{feature}, as in the function {name},"), span);
            return Err(error.with_hint(match *feature {
                SNAPSHOT_VALUE => SNAPSHOT_VALUE_HINT,
                _ => "In psql, \\dfS lists the functions that exist.",
            }));
        }
        if name == "casefold" && arguments.len() == 1 {
            return self.call_bound("lower", arguments, span).and_then(|lower| case_folding(self, lower));
        }
        if crate::sql::parse::sql_json::is_plain_form(name) {
            return super::sql_json::plain_sql_json(self, name, arguments, span);
        }
        // As an overload it would make `age('2000-01-01')` ambiguous.
        if name == "age" && matches!(&arguments[..], [(only, _)] if only.data_type().kind == TypeKind::Xid) {
            return self.call_bound("mxid_age", arguments, span);
        }
        let (Some((data_type, symbol)), Ok([left, right])) = (operator_of(name), <[_; 2]>::try_from(arguments)) else {
            return Err(error);
        };
        if !is_implicit(left.0.data_type(), data_type) || !is_implicit(right.0.data_type(), data_type) {
            return Err(error);
        }
        let left = (self.argument(left.0, data_type, left.1)?, left.1);
        let right = (self.argument(right.0, data_type, right.1)?, right.1);
        let before = left.1;
        match operator::comparison_of(symbol) {
            Some(comparison) => self.compare(comparison, (left.0, left.1.start()), (right.0, right.1.start()), span),
            None => self.operator(symbol, vec![left, right], before).map_err(|_| error),
        }
    }
}

/// `casefold` from the same call of `lower`, which is what it means under a locale of the C library.
fn case_folding(binder: &Binder<'_>, mut call: Expr) -> Result<Expr> {
    let (context, Expr::Call { function, arguments, data_type }) = (binder.context, &mut call) else { return Ok(call) };
    let is_built_in =
        match derive_from(&*arguments)?.decided().unwrap_or_default().filter(|it| *it != Collation::DEFAULT) {
            Some(collation) => numbered(context.catalog, collation)
                .map_or(collation.provider() == Provider::Builtin.code(), |it| it.locale.provider == Provider::Builtin),
            None => {
                let locale = context.catalog.database_by_id(context.database).and_then(|it| it.locale.as_ref());
                locale.is_some_and(|it| it.provider == Provider::Builtin)
            }
        };
    let rules = case_rules(&Vec::from_iter(arguments.iter().map(Expr::data_type)), *data_type);
    // During an upgrade, a stored definition means on this node what it means on the others.
    let must_wait = binder.lookup.replayed().is_some() && !context.statistics.is_enabled(Feature::CorrectedResults);
    if (rules.has_full_case() || is_built_in && rules.has_unicode_case()) && !must_wait {
        context.statistics.require_feature(Feature::CorrectedResults)?;
        *function = find_internal(CASE_FOLD)?;
    }
    Ok(call)
}

fn fits(name: &str, pattern: &str) -> bool {
    pattern.split_once('*').map_or(name == pattern, |(start, end)| name.starts_with(start) && name.ends_with(end))
}

/// The type of the operands, and the symbol.
fn operator_of(name: &str) -> Option<(DataType, &'static str)> {
    OPERANDS.iter().find_map(|(prefix, kind)| {
        let rest = name.strip_prefix(prefix)?;
        OPERATORS.iter().find(|(suffix, _)| *suffix == rest).map(|(_, symbol)| (DataType::of(*kind), *symbol))
    })
}
