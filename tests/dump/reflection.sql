-- Commands of psql and catalog queries, one on each line, whose output must be PostgreSQL's after schema.sql.
\d shop.*
\d+ shop.customers
\d+ shop.orders
\d+ shop.active
\d+ shop.totals
\d+ shop.customers_like
\d+ shop.address
\d "Odd Names".*
\dt shop.*
\di shop.*
\dv shop.*
\dm shop.*
\ds *.*
\dn+ shop
\dT+ shop.*
\dD+ shop.*
\df+ shop.*
\dp shop.*
\ddp
\dd shop.*
\dx
\du dump_reader
\sf shop.split
\sf shop.numbers
\sf shop.pay
\sv shop.a_summary
\da shop.*
\do shop.*
\dO shop.*
\dc shop.*
\dC shop.*
\dF shop.*
\dFd shop.*
\dFp shop.*
\dFt shop.*
\dL
\dP
\dX
\dy
\dE
\des
\det
\deu
\dew
\dl
\dRp
\dRs
\drds dump_reader
\db
\dA btree
\dconfig statement_timeout
SELECT table_name, table_type, is_insertable_into, is_typed FROM information_schema.tables WHERE table_schema = 'shop' ORDER BY 1;
SELECT to_jsonb(c) - 'table_catalog' FROM information_schema.columns c WHERE table_schema IN ('shop', 'Odd Names') ORDER BY table_name, ordinal_position;
SELECT * FROM information_schema.views WHERE table_schema = 'shop' ORDER BY table_name;
SELECT * FROM information_schema.view_table_usage WHERE view_schema = 'shop' ORDER BY 3, 6;
SELECT * FROM information_schema.view_column_usage WHERE view_schema = 'shop' ORDER BY 3, 6, 7;
SELECT * FROM information_schema.sequences ORDER BY 3;
SELECT * FROM information_schema.table_constraints WHERE table_schema = 'shop' AND constraint_name !~ 'not_null' ORDER BY 3;
SELECT * FROM information_schema.check_constraints WHERE constraint_schema = 'shop' AND constraint_name !~ 'not_null' ORDER BY 3;
SELECT * FROM information_schema.key_column_usage WHERE table_schema = 'shop' ORDER BY 3, 8;
SELECT * FROM information_schema.referential_constraints ORDER BY 3;
SELECT * FROM information_schema.constraint_column_usage WHERE table_schema = 'shop' ORDER BY 7, 4;
SELECT * FROM information_schema.constraint_table_usage WHERE table_schema = 'shop' ORDER BY 6;
SELECT * FROM information_schema.domains WHERE domain_schema = 'shop' ORDER BY 3;
SELECT * FROM information_schema.domain_constraints WHERE domain_schema = 'shop' ORDER BY 3;
SELECT * FROM information_schema.column_domain_usage WHERE table_schema = 'shop' ORDER BY 3;
SELECT * FROM information_schema.attributes WHERE udt_schema = 'shop' ORDER BY ordinal_position;
SELECT * FROM information_schema.element_types WHERE object_schema = 'shop' AND object_type = 'TABLE';
SELECT * FROM information_schema.triggers ORDER BY 3, 4;
SELECT * FROM information_schema.triggered_update_columns ORDER BY 7;
SELECT to_jsonb(r) - 'specific_name' FROM information_schema.routines r WHERE routine_schema = 'shop' ORDER BY routine_name;
SELECT to_jsonb(p) - 'specific_name' FROM information_schema.parameters p WHERE specific_schema = 'shop' ORDER BY parameter_name;
SELECT * FROM information_schema.table_privileges WHERE table_schema = 'shop' ORDER BY 5, 2, 6;
SELECT * FROM information_schema.column_privileges WHERE table_name = 'active' ORDER BY 2, 6, 7;
SELECT * FROM information_schema.usage_privileges WHERE object_name IN ('amount', 'tickets') ORDER BY 5, 2;
SELECT * FROM information_schema.column_privileges WHERE table_name = 'orders' ORDER BY 2, 6, 7;
SELECT * FROM pg_policies ORDER BY 3;
SELECT * FROM pg_tables WHERE schemaname = 'shop' ORDER BY 2;
SELECT * FROM pg_indexes WHERE schemaname = 'shop' ORDER BY 3;
SELECT * FROM pg_matviews ORDER BY 2;
SELECT * FROM pg_sequences WHERE sequencename = 'countdown';
SELECT relname, relkind, relnatts, relchecks, relhasindex, relhasrules, relhastriggers, relispopulated, relreplident, relpersistence, relacl, nullif(array_remove(reloptions, 'order=true'), '{}') AS reloptions FROM pg_class WHERE relnamespace = 'shop'::regnamespace ORDER BY 1;
SELECT attrelid::regclass::text, attname, attnum, atttypid::regtype, atttypmod, attlen, attbyval, attalign, attstorage, attnotnull, atthasdef, attidentity, attgenerated, attcollation FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relnamespace = 'shop'::regnamespace AND attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'c', 'S') ORDER BY 1, 3;
SELECT conname, contype, condeferrable, condeferred, convalidated, conrelid::regclass, contypid::regtype, conindid::regclass, confrelid::regclass, confupdtype, confdeltype, confmatchtype, connoinherit, conkey, confkey, pg_get_expr(conbin, conrelid) FROM pg_constraint WHERE connamespace = 'shop'::regnamespace ORDER BY 1;
SELECT indexrelid::regclass::text, indnatts, indnkeyatts, indisunique, indnullsnotdistinct, indisprimary, indimmediate, indkey, indcollation, indoption, pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid), ARRAY(SELECT opcname FROM unnest(indclass) WITH ORDINALITY u (class, n) JOIN pg_opclass ON oid = class ORDER BY n) FROM pg_index WHERE indexrelid::regclass::text LIKE 'shop.%' ORDER BY 1;
SELECT typname, typlen, typbyval, typtype, typcategory, typelem::regtype, typarray::regtype, typinput, typalign, typstorage, typnotnull, typbasetype::regtype, typtypmod, typcollation, typdefault FROM pg_type WHERE typnamespace = 'shop'::regnamespace ORDER BY 1;
SELECT tgname, tgtype, tgenabled, tgfoid::regproc, tgnargs, tgattr, tgargs, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1;
SELECT oid::regprocedure, prokind, provolatile, pronargs, pronargdefaults, proargtypes, proallargtypes, proargmodes, proargnames, proconfig, proacl, pg_get_function_identity_arguments(oid), pg_get_expr(proargdefaults, 0) FROM pg_proc WHERE pronamespace = 'shop'::regnamespace ORDER BY proname;
SELECT DISTINCT r.ev_class::regclass::text, d.refobjid::regclass::text FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid AND d.classid = 'pg_rewrite'::regclass WHERE refclassid = 'pg_class'::regclass AND r.ev_class::regclass::text LIKE 'shop.%' ORDER BY 1, 2;
SELECT objid::regclass::text, refobjid::regclass, refobjsubid, deptype FROM pg_depend JOIN pg_sequence ON seqrelid = objid WHERE refclassid = 'pg_class'::regclass ORDER BY 1;
SELECT pg_get_serial_sequence('shop.customers', 'id'), pg_get_serial_sequence('shop.orders', 'id'), pg_get_serial_sequence('shop.orders', 'ticket');
SELECT grantor::regrole, grantee::regrole, privilege_type, is_grantable FROM pg_class, aclexplode(relacl) WHERE oid = 'shop.tickets'::regclass;
SELECT * FROM pg_options_to_table((SELECT reloptions FROM pg_class WHERE oid = 'shop.customers'::regclass));
SELECT (information_schema._pg_expandarray(indkey)).n, (information_schema._pg_expandarray(indkey)).x FROM pg_index WHERE indexrelid = 'shop.lines_pkey'::regclass;
SELECT to_regclass('"Odd Names"."Select"'), to_regclass('no.such'), to_regtype('shop.state[]'), to_regprocedure('shop.split(int)'), to_regnamespace('nope'), to_regrole('dump_reader'), (quote_ident('shop') || '.orders')::regclass;
SELECT has_function_privilege('dump_reader', 'shop.split(int)', 'EXECUTE'), has_sequence_privilege('dump_reader', 'shop.tickets', 'USAGE'), has_type_privilege('shop.state', 'USAGE'), has_table_privilege('dump_reader', 'shop.active', 'SELECT'), has_language_privilege('sql', 'USAGE');
SELECT format_type(1042, NULL), format_type(1042, -1), format_type(1560, 3), format_type('shop.amount'::regtype, -1), pg_type_is_visible('shop.state'::regtype), pg_function_is_visible('shop.pay'::regproc), pg_my_temp_schema();
SELECT name, setting, unit, vartype FROM pg_settings WHERE name IN ('DateStyle', 'lock_timeout', 'array_nulls') ORDER BY 1;
SELECT abbrev, utc_offset, is_dst FROM pg_timezone_names WHERE name = 'Asia/Kolkata';
SELECT * FROM pg_get_keywords() WHERE word IN ('between', 'select') ORDER BY 1;
SELECT oidvectortypes(proargtypes), pg_size_bytes('1.5 kB'), pg_size_bytes('-3GB'), pg_relation_filenode('shop.active') FROM pg_proc WHERE oid = 'shop.with_tax'::regproc;
SELECT n, p, pg_index_column_has_property('shop.customers_city', n, p) FROM generate_series(1, 3) n, unnest('{asc,desc,nulls_last,other}'::text[]) p ORDER BY 1, 2;
SELECT * FROM pg_available_extensions() WHERE name = 'pgcrypto';
SELECT * FROM pg_timezone_abbrevs WHERE abbrev IN ('CEST', 'MSK') ORDER BY 1;
SELECT * FROM information_schema.column_column_usage;
SELECT table_name, specific_name ~ '^with_tax_' FROM information_schema.view_routine_usage WHERE table_schema = 'shop';
SELECT typname FROM pg_type WHERE typinput = 'array_in(cstring,oid,integer)'::regprocedure AND typnamespace = 'shop'::regnamespace ORDER BY 1;
