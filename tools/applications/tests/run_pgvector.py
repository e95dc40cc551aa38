"""Finds the nearest row with an HNSW index."""

import sys

import psycopg
from common import URL, expect
from pgvector import Vector
from pgvector.psycopg import register_vector

try:
    with psycopg.connect(URL, autocommit=True) as connection:
        connection.execute("CREATE EXTENSION vector")
        register_vector(connection)
        connection.execute("CREATE TABLE item (id int PRIMARY KEY, embedding vector(3))")
        connection.execute("CREATE INDEX ON item USING hnsw (embedding vector_l2_ops)")
        connection.execute("INSERT INTO item VALUES (1, %s), (2, %s)", [Vector([1, 1, 1]), Vector([5, 5, 5])])
        nearest = connection.execute("SELECT id FROM item ORDER BY embedding <-> %s LIMIT 1", [Vector([4, 4, 4])])
        expect(nearest.fetchall(), [(2,)])
except psycopg.Error as error:
    sys.exit(f"{error}\nSQLSTATE {error.sqlstate}")
