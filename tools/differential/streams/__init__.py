"""Compares the change streams of random transactions with those of PostgreSQL 18. docs/testing.md describes the method."""
