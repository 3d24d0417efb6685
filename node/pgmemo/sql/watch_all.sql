-- watch_all

-- The keys by which queries probably look up the rows of a table: the columns of its indexes, and
-- of its foreign keys. Those of each index or foreign key also form a key together.
CREATE OR REPLACE FUNCTION p2pcache.indexed_keys(root oid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    WITH watchable AS (
      SELECT w.number, w.name, a.attname FROM p2pcache.key_columns(root) w
      JOIN pg_attribute a ON a.attrelid = root AND a.attnum = abs(w.number)
    ), indexed AS (
      SELECT indexrelid, name
      FROM pg_index, generate_series(1, indnkeyatts) i, watchable
      WHERE indrelid = root AND (number = indkey[i - 1]
        OR number < 0 AND pg_get_indexdef(indexrelid, i, true)
          IN (format('lower(%I)', attname), format('lower(%I::text)', attname)))
    ), keys(key) AS (
      SELECT jsonb_agg(name) FROM indexed GROUP BY indexrelid
      UNION SELECT jsonb_agg(name) FROM pg_constraint c, watchable
      WHERE conrelid = root AND contype = 'f' AND number = ANY (conkey) GROUP BY c.oid)
    SELECT coalesce(jsonb_agg(key), '[]') FROM keys);
END $$;

CREATE OR REPLACE FUNCTION p2pcache.watch_schemas(schemas name[])
RETURNS TABLE (rel regclass, skipped text) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$ BEGIN
  FOR rel IN
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = ANY (schemas) AND nspname <> 'p2pcache' AND c.oid >= 16384
      AND relkind IN ('r', 'p', 'f', 'm') AND NOT relispartition AND relpersistence <> 't'
    ORDER BY c.oid
  LOOP
    skipped := p2pcache.why_unwatchable(rel);
    IF skipped IS NULL THEN
      BEGIN
        PERFORM p2pcache.watch_keys(rel, p2pcache.indexed_keys(rel));
      EXCEPTION
        WHEN insufficient_privilege OR lock_not_available OR deadlock_detected OR undefined_table THEN
          skipped := format('%s: %s', rel, SQLERRM);
      END;
    END IF;
    IF skipped IS NOT NULL THEN
      RAISE WARNING 'p2pcache.watch_all has skipped a table: %', skipped;
    END IF;
    RETURN NEXT;
  END LOOP;
END $$;

-- Watches the tables in the search_path, with their indexed and foreign key columns. It returns
-- each table, and why it has skipped that one, or null. It has no SET clause, because it reads the
-- caller's search_path.
CREATE OR REPLACE FUNCTION p2pcache.watch_all() RETURNS TABLE (rel regclass, skipped text)
LANGUAGE sql AS 'SELECT * FROM p2pcache.watch_schemas(pg_catalog.current_schemas(false))';

-- The name of the function that says that a table was unwatched on purpose: see reminder_of.
CREATE OR REPLACE FUNCTION p2pcache.exclusion_of(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT replace(p2pcache.reminder_of(p2pcache.root_of(rel)), '.watched_', '.excluded_')
$$;

-- The tables whose triggers watch_schemas would change, except those that were unwatched. This is
-- for programs that watch by themselves.
CREATE OR REPLACE FUNCTION p2pcache.tables_to_watch(schemas name[]) RETURNS SETOF oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$ BEGIN
  RETURN QUERY SELECT rel FROM (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = ANY (schemas) AND nspname <> 'p2pcache' AND c.oid >= 16384
      AND relkind IN ('r', 'p') AND NOT relispartition ORDER BY c.oid OFFSET 0) tables(rel)
  WHERE p2pcache.why_unwatchable(rel) IS NULL
    AND (p2pcache.is_watched(rel) OR to_regprocedure(p2pcache.exclusion_of(rel)) IS NULL)
    AND p2pcache.missing_triggers(rel, p2pcache.spec_with(rel, p2pcache.indexed_keys(rel))) <> '{}';
END $$;
