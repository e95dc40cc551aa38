"""Builds a dbt project with each kind of model twice, and generates its documentation."""

import json
import os
from pathlib import Path

from common import expect, run, sql, write

target = {
    "type": "postgres",
    "host": os.environ["PGHOST"],
    "port": int(os.environ["PGPORT"]),
    "user": "postgres",
    "password": "",
    "dbname": os.environ["PGDATABASE"],
    "schema": "shop",
    "threads": 4,
}
write("profiles.yml", json.dumps({"shop": {"target": "test", "outputs": {"test": target}}}))
write("dbt_project.yml", "name: shop\nprofile: shop\nflags:\n  send_anonymous_usage_stats: false\n")
write("models/orders.sql", "SELECT * FROM {{ ref('raw_orders') }}")
write("models/large.sql", "SELECT * FROM {{ ref('orders') }} WHERE amount > 10")
write("models/totals.sql", "{{ config(materialized='table') }} SELECT sum(amount) AS total FROM {{ ref('orders') }}")
write("models/kept.sql", "{{ config(materialized='incremental', unique_key='id') }} SELECT * FROM {{ ref('orders') }}")
write("models/counted.sql", "{{ config(materialized='materialized_view') }} SELECT count(*) FROM {{ ref('kept') }}")
write("models/schema.yml", "models: [{name: orders, columns: [{name: id, data_tests: [unique, not_null]}]}]")
write(
    "snapshots/history.yml",
    """snapshots: [{name: history, relation: "ref('orders')", config: {unique_key: id, strategy: check, check_cols: all}}]""",
)
for rows in ["1,5\n2,20\n", "2,25\n3,30\n"]:
    write("seeds/raw_orders.csv", "id,amount\n" + rows)
    run("dbt", "build", "--no-version-check")
expect(sql("SELECT * FROM shop.totals, shop.counted, (SELECT count(*) FROM shop.history) h"), "55|3|4")
run("dbt", "docs", "generate")
expect(
    list(json.loads(Path("target/catalog.json").read_text())["nodes"]["model.shop.kept"]["columns"]), ["id", "amount"]
)
