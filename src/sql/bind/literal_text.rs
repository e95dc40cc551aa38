//! Literals in stored SQL whose text alone does not keep their meaning: times, and values with enum labels or fields.

use super::Binder;
use crate::{
    base::{
        fiber,
        ids::DatabaseId,
        text::{self, Style},
        types::{DataType, EnumLabel, RowField, TypeCatalog, TypeKind, Types},
    },
    catalog::Catalog,
};
use std::{collections::BTreeMap, sync::Arc};

/// Records or replays a literal. Gives the text to read in its place, if there is another.
pub(super) fn present_text(binder: &Binder<'_>, written: &str, to: DataType) -> Option<String> {
    if to.kind.user_oid().is_some() {
        return of_user_type(binder, written, to);
    }
    if binder.lookup.replayed().is_some() {
        return binder.replayed_literal(written, to.oid()).map(str::to_owned);
    }
    let meaning = portable_text(written, to, binder.context.style)?;
    binder.record_literal(written, to.oid(), meaning.clone());
    Some(meaning)
}

/// The text of a date, time or interval that every session reads as this one does, unless it is written so.
fn portable_text(written: &str, to: DataType, style: &Style) -> Option<String> {
    use TypeKind::{Date, Interval, Time, Timestamp, Timestamptz, Timetz};
    if !matches!(to.kind, Date | Time | Timetz | Timestamp | Timestamptz | Interval) {
        return None;
    }
    let value = text::parse_with(written, to, style).ok()?;
    if to.kind == Interval && text::parse(written, to).is_ok_and(|usual| usual == value) {
        return None;
    }
    Some(text::to_text(&value, to)).filter(|text| text != written)
}

/// Reads the text with the labels and fields of that time, and writes the value with the present ones.
fn of_user_type(binder: &Binder<'_>, written: &str, to: DataType) -> Option<String> {
    let catalog = binder.context.catalog;
    let (mut labels, mut fields) = (BTreeMap::new(), BTreeMap::new());
    for oid in catalog.types_within(to.into()) {
        if let Some(present) = catalog.labels(oid) {
            labels.extend(former_labels(binder, written, oid, present).map(|former| (oid, former)));
        } else if let Some(present) = catalog.composite_fields(oid) {
            let known = binder.lookup.known_fields(oid, &present);
            if known.iter().any(|field| field.dropped != field.name.is_empty()) {
                fields.insert(oid, known.iter().map(former_field).collect());
            }
        }
    }
    if labels.is_empty() && fields.is_empty() {
        return None;
    }
    let types = Types::new(Arc::new(FormerTypes { catalog: catalog.clone(), labels, fields }));
    let value = text::parse_with(written, to.bare(), &Style { types, ..Style::default() }).ok()?;
    Some(catalog.types().text_of(&value, to.bare()))
}

/// The type of a field that was dropped since may no longer exist.
fn former_field(known: &RowField) -> RowField {
    let data_type = if known.dropped { DataType::of(TypeKind::Text) } else { known.data_type };
    RowField { dropped: known.name.is_empty(), ..RowField::new(&known.name, data_type) }
}

/// Records the labels that a text may contain. Gives all under their recorded names, if one was renamed since.
fn former_labels(binder: &Binder<'_>, written: &str, oid: u32, present: &[EnumLabel]) -> Option<Vec<EnumLabel>> {
    if binder.lookup.follows_columns() {
        let unescaped = |text: &str| text.replace(['"', '\\'], "");
        let written = unescaped(written);
        for label in present {
            fiber::charge(written.len() + 100);
            if written.contains(&unescaped(&label.label)) {
                binder.record_literal(&label.label, oid, label.oid.to_string());
            }
        }
    }
    let recorded = binder.lookup.replayed()?.literals.iter().filter(|it| it.type_oid == oid);
    let recorded: BTreeMap<&str, u32> =
        recorded.filter_map(|it| Some((&*it.written, it.meaning.parse().ok()?))).collect();
    fiber::charge(recorded.len() * present.len());
    let renamed = recorded.iter().filter_map(|(name, id)| {
        let label = present.iter().find(|it| it.oid == *id && it.label != *name)?;
        Some(EnumLabel { label: (*name).to_owned(), ..label.clone() })
    });
    // The first label of a name is read, so these hide the labels that have taken their names.
    let renamed: Vec<EnumLabel> = renamed.collect();
    (!renamed.is_empty()).then(|| [&renamed, present].concat())
}

/// A catalog in which some types are as a stored text knew them. Only for reading text: its labels are not in order.
struct FormerTypes {
    catalog: Catalog,
    labels: BTreeMap<u32, Vec<EnumLabel>>,
    fields: BTreeMap<u32, Arc<[RowField]>>,
}

impl TypeCatalog for FormerTypes {
    fn type_name(&self, oid: u32) -> Option<String> {
        self.catalog.type_name(oid)
    }

    fn labels(&self, oid: u32) -> Option<&[EnumLabel]> {
        self.labels.get(&oid).map(Vec::as_slice).or_else(|| self.catalog.labels(oid))
    }

    fn composite_fields(&self, oid: u32) -> Option<Arc<[RowField]>> {
        self.fields.get(&oid).cloned().or_else(|| self.catalog.composite_fields(oid))
    }

    fn database_of_type(&self, oid: u32) -> Option<DatabaseId> {
        self.catalog.database_of_type(oid)
    }

    fn base_type(&self, oid: u32) -> Option<DataType> {
        self.catalog.base_type(oid)
    }
}
