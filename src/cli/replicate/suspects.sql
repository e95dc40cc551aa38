-- The rows of a PostgreSQL source that the target may refuse, as `SUSPECTS` in samples.rs describes them. The caller begins the
-- WITH clause with the tables as `given (oid)`. Each result costs a scan, and its expression is NULL for a harmless row.
columns AS (
    SELECT a.*, coalesce(nullif(typbasetype, 0), atttypid) AS base,
        format('octet_length(%I%s)', attname, CASE WHEN 'bytea'::regtype NOT IN (atttypid, typbasetype) THEN '::text' END) AS length
    FROM given g JOIN pg_attribute a ON attrelid = g.oid JOIN pg_type t ON t.oid = atttypid
    WHERE attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
),
scores (oid, object, condition, score, harmless) AS (
    -- Even at the best compression, a value of megabytes lies outside its row.
    SELECT attrelid, '', 'true',
        string_agg(format('CASE WHEN pg_column_size(%I) > 2000 THEN %s::bigint ELSE 0 END', attname, length), ' + '), 1000000
    FROM columns JOIN pg_class c ON c.oid = attrelid
    WHERE attlen = -1 AND pg_relation_size(reltoastrelid) > 0 GROUP BY attrelid
    UNION ALL
    SELECT attrelid, '', string_agg(format('%I::text LIKE ''%%infinity%%''', attname), ' OR '), '1', 0
    FROM columns WHERE base IN ('interval'::regtype, 'interval[]'::regtype) GROUP BY attrelid
    UNION ALL
    -- A key in a language's order is several times as long as its text.
    SELECT indrelid, coalesce('constraint ' || quote_ident(conname) || ' on ' || conrelid::regclass, 'index ' || root),
        coalesce(pg_get_expr(indpred, indrelid), 'true'), key.length, 1000
    FROM given g JOIN pg_index ON indrelid = g.oid JOIN pg_class i ON i.oid = indexrelid JOIN pg_am m ON m.oid = relam
    CROSS JOIN coalesce(pg_partition_root(indexrelid), indexrelid::regclass) root
    LEFT JOIN pg_constraint ON conindid = root AND contype IN ('p', 'u', 'x'), LATERAL (
        SELECT string_agg(format('coalesce(octet_length((%s)::text), 0)', pg_get_indexdef(indexrelid, place, false)), ' + ')
        FROM generate_series(1, indnkeyatts) place LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[place - 1])
        WHERE attlen IS NULL
            OR attlen = -1 AND NOT (atttypid IN ('varchar'::regtype, 'bpchar'::regtype) AND atttypmod BETWEEN 0 AND 260)
    ) key (length)
    WHERE indisvalid AND key.length IS NOT NULL AND (amname IN ('btree', 'hash', 'brin') OR indisexclusion)
)
SELECT oid, object, format('CASE WHEN %s THEN nullif(greatest(%s, %s), %3$s) END', condition, score, harmless) FROM scores
