//! Every relation's rows have the columns that it says, in their types.

use super::{PROVIDERS, all, constraints, describe, functions, rows};
use crate::{
    base::{
        ids::{SchemaId, TableId},
        types::DataType,
        value::Value,
    },
    catalog::{Schema, Table},
    sql::{
        expr::{Context, SessionFacts},
        tests::World,
    },
};

fn fits(value: &Value, data_type: DataType) -> bool {
    if data_type.array {
        return matches!(value, Value::Null | Value::Array(_));
    }
    let kind = data_type.kind;
    match value {
        Value::Null => true,
        Value::Text(_) => kind.is_textual(),
        Value::Oid(_) => kind.is_oid(),
        Value::Bool(_) => data_type.name() == "boolean",
        Value::Int2(_) => data_type.name() == "smallint",
        Value::Int4(_) => data_type.name() == "integer",
        Value::Int8(_) => data_type.name() == "bigint",
        Value::Interval(_) => data_type.name() == "interval",
        Value::Float4(_) => data_type.name() == "real",
        _ => false,
    }
}

#[test]
fn rows_fit_their_columns() {
    let mut world = World::new();
    world.run("CREATE TABLE t (a int primary key, b varchar(5) default 'x', c numeric(4,1), d text[], unique (b))");
    world.run("CREATE INDEX i ON t (c DESC)");
    let context = Context::default();
    let database = world.catalog.database("distdb").unwrap().id;
    let mut oids = std::collections::BTreeSet::new();
    for relation in all() {
        assert!(oids.insert(relation.oid), "{} has an oid that another has", relation.name);
        for row in rows(&format!("{}.{}", relation.schema, relation.name), &world.catalog, database, &context).unwrap()
        {
            assert_eq!(row.len(), relation.columns.len(), "{}", relation.name);
            for (value, (name, data_type)) in row.iter().zip(relation.columns) {
                assert!(fits(value, *data_type), "{}.{name}: {value:?}", relation.name);
            }
        }
    }
}

#[test]
fn every_provider_has_its_relation() {
    for (name, _) in PROVIDERS.iter().copied().flatten() {
        assert_eq!(all().filter(|relation| relation.name == *name).count(), 1, "{name}");
    }
}

#[test]
fn clients_read_it() {
    let mut world = World::new();
    world.run("CREATE TABLE t (a int primary key)");
    let psql = "SELECT n.nspname as \"Schema\", c.relname as \"Name\", \
        CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' END as \"Type\", \
        pg_catalog.pg_get_userbyid(c.relowner) as \"Owner\" \
        FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
        LEFT JOIN pg_catalog.pg_am am ON am.oid = c.relam \
        WHERE c.relkind IN ('r','p','') AND n.nspname <> 'pg_catalog' AND n.nspname !~ '^pg_toast' \
        AND n.nspname <> 'information_schema' AND pg_catalog.pg_table_is_visible(c.oid) ORDER BY 1,2";
    let pgbench = "select o.n, p.partstrat, pg_catalog.count(i.inhparent) from pg_catalog.pg_class as c \
        join pg_catalog.pg_namespace as n on (n.oid = c.relnamespace) cross join lateral \
        (select pg_catalog.array_position(pg_catalog.current_schemas(true), n.nspname)) as o(n) \
        left join pg_catalog.pg_partitioned_table as p on (p.partrelid = c.oid) \
        left join pg_catalog.pg_inherits as i on (c.oid = i.inhparent) \
        where c.relname = 'pgbench_accounts' and o.n is not null group by 1, 2 order by 1 asc limit 1";
    for sql in [psql, pgbench, "SELECT 't'::regclass::oid, typname FROM pg_type WHERE oid = 23"] {
        assert!(world.prepare(sql).is_ok(), "{sql}: {:?}", world.prepare(sql).err());
    }
}

