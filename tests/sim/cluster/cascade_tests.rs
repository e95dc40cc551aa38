//! The actions of a foreign key of several columns find the children of many parents in one search.

use super::{
    commit_tests::small,
    cost::{Shape, with_meter_of},
    statement_tests::ask,
};

/// The rest of the child's definition, for each way to its rows.
const CHILDREN: [&str; 8] = [
    "PRIMARY KEY (id)); CREATE INDEX ON c (b DESC, a) WHERE a IS NOT NULL",
    "PRIMARY KEY (id)); CREATE INDEX ON c (b)",
    "PRIMARY KEY (id), UNIQUE (b, a)) PARTITION BY HASH (id)",
    "PRIMARY KEY (a, b)) PARTITION BY HASH (a, b)",
    "PRIMARY KEY (a, b, id)) PARTITION BY HASH (a)",
    "PRIMARY KEY (a, id)) PARTITION BY HASH (a); CREATE INDEX ON c (b, a)",
    "PRIMARY KEY (a, b)) PARTITION BY RANGE (a) WITH (bounds = '{5}')",
    "PRIMARY KEY (id))",
];

#[test]
fn a_cascade_by_several_columns_takes_one_search() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter_of(small(1), shape, |meter| async move {
            let mut session = meter.session(0, 0);
            for child in CHILDREN {
                let create = format!(
                    "CREATE TABLE p (id int, a bigint, b text, PRIMARY KEY (a, b));
                    CREATE TABLE c (id int, a int, b varchar(9),
                        FOREIGN KEY (a, b) REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE, {child}"
                );
                for text in [
                    &create[..],
                    "INSERT INTO p SELECT g, g % 11, g / 11 FROM generate_series(1, 140) g; INSERT INTO c TABLE p",
                    "UPDATE p SET a = a + 20 WHERE id % 20 = 1",
                ] {
                    ask(&mut session, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"));
                }
                let cost = meter.statements(&mut session, 1, |_| "DELETE FROM p WHERE id % 2 = 0".to_owned()).await;
                assert!(cost.fragments <= 6.0, "{}: {child}", cost.fragments);
                for text in ["TABLE c", "SELECT id FROM c NATURAL JOIN p"] {
                    assert!(ask(&mut session, text).await.unwrap().ends_with("SELECT 70"), "{text}: {child}");
                }
                ask(&mut session, "DROP TABLE c, p").await.unwrap();
            }
        });
    }
}
