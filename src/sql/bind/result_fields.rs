//! The columns of a statement's result, which are known before it is planned.

use super::Bound;
use crate::{
    base::types::{DataType, TypeKind},
    sql::{
        plan::Field,
        statement::ExplainFormat,
        utility::{Listing, Utility},
    },
};
use std::mem::take;

impl Bound {
    /// Moves the columns of the result out. The statement within EXPLAIN or COPY keeps its own.
    pub(in crate::sql) fn take_fields(&mut self) -> Vec<Field> {
        match self {
            Bound::Query(query) => take(&mut query.fields),
            Bound::Insert { returning, .. }
            | Bound::Update { returning, .. }
            | Bound::Delete { returning, .. }
            | Bound::ChangeFound { returning, .. } => {
                returning.as_mut().map(|it| take(&mut it.fields)).unwrap_or_default()
            }
            Bound::Write(write) => take(&mut write.fields),
            Bound::Explain { shape, .. } => {
                let kind = match shape.format {
                    ExplainFormat::Text => TypeKind::Text,
                    ExplainFormat::Json => TypeKind::Json,
                };
                vec![Field { data_type: DataType::of(kind), ..text_field("QUERY PLAN") }]
            }
            Bound::Utility(utility) => fields_of(utility),
            Bound::Define(_) | Bound::CopyQuery(..) => Vec::new(),
        }
    }
}

fn text_field(name: &str) -> Field {
    Field { name: name.to_owned(), data_type: DataType::of(TypeKind::Text), origin: None, domain: None }
}

/// SHOW answers with rows.
fn fields_of(utility: &Utility) -> Vec<Field> {
    match utility {
        Utility::Show(Some(name)) if name == "jobs" => ["job", "state"].map(text_field).into(),
        Utility::Show(Some(name)) => vec![text_field(shown_name(name))],
        Utility::ShowListing(listing) => listing_columns(listing).iter().copied().map(text_field).collect(),
        Utility::Execute { within: Some(within), .. } => {
            Vec::from_iter(within.plan_type.map(|data_type| Field { data_type, ..text_field("QUERY PLAN") }))
        }
        Utility::Show(None) => ["name", "setting", "description"].map(text_field).into(),
        _ => Vec::new(),
    }
}

/// The name under which PostgreSQL shows a setting.
fn shown_name(name: &str) -> &str {
    match name {
        "timezone" => "TimeZone",
        "datestyle" => "DateStyle",
        "intervalstyle" => "IntervalStyle",
        name => name,
    }
}

/// The names of the result's columns, which are all text.
fn listing_columns(listing: &Listing) -> &'static [&'static str] {
    match listing {
        Listing::Databases => &["database_name"],
        Listing::Tables { .. } => &["schema_name", "table_name"],
        Listing::CreateTable(_) => &["table_name", "create_statement"],
    }
}