#[test]
fn a_table_is_visible_if_its_name_finds_it() {
    let mut world = World::new();
    world.run("CREATE TABLE t (a int primary key)");
    let database = world.catalog.database("distdb").unwrap().id;
    let public = world.catalog.tables().find(|table| table.name == "t").unwrap().clone();
    let other = SchemaId(world.catalog.next_oid());
    world.catalog.put_schema(Schema { id: other, database, name: "other".into() });
    let id = TableId(world.catalog.next_oid());
    world.catalog.put_table(Table { id, schema: other, primary_key: None, ..(*public).clone() });
    let visible = |path: &[&str]| {
        let facts = SessionFacts {
            database_id: database,
            catalog: std::sync::Arc::new(world.catalog.clone()),
            search_path: path.iter().map(|schema| schema.to_string()).collect(),
            ..SessionFacts::default()
        };
        let context = Context { session: facts.into(), ..Context::default() };
        let index = public.primary_key.as_ref().unwrap().oid;
        [public.id.0, id.0, index, 1259, 7].map(|oid| describe::is_visible(&context, oid))
    };
    let (yes, no) = (Some(true), Some(false));
    assert_eq!(visible(&["public"]), [yes, no, yes, yes, None]);
    assert_eq!(visible(&["other", "public"]), [no, yes, yes, yes, None]);
    assert_eq!(visible(&[]), [no, no, no, yes, None]);
}

#[test]
fn objects_are_described() {
    let mut world = World::new();
    world.run("CREATE TABLE t (a int, \"B\" text, c int, primary key (a, \"B\"), unique (c))");
    world.run("CREATE INDEX i ON t (c DESC, a NULLS FIRST)");
    let table = world.catalog.tables().find(|table| table.name == "t").unwrap().clone();
    let facts = SessionFacts {
        database_id: world.catalog.database("distdb").unwrap().id,
        catalog: std::sync::Arc::new(world.catalog.clone()),
        search_path: vec!["public".into()],
        ..SessionFacts::default()
    };
    let context = Context { session: facts.into(), ..Context::default() };
    let index = |name: &str| table.indexes.iter().find(|index| index.name == name).unwrap().oid;
    let primary = table.primary_key.as_ref().unwrap().oid;
    let viewer = super::Viewer::of(&context);
    let definition = |oid, column| describe::printed_index(&viewer, oid, column, false).map(Result::unwrap);
    let whole = "CREATE UNIQUE INDEX t_pkey ON public.t USING btree (a, \"B\")";
    assert_eq!(definition(primary, 0).as_deref(), Some(whole));
    let whole = "CREATE INDEX i ON public.t USING btree (c DESC, a NULLS FIRST)";
    assert_eq!(definition(index("i"), 0).as_deref(), Some(whole));
    assert_eq!(definition(primary, 2).as_deref(), Some("\"B\""));
    assert_eq!(definition(primary, 3).as_deref(), Some(""));
    assert_eq!(definition(table.id.0, 0), None);
    let constraint = |oid| super::definitions::constraint(&viewer, &constraints::find(&viewer, oid)?, false).ok();
    let constraints: Vec<_> = constraints::of_table(&table).iter().filter_map(|it| constraint(it.oid)).collect();
    assert_eq!(constraints, ["PRIMARY KEY (a, \"B\")", "UNIQUE (c)"]);
    let relation_oid = |written| crate::sql::resolve::reg::relation(viewer.names(), written).ok();
    assert_eq!(relation_oid("PUBLIC.t"), Some(table.id.0));
    assert_eq!(relation_oid("t_pkey"), Some(primary));
    assert_eq!(relation_oid("pg_class"), Some(1259));
    assert_eq!(relation_oid("a.b.t"), None);
    assert_eq!(relation_oid(""), None);
    assert_eq!(describe::relation_bytes(&context, table.id.0, describe::Part::All), Some(0));
    assert_eq!(describe::relation_bytes(&context, 7, describe::Part::All), None);
    let lower = functions::built_in().find(|it| it.name() == "split_part").unwrap().oid;
    assert_eq!(functions::arguments(lower).as_deref(), Some("text, text, integer"));
    assert_eq!(functions::result(lower).as_deref(), Some("text"));
}
