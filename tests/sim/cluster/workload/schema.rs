//! Changes of the schema, each of which may find its work done or undone by one of which nobody knows the outcome.

use distdb::base::generate::Random;

/// A change.
pub fn change(random: &mut Random) -> String {
    let (column, index) = (random.below(3), random.below(2));
    match random.below(8) {
        0..3 => format!("CREATE INDEX IF NOT EXISTS events_by_kind_{index} ON events (kind)"),
        3 | 4 => format!("DROP INDEX IF EXISTS events_by_kind_{index}"),
        5 => format!("ALTER TABLE events ADD COLUMN IF NOT EXISTS extra_{column} INT DEFAULT {column}"),
        6 => format!("ALTER TABLE events DROP COLUMN IF EXISTS extra_{column}"),
        _ if random.one_in(2) => format!("DROP TABLE IF EXISTS passing_{column}"),
        _ => format!("CREATE TABLE IF NOT EXISTS passing_{column} (id INT PRIMARY KEY)"),
    }
}
