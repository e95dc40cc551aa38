"""Compares scripts of writes from several connections with PostgreSQL. docs/testing.md describes the method."""
