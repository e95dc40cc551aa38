"""Checks that each index of distdb returns the rows that a scan of its table returns."""
from .server import Difference, Session

INDEXES = """
    SELECT indexrelid::regclass, indrelid::regclass, pg_get_indexdef(indexrelid, 1, true),
        coalesce(pg_get_expr(indpred, indrelid), 'true')
    FROM pg_index JOIN pg_class ON pg_class.oid = indrelid
    WHERE relnamespace = 'public'::regnamespace AND indisvalid AND NOT indisprimary"""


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
