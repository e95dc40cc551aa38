"""Compares scripts of writes from several connections with PostgreSQL.

A script runs on distdb first. PostgreSQL must then give the same rows, errors and tables under one of the orders that
`schedules` allows, and must not wait where distdb did not. These differences are legal too:

- distdb may give 40001 after a concurrent commit or a move of rows, except under READ COMMITTED, and 40P01 while another
  statement waits. The transaction is then rolled back on PostgreSQL.
- A statement that violates several constraints may report any of them.

A script that PostgreSQL cannot judge ends as undecided, and passes if distdb's indexes and constraints hold.
"""
