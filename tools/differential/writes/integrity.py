"""Checks of distdb's indexes and constraints that need no PostgreSQL, so they also cover the rounds that it cannot judge."""
import re

from .server import Difference, Session

INDEXES = """
    SELECT indexrelid::regclass, indrelid::regclass, pg_get_indexdef(indexrelid, 1, true),
        coalesce(pg_get_expr(indpred, indrelid), 'true')
    FROM pg_index JOIN pg_class ON pg_class.oid = indrelid
    WHERE relnamespace = 'public'::regnamespace AND indisvalid AND NOT indisprimary"""

CONSTRAINTS = """
    SELECT conrelid::regclass, pg_get_constraintdef(oid) FROM pg_constraint
    WHERE connamespace = 'public'::regnamespace AND convalidated"""


def check_constraints(session: Session) -> None:
    """Looks for rows that violate a check, or a unique or foreign key of one column."""
    for table, definition in session.rows(CONSTRAINTS):
        if found := re.match(r'FOREIGN KEY \((\w+)\) REFERENCES (\w+)\((\w+)\)', definition):
            query = f'SELECT {found[1]} FROM scan WHERE {found[1]} IS NOT NULL EXCEPT SELECT {found[3]} FROM {found[2]}'
        elif found := re.match(r'UNIQUE \((\w+)\)', definition):
            query = f'SELECT {found[1]} FROM scan GROUP BY 1 HAVING count({found[1]}) > 1'
        elif found := re.match(r'CHECK (.*)', definition):
            query = f'SELECT * FROM scan WHERE NOT {found[1]}'
        else:
            continue
        if rows := session.rows(f'WITH scan AS MATERIALIZED (SELECT * FROM {table}) {query}'):
            raise Difference('constraint', f'{rows} in {table} violate {definition}')


def check_indexes(session: Session) -> int:
    """Returns how many indexes were read. Keys must be integers, and the planner may prefer another index on the same key."""
    read = 0
    for index, table, key, predicate in session.rows(INDEXES):
        is_used = False
        # The first list comes from the entries alone. The second follows them to their rows.
        for columns in (key, '*'):
            for condition in (f'{key} >= -1000000 AND {key} <= 1000000', f'{key} IS NULL'):
                where = f'WHERE {condition} AND {predicate}'
                query = f'SELECT {columns} FROM {table} {where}'
                is_used |= any(f' using {index} ' in line for line, in session.rows(f'EXPLAIN {query}'))
                found = session.rows(query)
                expected = session.rows(f'WITH scan AS MATERIALIZED (SELECT * FROM {table}) SELECT {columns} FROM scan {where}')
                if found != expected:
                    raise Difference('index', f'{query} returns {found}, a scan {expected}')
        read += is_used
    return read
