"""Writes and reads a data frame through ADBC, and lists its columns."""

import pandas as pd
from adbc_driver_postgresql import dbapi
from common import URL, expect

frame = pd.DataFrame({"id": [1, 2], "name": ["apple", "pear"], "price": [0.5, None]})
with dbapi.connect(URL) as connection:
    expect(frame.to_sql("fruit", connection, index=False), 2)
    pd.testing.assert_frame_equal(pd.read_sql("SELECT * FROM fruit ORDER BY id", connection), frame)
    catalogs = connection.adbc_get_objects(db_schema_filter="public", table_name_filter="fruit").read_all().to_pylist()
    schemas = [schema for catalog in catalogs for schema in catalog["catalog_db_schemas"] or []]
    [table] = [table for schema in schemas for table in schema["db_schema_tables"]]
    columns = {column["ordinal_position"]: column["column_name"] for column in table["table_columns"]}
    expect(columns, {1: "id", 2: "name", 3: "price"})
