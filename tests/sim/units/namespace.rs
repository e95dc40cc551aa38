//! Key-value writes to a table that has a trigger.

use distdb::{
    catalog::{Catalog, Table},
    coordinator::{DEFAULT_NAMESPACE, for_tests::Namespace},
    kv::records::RecordLayout,
};
use serde_json::json;
use std::sync::Arc;

#[test]
fn no_write_skips_a_stored_trigger() {
    for (event, firing, refused) in [
        ("Insert", "Origin", [true, false]),
        ("Update", "Always", [true, false]),
        ("Delete", "Origin", [false, true]),
        ("Truncate", "Origin", [false, false]),
        ("Insert", "Disabled", [false, false]),
    ] {
        let trigger = json!({
            "oid": 20_001, "name": "guard", "function": 20_000, "timing": "Before", "events": [event], "for_each_row": false,
            "columns": [], "arguments": [], "is_constraint": false, "deferral": "NotDeferrable", "firing": firing,
        });
        let mut catalog = Catalog::bootstrap(1);
        let mut table = Table::clone(catalog.records_table().unwrap());
        table.triggers.push(serde_json::from_value(trigger).unwrap());
        catalog.put_table(table);
        assert!(!RecordLayout::resolve(&catalog).unwrap().is_plain());
        let namespace = Namespace::resolve(&Arc::new(catalog), DEFAULT_NAMESPACE).unwrap();
        assert!(!namespace.is_plain());
        assert_eq!([false, true].map(|is_delete| namespace.check_no_trigger(is_delete).is_err()), refused);
    }
}
