-- The items of a PostgreSQL database, as `Item` in mod.rs describes them. The caller begins the WITH clause with
-- `given (has_owners, target)`, `excluded_relations (oid)` and `excluded_schemas (oid)`.
-- The search path is empty, so all names come qualified.
-- Columns that only some versions have are read through to_jsonb.
--
-- Phases: 1 roles, schemas and extensions; 2 types, routines, sequences and tables; 3 defaults and views; 4 owners;
-- 5 privileges; 6 rows; 7 indexes and constraints; 8 foreign keys, triggers and policies; 9 comments and the database;
-- 10 the bodies of routines and the rows of materialized views.

-- The users' objects. Their oids begin at 16384.
objects AS MATERIALIZED (
    SELECT o.*, i.type, i.identity AS name, i.type || ' ' || i.identity AS label,
        CASE i.type WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(i.type COLLATE "C") END AS keyword
    FROM (
        SELECT tableoid, oid, oid, nspowner, nspacl FROM pg_namespace
        UNION ALL SELECT tableoid, oid, relnamespace, relowner, relacl FROM pg_class WHERE relkind NOT IN ('i', 'I', 'c')
            AND oid NOT IN (TABLE excluded_relations)
        UNION ALL SELECT tableoid, oid, typnamespace, typowner, typacl FROM pg_type
        UNION ALL SELECT tableoid, oid, pronamespace, proowner, proacl FROM pg_proc
        UNION ALL SELECT tableoid, oid, collnamespace, collowner, NULL FROM pg_collation
        UNION ALL SELECT tableoid, oid, stxnamespace, NULL, NULL FROM pg_statistic_ext
            WHERE stxrelid NOT IN (TABLE excluded_relations)
        UNION ALL SELECT tableoid, oid, dictnamespace, dictowner, NULL FROM pg_ts_dict
        UNION ALL SELECT tableoid, oid, cfgnamespace, cfgowner, NULL FROM pg_ts_config
    ) o (class, id, namespace, owner, acl)
    JOIN pg_namespace n ON n.oid = o.namespace, pg_identify_object(o.class, o.id, 0) i
    WHERE (o.id >= 16384 OR o.id = 2200 AND o.class = n.tableoid) AND n.nspname !~ '^pg_(temp|toast)'
        AND n.nspname <> 'information_schema' AND n.oid NOT IN (TABLE excluded_schemas)
        AND NOT EXISTS (
            SELECT FROM pg_depend d WHERE d.classid = o.class AND d.objid = o.id
                AND (d.deptype = 'e' OR d.deptype = 'i' AND o.class <> 'pg_class'::regclass))
),
relations AS (SELECT o.name, o.label, c.tableoid, c.* FROM objects o JOIN pg_class c ON (c.tableoid, c.oid) = (o.class, o.id)),
types AS (SELECT o.name, o.label, t.* FROM objects o JOIN pg_type t ON (t.tableoid, t.oid) = (o.class, o.id)),
routines AS (SELECT o.label, p.* FROM objects o JOIN pg_proc p ON (p.tableoid, p.oid) = (o.class, o.id)),
-- Partitions become rows of their partitioned table.
carried AS (
    SELECT * FROM objects WHERE (class, id) NOT IN (SELECT tableoid, oid FROM relations WHERE relispartition)
),
columns AS NOT MATERIALIZED (
    SELECT a.*, pg_get_expr(d.adbin, d.adrelid) AS expression,
        concat(quote_ident(attname), ' ', format_type(atttypid, atttypmod),
            ' COLLATE ' || nullif(attcollation, t.typcollation)::regcollation) AS declaration
    FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef d ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attnum > 0 AND NOT attisdropped
),
sequences AS (
    SELECT r.oid, r.name, r.label, d.deptype, attrelid::regclass AS holder, attname, attidentity, seqtypid::regtype,
        format('START WITH %s INCREMENT BY %s MINVALUE %s MAXVALUE %s CACHE %s %s',
            seqstart, seqincrement, seqmin, seqmax, seqcache, CASE WHEN seqcycle THEN 'CYCLE' END) AS options
    FROM relations r JOIN pg_sequence ON seqrelid = r.oid
    LEFT JOIN pg_depend d ON (classid, objid, refclassid) = (r.tableoid, r.oid, r.tableoid) AND deptype IN ('a', 'i')
    LEFT JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
),
this_database AS (
    SELECT d.*, format('DATABASE %I', target) AS target FROM pg_database d, given WHERE datname = current_database()
),
acls (phase, kind, label, holder, prefix, target, column_list, owner, acl) AS (
    SELECT 5, 'define', 'the list of privileges on ' || label, label, '',
        CASE WHEN type ~ 'view|table' THEN 'TABLE' ELSE keyword END || ' ' || name, '', owner, acl
    FROM carried WHERE acl IS NOT NULL
    UNION ALL
    SELECT 7, 'define', format('the list of privileges on column %s.%I', name, attname), label, '', 'TABLE ' || name,
        format(' (%I)', attname), relowner, attacl
    FROM relations r JOIN columns ON attrelid = r.oid WHERE attacl IS NOT NULL AND NOT relispartition
    UNION ALL
    SELECT 9, 'prepare', 'the list of privileges on the database', '', '', target, '', datdba, datacl
    FROM this_database WHERE datacl IS NOT NULL
    UNION ALL
    SELECT 9, 'define', pg_describe_object(tableoid, oid, 0), '',
        concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', defaclrole::regrole,
            ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, ' '),
        CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS' WHEN 'T' THEN 'TYPES'
            WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END, '', defaclrole, defaclacl
    FROM pg_default_acl WHERE defaclnamespace NOT IN (TABLE excluded_schemas)
),
roles AS (
    SELECT oid, rolname, rolsuper, rolbypassrls FROM pg_roles, given WHERE rolname !~ '^pg_' AND (
        oid IN (SELECT unnest(polroles) FROM pg_policy) OR has_owners AND oid IN (
            SELECT owner FROM carried UNION SELECT owner FROM acls UNION SELECT datdba FROM this_database
            UNION SELECT setrole FROM pg_db_role_setting JOIN this_database d ON setdatabase = d.oid
            UNION SELECT grantee FROM acls, unnest(acl) entry, aclexplode(ARRAY[entry])))
),
-- How many views lie between a view and a materialized view that it reads. Views can form a cycle.
depths (oid, depth) AS (
    SELECT oid, 0 FROM relations WHERE relkind = 'm'
    UNION
    SELECT w.ev_class, depth + 1 FROM depths s JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = s.oid
    JOIN pg_rewrite w ON (w.tableoid, w.oid) = (classid, objid) WHERE w.ev_class <> s.oid AND depth < 200
),
items (phase, place, kind, object, holder, text) AS (
    -- Views and routines act with their owners' rights, so these two attributes must stay.
    SELECT 1, 0::oid, 'prepare', 'role ' || oid::regrole, '', format('DO %L', format(
        'BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = %L) THEN CREATE ROLE %1$I %s %s; END IF; END', rolname,
        CASE WHEN rolsuper AND has_owners THEN 'SUPERUSER' END, CASE WHEN rolbypassrls AND has_owners THEN 'BYPASSRLS' END))
    FROM roles, given
    UNION ALL
    SELECT 1, 0, 'note', 'roles ' || string_agg(quote_ident(rolname), ', ' ORDER BY rolname), '',
        'those that the target lacks are created without login and memberships, and keep only SUPERUSER and BYPASSRLS'
    FROM roles HAVING count(*) > 0
    UNION ALL
    SELECT 1, id, 'define', label, '', 'CREATE SCHEMA IF NOT EXISTS ' || name FROM objects WHERE type = 'schema'
    UNION ALL
    SELECT 1, oid, 'define', format('extension %I', extname), '',
        format('CREATE EXTENSION IF NOT EXISTS %I WITH SCHEMA %s', extname, extnamespace::regnamespace)
    FROM pg_extension WHERE extname <> 'plpgsql' AND extnamespace NOT IN (TABLE excluded_schemas)

    UNION ALL
    SELECT 2, id, 'define', label, '', format('CREATE COLLATION %s (%s%s%s)', name,
        CASE collprovider WHEN 'c' THEN format('lc_collate = %L, lc_ctype = %L', collcollate, collctype)
            ELSE format('provider = %s, locale = %L', CASE collprovider WHEN 'i' THEN 'icu' ELSE 'builtin' END,
                coalesce(to_jsonb(c) ->> 'colllocale', to_jsonb(c) ->> 'colliculocale', collcollate::text)) END,
        CASE WHEN NOT collisdeterministic THEN ', deterministic = false' END,
        ', rules = ' || quote_literal(to_jsonb(c) ->> 'collicurules'))
    FROM objects JOIN pg_collation c ON (c.tableoid, c.oid) = (class, id)
    UNION ALL
    SELECT 2, id, 'define', label, '', format('CREATE TEXT SEARCH DICTIONARY %s (TEMPLATE = %s%s)', name,
        (pg_identify_object('pg_ts_template'::regclass, dicttemplate, 0)).identity, ', ' || dictinitoption)
    FROM objects JOIN pg_ts_dict d ON (d.tableoid, d.oid) = (class, id)
    UNION ALL
    SELECT 2, id, 'define', label, '', format('CREATE TEXT SEARCH CONFIGURATION %s (PARSER = %s)%s', name,
        (pg_identify_object('pg_ts_parser'::regclass, cfgparser, 0)).identity, array_to_string(ARRAY(
            SELECT format('; ALTER TEXT SEARCH CONFIGURATION %s ADD MAPPING FOR %I WITH %s', name, alias,
                string_agg(mapdict::regdictionary::text, ', ' ORDER BY mapseqno))
            FROM pg_ts_config_map JOIN ts_token_type(cfgparser) ON tokid = maptokentype
            WHERE mapcfg = id GROUP BY alias ORDER BY alias), ''))
    FROM objects JOIN pg_ts_config c ON (c.tableoid, c.oid) = (class, id)
    UNION ALL
    SELECT 2, oid, 'define', label, '', CASE typtype
        WHEN 'e' THEN format('CREATE TYPE %s AS ENUM (%s)', name,
            (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid))
        WHEN 'c' THEN format('CREATE TYPE %s AS (%s)', name,
            (SELECT string_agg(declaration, ', ' ORDER BY attnum) FROM columns WHERE attrelid = typrelid))
        ELSE concat('CREATE DOMAIN ', name, ' AS ', format_type(typbasetype, typtypmod),
            (SELECT ' COLLATE ' || nullif(t.typcollation, b.typcollation)::regcollation FROM pg_type b WHERE b.oid = t.typbasetype),
            ' DEFAULT ' || pg_get_expr(typdefaultbin, 0), CASE WHEN typnotnull THEN ' NOT NULL' END) END
    FROM types t WHERE typtype IN ('e', 'c', 'd')
    UNION ALL
    -- Old rows may violate a check that is not immutable, so it follows them. A domain within another type cannot be altered then.
    SELECT CASE WHEN NOT convalidated THEN 7
            WHEN EXISTS (SELECT FROM pg_attribute JOIN pg_class a ON a.oid = attrelid
                WHERE atttypid = t.typarray OR atttypid = t.oid AND a.relkind = 'c') THEN 2
            WHEN conbin::text ~ 'SQLVALUEFUNCTION' OR EXISTS (
                SELECT FROM regexp_matches(conbin::text, 'funcid (\d+)', 'g') id JOIN pg_proc p ON p.oid = id[1]::oid
                WHERE provolatile <> 'i' OR p.oid >= 16384) THEN 7
            ELSE 2 END,
        c.oid, 'define', format('constraint %I on domain %s', conname, name),
        label, format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(c.oid))
    FROM types t JOIN pg_constraint c ON contypid = t.oid WHERE contype = 'c'
    UNION ALL
    SELECT 2, oid, 'define', label, '', pg_get_functiondef(oid) FROM routines WHERE prokind <> 'a'
    UNION ALL
    SELECT 10, oid, 'probe', 'the body of ' || label, label, 'SET check_function_bodies = on; ' || pg_get_functiondef(oid)
    FROM routines WHERE prokind <> 'a' AND prosqlbody IS NULL

    UNION ALL
    SELECT 2, oid, 'define', label, '', format('CREATE SEQUENCE %s AS %s %s', name, seqtypid, options)
    FROM sequences WHERE deptype IS DISTINCT FROM 'i'
    UNION ALL
    SELECT 3, oid, 'define', 'the column of ' || label, 'table ' || holder,
        format('ALTER SEQUENCE %s OWNED BY %s.%I', name, holder, attname)
    FROM sequences WHERE deptype = 'a'
    UNION ALL
    SELECT 3, oid, 'define', label, 'table ' || holder,
        format('ALTER TABLE %s ALTER %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s); ALTER SEQUENCE %4$s AS %s %s RESTART',
            holder, attname, CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, name, seqtypid, options)
    FROM sequences WHERE deptype = 'i'
    UNION ALL
    -- Under the defaults `distdb`, each node would have values of its own.
    SELECT 4, oid, 'prepare', 'the order of ' || label, label, format('ALTER SEQUENCE %s ORDER', name) FROM sequences

    -- Rows are stored by their primary key, so adding it later would rewrite the table.
    UNION ALL
    SELECT 2, oid, 'define', label, '', format('CREATE %sTABLE %s (%s%s)',
        CASE relpersistence WHEN 'u' THEN 'UNLOGGED ' END, name,
        (SELECT string_agg(concat(declaration,
                CASE WHEN convalidated AND conname !~ '_not_null\d*$' THEN format(' CONSTRAINT %I', conname) END,
                CASE WHEN attnotnull AND convalidated IS NOT FALSE THEN ' NOT NULL' END,
                ' GENERATED ALWAYS AS (' || expression || CASE attgenerated WHEN 's' THEN ') STORED' WHEN 'v' THEN ') VIRTUAL' END
            ), ', ' ORDER BY attnum)
            FROM columns LEFT JOIN pg_constraint ON conrelid = attrelid AND contype = 'n' AND conkey[1] = attnum
            WHERE attrelid = r.oid),
        (SELECT format(', CONSTRAINT %I %s', conname, pg_get_constraintdef(oid))
            FROM pg_constraint WHERE conrelid = r.oid AND contype = 'p'))
    FROM relations r WHERE relkind IN ('r', 'p') AND NOT relispartition
    UNION ALL
    SELECT 2, oid, 'note', label, '', 'it becomes one table with the rows of all its partitions'
        || CASE WHEN partstrat = 'r' AND partdefid = 0 THEN ', and needs no new ones for rows beyond their ranges' ELSE '' END
    FROM relations JOIN pg_partitioned_table ON partrelid = oid WHERE NOT relispartition
    UNION ALL
    -- Without a default partition, the lists are the only values that the key may have.
    SELECT 7, r.oid, 'prepare', 'the list of partitions of ' || label, 'table ' || pg_partition_root(r.oid),
        format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s)', pg_partition_root(r.oid), left(relname, 40) || '_partition_check',
            concat('(' || pg_get_partition_constraintdef(r.oid) || ') IS NOT TRUE OR ', bounds))
    FROM relations r JOIN pg_partitioned_table ON partrelid = r.oid, LATERAL (
        SELECT string_agg(pg_get_partition_constraintdef(inhrelid), ' OR ' ORDER BY inhrelid) FROM pg_inherits WHERE inhparent = r.oid
    ) b (bounds) WHERE partstrat = 'l' AND partdefid = 0 AND bounds IS NOT NULL
    UNION ALL
    -- Its partitions had identities of their own, and a publication of the target needs one.
    SELECT 8, oid, 'prepare', 'the replica identity of ' || label, label, format('ALTER TABLE %s REPLICA IDENTITY FULL', name)
    FROM relations r WHERE relkind = 'p' AND NOT relispartition AND relreplident = 'd'
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = r.oid AND indisprimary AND indimmediate)
    UNION ALL
    SELECT 3, oid, 'define', label, '', format('CREATE %sVIEW %s%s AS %s%s', CASE relkind WHEN 'm' THEN 'MATERIALIZED ' END,
        name, ' WITH (' || array_to_string(reloptions, ', ') || ')', rtrim(pg_get_viewdef(oid), ';'),
        CASE relkind WHEN 'm' THEN ' WITH NO DATA' END)
    FROM relations WHERE relkind IN ('v', 'm')
    UNION ALL
    SELECT 10, (SELECT max(depth) FROM depths WHERE oid = r.oid), 'refresh', label, '', name
    FROM relations r WHERE relkind = 'm' AND relispopulated
    UNION ALL
    SELECT 3, r.oid, 'define', format('the %s of column %s.%I', part, name, attname), label,
        format('ALTER TABLE %s ALTER %I SET %s', name, attname, clause)
    FROM relations r JOIN columns ON attrelid = r.oid, LATERAL (VALUES
        ('default', CASE attgenerated WHEN '' THEN 'DEFAULT ' || expression END),
        ('statistics target', 'STATISTICS ' || nullif(attstattarget, -1)),
        -- The server sets options of its own, such as pg_attver.
        ('option list', '(' || (SELECT string_agg(o, ', ') FROM unnest(attoptions) o WHERE o !~ '^pg_') || ')')
    ) parts (part, clause) WHERE clause IS NOT NULL AND NOT relispartition
    UNION ALL
    SELECT 8, oid, 'define', format('the %s of %s', part, label), label, format('ALTER TABLE %s %s', name, clause)
    FROM relations r, LATERAL (VALUES
        ('row security', CASE WHEN relrowsecurity THEN 'ENABLE ROW LEVEL SECURITY' END),
        ('forced row security', CASE WHEN relforcerowsecurity THEN 'FORCE ROW LEVEL SECURITY' END),
        ('replica identity', 'REPLICA IDENTITY ' || CASE relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' ELSE (
            SELECT format('USING INDEX %I', i.relname) FROM pg_index JOIN pg_class i ON i.oid = indexrelid
            WHERE indrelid = r.oid AND indisreplident AND indisvalid) END)
    ) parts (part, clause) WHERE clause IS NOT NULL AND relkind IN ('r', 'p') AND NOT relispartition

    -- What a partition has of its own fails in the trial, and so is listed.
    UNION ALL
    SELECT 7, i.oid, CASE WHEN indisvalid THEN 'define' WHEN indisunique AND indisready THEN 'difference' ELSE 'note' END,
        'index ' || i.oid::regclass, label,
        CASE WHEN indisvalid THEN pg_get_indexdef(i.oid) ELSE 'it is invalid or still being built, and is left out' END
    FROM relations r JOIN pg_index ON indrelid = r.oid JOIN pg_class i ON i.oid = indexrelid
    WHERE NOT i.relispartition AND i.oid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))
    UNION ALL
    SELECT CASE contype WHEN 'f' THEN 8 ELSE 7 END, c.oid, 'define', format('constraint %I on %s', conname, name), label,
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(c.oid))
    FROM relations r JOIN pg_constraint c ON conrelid = r.oid
    WHERE conparentid = 0 AND (coninhcount = 0 OR NOT relispartition)
        AND CASE contype WHEN 'p' THEN relispartition WHEN 'n' THEN NOT convalidated ELSE contype <> 't' END
    UNION ALL
    SELECT 7, r.oid, 'loss', format('the NOT NULL of column %s.%I', name, a.attname), 'table ' || pg_partition_root(r.oid),
        'only this partition has it, and its rows become part of ' || pg_partition_root(r.oid)
    FROM relations r JOIN pg_inherits ON inhrelid = r.oid JOIN pg_attribute a ON a.attrelid = r.oid
    JOIN pg_attribute whole ON (whole.attrelid, whole.attname) = (inhparent, a.attname)
    WHERE relispartition AND a.attnotnull AND NOT whole.attnotnull
    UNION ALL
    SELECT DISTINCT 8, c.oid, 'difference', format('constraint %I on %s', conname, name), label,
        'its triggers are disabled in the source, but the target enforces it'
    FROM relations r JOIN pg_constraint c ON conrelid = r.oid JOIN pg_trigger ON tgconstraint = c.oid
    WHERE contype = 'f' AND tgenabled = 'D'
    UNION ALL
    SELECT 8, t.oid, 'difference', format('trigger %I on %s', t.tgname, name), 'table ' || pg_partition_root(r.oid),
        'it is enabled or disabled for this partition alone, but the target treats all rows of the table alike'
    FROM relations r JOIN pg_trigger t ON t.tgrelid = r.oid JOIN pg_trigger whole ON whole.oid = t.tgparentid
    WHERE NOT t.tgisinternal AND t.tgenabled <> whole.tgenabled
    UNION ALL
    SELECT 7, id, 'define', label, '', pg_get_statisticsobjdef(id) FROM objects WHERE type = 'statistics object'
    UNION ALL
    SELECT 8, t.oid, 'define', format('trigger %I on %s', tgname, name), label, concat(pg_get_triggerdef(t.oid),
        '; ALTER TABLE ' || name || CASE tgenabled WHEN 'D' THEN ' DISABLE' WHEN 'A' THEN ' ENABLE ALWAYS'
            WHEN 'R' THEN ' ENABLE REPLICA' END || ' TRIGGER ' || quote_ident(tgname))
    FROM relations r JOIN pg_trigger t ON tgrelid = r.oid WHERE NOT tgisinternal AND tgparentid = 0
    UNION ALL
    SELECT 8, p.oid, 'define', format('policy %I on %s', polname, name), label,
        format('CREATE POLICY %I ON %s AS %s FOR %s TO %s%s%s', polname, name,
            CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
            CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
            (SELECT string_agg(coalesce(nullif(id, 0)::regrole::text, 'PUBLIC'), ', ') FROM unnest(polroles) id),
            ' USING (' || pg_get_expr(polqual, polrelid) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')')
    FROM relations r JOIN pg_policy p ON polrelid = r.oid

    -- Owners precede the rows, so that no routine runs as the copying role in place of its owner.
    UNION ALL
    SELECT 4, id, 'define', 'the owner of ' || label, label, format('ALTER %s %s OWNER TO %s', keyword, name, owner::regrole)
    FROM carried, given WHERE has_owners AND owner IS NOT NULL
        AND NOT (type = 'sequence' AND id IN (SELECT oid FROM sequences WHERE deptype IS NOT NULL))
    UNION ALL
    SELECT 4, 0, 'prepare', 'the owner of the database', '', format('ALTER %s OWNER TO %s', d.target, datdba::regrole)
    FROM this_database d, given WHERE has_owners
    -- A role that passes a privilege on needs the schema's first.
    UNION ALL
    SELECT phase, (a.target !~ '^SCHEMA ')::int, kind, label, holder,
        format('%sREVOKE ALL%s ON %s FROM PUBLIC, %s', prefix, column_list, a.target, owner::regrole) || array_to_string(ARRAY(
            SELECT format('; %s%sGRANT %s ON %s TO %s%s%s', 'SET ROLE ' || nullif(grantor, owner)::regrole || '; ', prefix,
                string_agg(privilege_type || column_list, ', ' ORDER BY privilege_type), a.target,
                coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END,
                CASE WHEN grantor <> owner THEN '; RESET ROLE' END)
            FROM unnest(acl) WITH ORDINALITY entries (entry, place), aclexplode(ARRAY[entry])
            GROUP BY place, grantor, grantee, is_grantable ORDER BY grantor <> owner, place, is_grantable), '')
    FROM acls a, given WHERE has_owners
    UNION ALL
    SELECT 5, 0, 'note', pg_describe_object(o.class, o.id, 0), '', 'its changed privileges are left out'
    FROM (SELECT tableoid, oid, proacl FROM pg_proc UNION ALL
        SELECT tableoid, oid, relacl FROM pg_class WHERE relnamespace <> to_regnamespace('information_schema')) o (class, id, acl)
    LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (class, id, 0), given
    WHERE has_owners AND acl IS NOT NULL AND acl IS DISTINCT FROM initprivs AND (class, id) NOT IN (SELECT class, id FROM objects)
        AND (id < 16384 OR EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, deptype) = (class, id, 'e')))

    UNION ALL
    SELECT 9, objoid, 'define', 'the comment on ' || target, coalesce(holder, target),
        format('COMMENT ON %s IS %L', target, description)
    FROM pg_description JOIN (
        SELECT class, id, 0, lower(keyword) || ' ' || name, label FROM carried WHERE id >= 16384
        UNION ALL SELECT 'pg_class'::regclass, attrelid, attnum, format('column %s.%I', name, attname), label
        FROM (SELECT oid, name, label FROM relations WHERE NOT relispartition UNION ALL SELECT typrelid, name, label FROM types) r
        JOIN columns ON attrelid = r.oid
        UNION ALL SELECT 'pg_class'::regclass, indexrelid, 0, 'index ' || indexrelid::regclass, NULL
        FROM relations r JOIN pg_index ON indrelid = r.oid WHERE indisvalid
        UNION ALL SELECT c.tableoid, c.oid, 0, format('constraint %I on %s', conname, name), NULL
        FROM relations r JOIN pg_constraint c ON conrelid = r.oid
        UNION ALL SELECT c.tableoid, c.oid, 0, format('constraint %I on domain %s', conname, name), NULL
        FROM types t JOIN pg_constraint c ON contypid = t.oid
        UNION ALL SELECT t.tableoid, t.oid, 0, format('trigger %I on %s', tgname, name), NULL
        FROM relations r JOIN pg_trigger t ON tgrelid = r.oid
        UNION ALL SELECT p.tableoid, p.oid, 0, format('policy %I on %s', polname, name), NULL
        FROM relations r JOIN pg_policy p ON polrelid = r.oid
    ) o (class, id, part, target, holder) ON (classoid, objoid, objsubid) = (class, id, part)
    UNION ALL
    SELECT 9, 0, 'prepare', 'the comment on the database', '', format('COMMENT ON %s IS %L', target, description)
    FROM this_database d JOIN pg_shdescription ON classoid = 'pg_database'::regclass AND objoid = d.oid WHERE d.oid >= 16384

    UNION ALL
    SELECT 10, 0, 'loss', label, '', 'distdb has no such objects' FROM (
        SELECT label FROM objects WHERE type IN ('aggregate', 'foreign table')
        UNION ALL SELECT label FROM types WHERE typtype NOT IN ('e', 'c', 'd')
        UNION ALL SELECT format('rule %I on %s', rulename, name)
        FROM relations r JOIN pg_rewrite ON ev_class = r.oid WHERE rulename <> '_RETURN'
        UNION ALL SELECT 'the store of large objects' WHERE EXISTS (SELECT FROM pg_largeobject_metadata)
        UNION ALL SELECT 'the security label of ' || pg_describe_object(classoid, objoid, objsubid) FROM pg_seclabel
        WHERE classoid <> 'pg_class'::regclass OR objoid NOT IN (TABLE excluded_relations)
        UNION ALL SELECT format('subscription %I', subname) FROM pg_subscription JOIN this_database d ON subdbid = d.oid
        UNION ALL SELECT pg_describe_object(class, id, 0) FROM (
            SELECT tableoid, oid FROM pg_operator UNION ALL SELECT tableoid, oid FROM pg_cast
            UNION ALL SELECT tableoid, oid FROM pg_opclass UNION ALL SELECT tableoid, oid FROM pg_opfamily
            UNION ALL SELECT tableoid, oid FROM pg_am UNION ALL SELECT tableoid, oid FROM pg_conversion
            UNION ALL SELECT tableoid, oid FROM pg_language UNION ALL SELECT tableoid, oid FROM pg_transform
            UNION ALL SELECT tableoid, oid FROM pg_ts_parser UNION ALL SELECT tableoid, oid FROM pg_ts_template
            UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper UNION ALL SELECT tableoid, oid FROM pg_foreign_server
            UNION ALL SELECT tableoid, oid FROM pg_event_trigger
        ) o (class, id)
        WHERE id >= 16384 AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (class, id) AND deptype IN ('e', 'i'))
            AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, refclassid) = (class, id, 'pg_namespace'::regclass)
                AND refobjid IN (TABLE excluded_schemas))
    ) lost
    UNION ALL
    SELECT 10, oid, 'loss', format('the inheritance of %s from %s', label, inhparent::regclass), label,
        'the tables become independent'
    FROM relations r JOIN pg_inherits ON inhrelid = r.oid WHERE NOT relispartition
    UNION ALL
    SELECT 10, r.oid, 'difference', format('column %s.%I', name, attname), label,
        'distdb has no arrays of this type, so only NULL can be copied'
    FROM relations r JOIN columns ON attrelid = r.oid
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND atttypid IN ('int2vector[]'::regtype, 'oidvector[]'::regtype)
    UNION ALL
    SELECT 10, oid, 'note', label, '', 'it no longer follows the type ' || reloftype::regtype FROM relations WHERE reloftype <> 0
)
SELECT phase, kind, object, holder, text FROM items ORDER BY phase, place, object COLLATE "C"
