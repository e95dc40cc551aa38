"""The queries that read what a script has left behind, and the statements that remove it."""
OWN = "IN (SELECT oid FROM pg_namespace WHERE nspname ~ '^(public$|schema)')"
RELATIONS = f'IN (SELECT oid FROM pg_class WHERE relnamespace {OWN})'
# Roles belong to the whole server, so those of the scripts have a prefix.
ROLES = "SELECT rolname FROM pg_roles WHERE rolname ~ '^differential_role'"
SCHEMAS = f'SELECT nspname FROM pg_namespace WHERE oid {OWN}'
TABLES = f"SELECT oid::regclass FROM pg_class WHERE relnamespace {OWN} AND relkind IN ('r', 'm', 'v')"
SETTINGS = ('app.n', 'app.s', 'app.last', 'role', 'search_path', 'TimeZone', 'application_name',
            'default_transaction_isolation', 'default_transaction_read_only')

# A custom setting that is not set is NULL or empty, depending on whether the session has ever named it.
SESSION_STATE = (
    'SELECT current_user, session_user, ' + ', '.join(f"coalesce(current_setting('{it}', true), '')" for it in SETTINGS),
    "SELECT name, is_holdable FROM pg_cursors WHERE name <> ''",
    'SELECT name FROM pg_prepared_statements WHERE from_sql',
    'SELECT pg_listening_channels()',
    "SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()",
    'SELECT relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()',
)


def grants(column: str, kind: str = 'r') -> str:
    """Leaves out the privileges of the owner, and MAINTAIN, which PostgreSQL 15 lacks. NULL means the defaults for the kind of object."""
    return (f"ARRAY(SELECT grantee::regrole || ' ' || privilege_type FROM aclexplode(coalesce({column}, acldefault('{kind}', 10)))"
            " WHERE grantee <> grantor AND privilege_type <> 'MAINTAIN' ORDER BY 1)")


CATALOG = (
    f'SELECT nspname, nspowner::regrole, {grants("nspacl")} FROM pg_namespace WHERE nspname ~ $$^schema$$',
    (f'SELECT oid::regclass, relkind, relowner::regrole, relrowsecurity, relforcerowsecurity, {grants("relacl")},'
     f" obj_description(oid, 'pg_class') FROM pg_class WHERE relnamespace {OWN}"),
    (f'SELECT attrelid::regclass, attname, format_type(atttypid, atttypmod), attnotnull, atthasdef, attgenerated, {grants("attacl")}'
     f" FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relnamespace {OWN} AND relkind IN ('r', 'v', 'm', 'c')"
     ' AND attnum > 0 AND NOT attisdropped'),
    f"SELECT conname, contype, convalidated, condeferred FROM pg_constraint WHERE connamespace {OWN} AND contype <> 'n'",
    f'SELECT indexrelid::regclass, indisunique, indisvalid FROM pg_index WHERE indrelid {RELATIONS}',
    (f'SELECT oid::regprocedure, proowner::regrole, provolatile, prosecdef, proisstrict, proconfig, md5(prosrc), {grants("proacl", "f")}'
     f" FROM pg_proc WHERE pronamespace {OWN} AND proname ~ '[0-9]$'"),
    'SELECT tgrelid::regclass, tgname, tgtype, tgenabled FROM pg_trigger WHERE NOT tgisinternal',
    'SELECT tablename, policyname, permissive, roles, cmd FROM pg_policies',
    ('SELECT typname, typtype, typnotnull, typowner::regrole,'
     ' ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)'
     f" FROM pg_type t WHERE typnamespace {OWN} AND typtype IN ('e', 'd')"),
    'SELECT seqrelid::regclass, seqincrement, seqcycle FROM pg_sequence',
    f'SELECT rolname, rolcanlogin, rolinherit, rolbypassrls, rolconnlimit, rolconfig FROM pg_roles WHERE rolname IN ({ROLES})',
    f'SELECT roleid::regrole, member::regrole FROM pg_auth_members WHERE member::regrole::text IN ({ROLES})',
    f'SELECT defaclobjtype, {grants("defaclacl")} FROM pg_default_acl',
    "SELECT setrole::regrole, it FROM pg_db_role_setting, unnest(setconfig) it WHERE it LIKE 'app.stored=%'",
    (f'SELECT extname FROM pg_extension WHERE extnamespace {OWN}'
     f' UNION ALL SELECT collname FROM pg_collation WHERE collnamespace {OWN}'
     f' UNION ALL SELECT cfgname FROM pg_ts_config WHERE cfgnamespace {OWN}'
     ' UNION ALL SELECT stxname FROM pg_statistic_ext'),
)


def reset_statement(schemas: list[str], roles: list[str]) -> str:
    return '; '.join([
        *(f'DROP SCHEMA {schema} CASCADE' for schema in schemas),
        *(f'DROP OWNED BY {role}; DROP ROLE {role}' for role in roles),
        'ALTER DATABASE differential RESET app.stored', 'CREATE SCHEMA public', 'GRANT ALL ON SCHEMA public TO PUBLIC'])
