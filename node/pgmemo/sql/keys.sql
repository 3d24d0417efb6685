-- Keys
--
-- A trigger records each key of a row as a text, such as "tenant=1,id=7". Equal values must have
-- one text, whatever the settings of the session are. Most types print that way. The others have a
-- form:
--   binary    the binary format, in hexadecimal
--   enum      a hash of the OID, because a label can be renamed while a writer is open
--   citext    the text in lower case
--   lower     the same, for the expression lower(column), which is watched like a column

-- The kind of a type whose values can be keys, or null.
CREATE OR REPLACE FUNCTION p2pcache.kind_of(type_id oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT CASE
      WHEN typtype = 'd' THEN nullif(p2pcache.kind_of(typbasetype), 'enum')
      WHEN typtype = 'e' THEN 'enum'
      WHEN oid = ANY ('{int2,int4,int8}'::regtype[]) THEN 'integer'
      WHEN oid = ANY ('{text,varchar}'::regtype[]) THEN 'text'
      WHEN oid = ANY ('{bool,uuid,date,bytea}'::regtype[]) THEN oid::regtype::text
      WHEN typtype = 'b' AND typname = 'citext' THEN 'citext' END
    FROM pg_type WHERE oid = type_id);
END $$;

-- What can be watched in a table. lower(column) has the negative number of its column.
CREATE OR REPLACE FUNCTION p2pcache.key_columns(rel oid)
RETURNS TABLE (number int2, name text, kind text, form text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY WITH stored AS MATERIALIZED (
    SELECT attnum, attname::text, p2pcache.kind_of(atttypid) AS type_kind FROM pg_attribute
    WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
  SELECT attnum, attname, type_kind,
    CASE WHEN type_kind IN ('date', 'bytea') THEN 'binary'
      WHEN type_kind IN ('enum', 'citext') THEN type_kind END
  FROM stored WHERE type_kind IS NOT NULL
  UNION ALL
  SELECT -attnum, format('lower(%s)', attname), 'text', 'lower' FROM stored s
  WHERE type_kind = 'text'
    AND NOT EXISTS (SELECT FROM stored WHERE attname = format('lower(%s)', s.attname));
END $$;

-- The name of the column that a watched name reads. quote_ident does not know the keywords of
-- PL/pgSQL.
CREATE OR REPLACE FUNCTION p2pcache.code_for_column(name text, form text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('"%s"',
    replace(CASE form WHEN 'lower' THEN left(substr(name, 7), -1) ELSE name END, '"', '""'))
$$;

-- The SQL for the text of a value in the row r. It runs no cast that a user has defined, even if
-- the type of the column has changed. The value begins at byte 13 of what record_send returns.
CREATE OR REPLACE FUNCTION p2pcache.code_for_value(name text, form text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format(CASE
    WHEN form IS NULL THEN 'r.%s'
    WHEN form = 'enum' THEN 'pg_catalog.hashenumextended(r.%s, 0)'
    WHEN form = 'binary'
      THEN $code$pg_catalog.encode(pg_catalog.substr(pg_catalog.record_send(ROW(r.%s)), 13), 'hex')$code$
    ELSE 'pg_catalog.lower(pg_catalog.concat(r.%s) COLLATE pg_catalog."default")' END,
    p2pcache.code_for_column(name, form))
$$;

-- The keys of a spec, in the order in which its triggers record them: the columns, and then the
-- composite keys. code is the SQL for the text of a key in the row r, and reads these columns.
CREATE OR REPLACE FUNCTION p2pcache.keys_of(spec jsonb)
RETURNS TABLE (number int8, code text, columns text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT number,
    format('left(concat(%s), 256)', string_agg(
      format('%L, %s', concat(CASE WHEN i > 1 THEN ',' END, name, '='),
        p2pcache.code_for_value(name, spec->'forms'->>name)), ', ' ORDER BY i)),
    string_agg(DISTINCT p2pcache.code_for_column(name, spec->'forms'->>name), ', ')
  FROM unnest(ARRAY(SELECT jsonb_build_array(jsonb_array_elements(spec->'columns')))
      || ARRAY(SELECT jsonb_array_elements(spec->'keys'))) WITH ORDINALITY keys(key, number),
    jsonb_array_elements_text(key) WITH ORDINALITY parts(name, i)
  GROUP BY number
$$;

-- The SQL for an array with all keys of the row r. Without keys, it has an empty text.
CREATE OR REPLACE FUNCTION p2pcache.code_for_row_keys(spec jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('ARRAY[%s]', coalesce(string_agg(code, ', ' ORDER BY number), quote_literal('')))
  FROM p2pcache.keys_of(spec)
$$;

-- The values of one key in a bulk write, or "*" from the bulk size: see Thresholds in triggers.sql.
CREATE OR REPLACE FUNCTION p2pcache.bounded_keys(keys text[]) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN cardinality(keys) < 400 THEN keys ELSE '{*}' END
$$;

-- The query for the distinct values of each key in some rows, in the layout of p2pcache.changes.
-- $1 has the keys of the first 400 rows. If these all differ, the other rows are not read.
CREATE OR REPLACE FUNCTION p2pcache.code_for_distinct_keys(spec jsonb, rows text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN count(*) = 0 THEN 'SELECT $1[1:1]' ELSE
    format('SELECT array_agg(ARRAY[%s]) FROM unnest(%s) keys(%s)',
      string_agg(format($code$coalesce(key%s, '')$code$, number), ', ' ORDER BY number),
      string_agg(format('p2pcache.bounded_keys(CASE '
        'WHEN (SELECT count(DISTINCT key COLLATE "C") FROM unnest($1[:][%1$s:%1$s]) key) < 400 '
        'THEN ARRAY(SELECT %2$s FROM (SELECT DISTINCT %3$s FROM %4$s r LIMIT 400) r) END)',
        number, code, columns, rows), ', ' ORDER BY number),
      string_agg('key' || number, ', ' ORDER BY number)) END
  FROM p2pcache.keys_of(spec)
$$;
