-- Masks of columns
--
-- A change and a shape each have a mask, and the change affects the shape if these overlap.
--   bit 0         rows were inserted or deleted; each shape has it
--   bits 1 to 61  a column; see Thresholds in triggers.sql
--   bit 62        any other column
--
-- An ordinary table numbers its columns by their positions. So one trigger function serves all
-- tables with the same spec, and DDL cannot outdate it. The partitions of a table may order their
-- columns differently, so its spec lists the names.

-- The bits of a table's columns. A virtual column has all, because triggers do not see its value.
CREATE OR REPLACE FUNCTION p2pcache.column_masks(rel oid)
RETURNS TABLE (number int2, name text, mask int8)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  is_partitioned constant bool := pg_partition_root(rel) IS NOT NULL;
  compared constant text[] :=
    ARRAY(SELECT jsonb_array_elements_text(p2pcache.active_spec(rel)->'compared'));
BEGIN
  RETURN QUERY SELECT attnum, attname::text,
    CASE WHEN attgenerated = 'v' THEN -1 ELSE 1::int8 << least(62,
      CASE WHEN is_partitioned THEN array_position(compared, attname::text)
        ELSE row_number() OVER (ORDER BY attnum)::int END) END
  FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped;
END $$;

-- How values of a type are compared. gtsvector stands for a missing column: it has no input.
CREATE OR REPLACE FUNCTION p2pcache.comparison_for(example anyelement) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN CASE
    WHEN pg_typeof(example) = 'gtsvector'::regtype THEN 'none'
    WHEN pg_typeof(example) = ANY ('{text,varchar}'::regtype[]) THEN 'text'
    WHEN pg_typeof(example) = ANY ('{bool,int2,int4,int8,uuid,date,timestamp,timestamptz}'::regtype[])
      THEN 'value'
    ELSE 'bytes' END;
END $$;

-- The next three functions have no SET clause, so that the planner inlines them. The triggers fix
-- the search_path.

CREATE OR REPLACE FUNCTION p2pcache.values_differ(old anyelement, new anyelement) RETURNS bool
LANGUAGE sql STABLE AS 'SELECT old IS DISTINCT FROM new';

CREATE OR REPLACE FUNCTION p2pcache.texts_differ(old anyelement, new anyelement) RETURNS bool
LANGUAGE sql STABLE AS 'SELECT octet_length(old) > 65536 OR old COLLATE "C" IS DISTINCT FROM new';

-- Returns a mask if a value has changed, and else 0. Equality is not enough: some types have none,
-- and 1.0 equals 1.00. Comparing the bytes costs six times as much, so the planner chooses by the
-- type. It can, because the inner CASE is a constant. A large value would have to be read and
-- decompressed, so it counts as changed. Only a text tells its size before compression.
CREATE OR REPLACE FUNCTION p2pcache.if_changed(old anyelement, new anyelement, mask int8)
RETURNS int8 LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN CASE p2pcache.comparison_for(CASE WHEN false THEN old END)
    WHEN 'none' THEN false
    WHEN 'value' THEN p2pcache.values_differ(old, new)
    WHEN 'text' THEN p2pcache.texts_differ(old, new)
    ELSE pg_column_size(old) > 32768 OR record_image_ne(ROW(old), ROW(new))
  END THEN mask ELSE 0 END
$$;

-- The SQL for the mask of the columns that differ in two rows, with the SQL for some other bits.
-- It nests to the right, so that the planner removes the columns that do not exist.
CREATE OR REPLACE FUNCTION p2pcache.code_for_mask(old text, new text, columns text[], other text)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT concat(
    string_agg(format('p2pcache.if_changed(%1$s.%3$s, %2$s.%3$s, %4$s) | (',
      old, new, p2pcache.code_for_column(name, NULL), 1::int8 << i::int), '' ORDER BY i),
    other, repeat(')', count(*)::int))
  FROM unnest(columns) WITH ORDINALITY listed(name, i)
$$;

-- The parts of a query that compares the first columns of a table. padding follows r.* in the
-- select lists of the subqueries o and n, and names are the aliases of these columns.
CREATE OR REPLACE FUNCTION p2pcache.code_for_positions(
  width int, OUT padding text, OUT names text, OUT mask text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT repeat(', NULL::gtsvector', width + 1),
    format('"%s", "#other"', array_to_string(aliases, '", "')),
    p2pcache.code_for_mask('o', 'n', aliases, $code$
      CASE p2pcache.comparison_for(CASE WHEN false THEN o."#other" END)
        WHEN 'none' THEN 0 ELSE 1::int8 << 62 END$code$)
  FROM (SELECT ARRAY(SELECT '##' || generate_series(1, width))) list(aliases)
$$;
