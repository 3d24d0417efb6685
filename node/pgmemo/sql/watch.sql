-- watch, unwatch and uninstall

-- Whether this transaction makes others wait for a table. Other calls of watch do not count.
CREATE OR REPLACE FUNCTION p2pcache.blocks_others() RETURNS bool
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (
    SELECT FROM pg_locks
    WHERE CASE WHEN NOT granted AND locktype <> 'advisory' AND mode <> 'ShareUpdateExclusiveLock'
      THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END)
$$;

-- Takes advisory lock 1, and locks a table with its partitions. The session's lock_timeout limits
-- the whole call.
--
-- A request for a lock blocks all writers that come after it. So it gives up soon and tries again,
-- each time for a little longer. That also releases the locks that it has got so far, before a
-- writer or a migration that takes them in another order is aborted for a deadlock.
--
-- Earlier locks of the transaction cannot be released. If these block others, pauses would prolong
-- that, and hide a deadlock from the server. Then it fails if it may, and otherwise just waits.
CREATE OR REPLACE FUNCTION p2pcache.lock_family(root regclass, mode text, may_fail bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  session_timeout constant text := current_setting('lock_timeout');
  budget constant interval := nullif(session_timeout::interval, '0');
  deadline constant timestamptz := clock_timestamp() + budget;
  patience_ms int := least(50, extract(epoch FROM budget) * 1000);
  is_blocking bool := false;
BEGIN
  LOOP
    BEGIN
      -- This mode blocks no writer. Waiting for it cancels an autovacuum, which short waits do not.
      EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', root);
      IF NOT is_blocking THEN
        PERFORM set_config('lock_timeout', patience_ms::text, true);
      END IF;
      PERFORM pg_advisory_xact_lock(1882353763, 1);
      EXECUTE format('LOCK TABLE %s IN %s MODE', root, mode);
      PERFORM set_config('lock_timeout', session_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      is_blocking := p2pcache.blocks_others();
      IF (is_blocking AND may_fail)
        OR clock_timestamp() + patience_ms * interval '3 ms' > deadline THEN
        RAISE;
      END IF;
    END;
    IF NOT is_blocking THEN
      PERFORM pg_sleep(2 * patience_ms / 1000.0);
    END IF;
    patience_ms := patience_ms + 50;
  END LOOP;
END $$;

-- The spec that a table has after a watch of more keys. Each of these is an array of columns, which
-- are also watched singly.
CREATE OR REPLACE FUNCTION p2pcache.spec_with(root oid, more jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    WITH old(spec) AS (
      VALUES (p2pcache.active_spec(root)), (p2pcache.remembered_spec(root))
    ), watchable AS (
      SELECT number, name, form, EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = root AND contype = 'p' AND number = ANY (conkey)
      ) AS is_primary FROM p2pcache.key_columns(root)
    ), watched AS (
      SELECT * FROM watchable
      WHERE is_primary OR more @> jsonb_build_array(jsonb_build_array(name))
        OR EXISTS (SELECT FROM old WHERE spec->'columns' ? name)
    ), keys(key, rank) AS (
      SELECT jsonb_agg(name ORDER BY number), 1 FROM watched WHERE is_primary
      UNION SELECT (SELECT jsonb_agg(name ORDER BY number) FROM watched WHERE key ? name), 2
      FROM jsonb_array_elements(more) key
      UNION SELECT key, 2 FROM old, jsonb_array_elements(spec->'keys') key
      WHERE key <@ (SELECT jsonb_agg(name) FROM watched))
    SELECT jsonb_strip_nulls(jsonb_build_object(
      'columns', ARRAY(SELECT name FROM watched ORDER BY number),
      'keys', ARRAY(SELECT key FROM keys WHERE jsonb_array_length(key) > 1
        GROUP BY key ORDER BY min(rank), key DESC),
      'forms', (SELECT jsonb_object_agg(name, form) FROM watched WHERE form IS NOT NULL),
      'compared', (SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
        WHERE attrelid = root AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
          AND pg_partition_root(root) IS NOT NULL))));
END $$;

CREATE OR REPLACE FUNCTION p2pcache.remember_spec(root oid, spec jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE reminder constant text := p2pcache.reminder_of(root);
BEGIN
  IF spec IS NOT DISTINCT FROM p2pcache.remembered_spec(root) THEN
    RETURN;
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  EXECUTE format('CREATE OR REPLACE FUNCTION %s RETURNS jsonb LANGUAGE sql STABLE '
    'SET search_path = pg_catalog, pg_temp AS %L', reminder, format(
      $body$SELECT %L::jsonb->'spec'$body$,
      jsonb_build_object('table', root::regclass, 'spec', spec)));
  PERFORM p2pcache.adopt_function(reminder::regprocedure);
END $$;

-- Remembers the watches of some tables that have triggers under a new name: they were renamed,
-- copied with their schema, or watched in revision 1. Analyses call it, so it never waits or fails.
CREATE OR REPLACE FUNCTION p2pcache.remember_new_names(rels oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
DECLARE rel oid;
BEGIN
  FOREACH rel IN ARRAY rels LOOP
    CONTINUE WHEN p2pcache.root_of(rel) <> rel OR p2pcache.remembered_spec(rel) IS NOT NULL;
    CONTINUE WHEN p2pcache.active_spec(rel) IS NULL;
    PERFORM p2pcache.remember_spec(rel, p2pcache.active_spec(rel));
  END LOOP;
EXCEPTION WHEN OTHERS THEN
  RETURN;
END $$;

-- Drops the triggers that a family does not need. Unlike CREATE TRIGGER, that would wait for
-- readers, such as pg_dump. So it leaves them to the next watch if the table is in use.
CREATE OR REPLACE FUNCTION p2pcache.drop_surplus_triggers(root regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '20ms' AS $$
DECLARE surplus record;
BEGIN
  IF NOT EXISTS (SELECT FROM p2pcache.surplus_triggers(root))
    OR p2pcache.missing_triggers(root, p2pcache.active_spec(root)) <> '{}' THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_family(root, 'ACCESS EXCLUSIVE', may_fail => true);
  FOR surplus IN SELECT * FROM p2pcache.surplus_triggers(root) LOOP
    EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', surplus.name, surplus.rel::regclass);
  END LOOP;
  PERFORM p2pcache.drop_unused_trigger_functions();
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
  RETURN;
END $$;

-- Gives a family the triggers that it needs for some more keys. It takes no lock if it has
-- nothing to change.
CREATE OR REPLACE FUNCTION p2pcache.set_triggers(root regclass, more jsonb, may_fail bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  wanted jsonb := p2pcache.spec_with(root, more);
  missing text;
  name name;
BEGIN
  IF p2pcache.missing_triggers(root, wanted) = '{}' THEN
    PERFORM p2pcache.remember_spec(root, wanted);
    RETURN;
  END IF;
  PERFORM p2pcache.require_owner();
  PERFORM p2pcache.lock_family(root, 'SHARE ROW EXCLUSIVE', may_fail);

  wanted := p2pcache.spec_with(root, more); -- another watch may have added columns
  FOREACH missing IN ARRAY p2pcache.missing_triggers(root, wanted) LOOP
    -- A row trigger has a unique name, because a table with the same one could not be attached.
    name := coalesce(
      (SELECT min(t.name) FROM p2pcache.triggers_on(ARRAY[root::oid]) t WHERE t.op = missing),
      'p2pcache_' || CASE missing WHEN 'row' THEN 'rows_of_' || root::oid ELSE missing END);
    EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s EXECUTE FUNCTION %s(%L)', name,
      format(CASE missing
        WHEN 'insert' THEN 'INSERT ON %s REFERENCING NEW TABLE new_rows'
        WHEN 'update' THEN 'UPDATE ON %s REFERENCING OLD TABLE old_rows NEW TABLE new_rows'
        WHEN 'delete' THEN 'DELETE ON %s REFERENCING OLD TABLE old_rows'
        WHEN 'truncate' THEN 'TRUNCATE ON %s'
        WHEN 'row' THEN 'INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW' END, root),
      p2pcache.define_trigger_function(wanted, missing), wanted);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', root, name);
  END LOOP;
  PERFORM p2pcache.remember_spec(root, wanted);
  PERFORM p2pcache.drop_unused_trigger_functions();
END $$;

-- set_triggers for a table that is watched already. Members call watch at each start, which must
-- not fail or wait because of a table whose queries can run uncached.
CREATE OR REPLACE FUNCTION p2pcache.repair_triggers(root regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE session_timeout constant text := current_setting('lock_timeout');
BEGIN
  IF session_timeout = '0' THEN
    PERFORM set_config('lock_timeout', '2s', true);
  END IF;
  PERFORM p2pcache.set_triggers(root, '[]', may_fail => true);
  PERFORM set_config('lock_timeout', session_timeout, true);
EXCEPTION WHEN lock_not_available OR deadlock_detected OR insufficient_privilege THEN
  RAISE WARNING 'cannot repair the watch of %: %', root, SQLERRM
    USING HINT = 'Its queries may run uncached until the next watch.';
END $$;

CREATE OR REPLACE FUNCTION p2pcache.check_columns(root regclass, columns text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE col text;
BEGIN
  FOR col IN SELECT unnest(columns) EXCEPT SELECT name FROM p2pcache.key_columns(root) LOOP
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = root AND attname = col) THEN
      RAISE undefined_column USING MESSAGE = format('%s has no column %L', root, col);
    END IF;
    RAISE WARNING 'queries that filter % by % depend on the whole table', root, quote_ident(col)
      USING DETAIL = 'Only stored columns of these types can be watched: integers, text, varchar, '
        'citext, uuid, boolean, date, bytea and enums. So can lower(column) of a text.';
  END LOOP;
END $$;

-- If it adds nothing to an earlier watch, it only warns of what it cannot repair.
CREATE OR REPLACE FUNCTION p2pcache.watch_keys(root regclass, more jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF p2pcache.is_watched(root)
    AND p2pcache.spec_with(root, more) = p2pcache.spec_with(root, '[]') THEN
    PERFORM p2pcache.repair_triggers(root);
  ELSE
    PERFORM p2pcache.set_triggers(root, more, may_fail => false);
  END IF;
  PERFORM p2pcache.drop_surplus_triggers(root);
END $$;

-- Watches a table, its primary key, and more columns, which also form a key together. Columns that
-- are watched stay so.
CREATE OR REPLACE FUNCTION p2pcache.watch(rel regclass, VARIADIC columns text[] DEFAULT '{}')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  root constant regclass := p2pcache.root_of(rel);
  obstacle constant text := p2pcache.why_unwatchable(root);
BEGIN
  IF rel IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'the table to watch is null';
  END IF;
  IF obstacle IS NOT NULL AND NOT p2pcache.is_watched(root) THEN
    RAISE wrong_object_type USING MESSAGE = obstacle;
  END IF;
  IF obstacle IS NOT NULL THEN
    RAISE WARNING '%', obstacle;
  END IF;
  IF (SELECT relkind NOT IN ('r', 'p') FROM pg_class WHERE oid = root) THEN
    RETURN;
  END IF;
  PERFORM p2pcache.check_columns(root, columns);
  PERFORM p2pcache.watch_keys(root, jsonb_build_array(coalesce(columns, '{}')));
END $$;

-- Drops the triggers of a family, and what remembers its watch.
CREATE OR REPLACE FUNCTION p2pcache.drop_watch(rel oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  root constant regclass := p2pcache.root_of(rel);
  t record;
BEGIN
  IF EXISTS (SELECT FROM p2pcache.triggers_on(p2pcache.family_of(root))) THEN
    PERFORM p2pcache.lock_family(root, 'ACCESS EXCLUSIVE', may_fail => false);
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  FOR t IN SELECT * FROM p2pcache.triggers_on(p2pcache.family_of(root)) WHERE NOT is_inherited LOOP
    EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', t.name, t.rel::regclass);
  END LOOP;
  FOR t IN
    SELECT to_regprocedure(p2pcache.reminder_of(part)) AS reminder
    FROM unnest(p2pcache.family_of(root)) part
  LOOP
    CONTINUE WHEN t.reminder IS NULL;
    EXECUTE format('DROP FUNCTION %s', t.reminder);
  END LOOP;
  PERFORM p2pcache.drop_unused_trigger_functions();
END $$;

CREATE OR REPLACE FUNCTION p2pcache.unwatch(rel regclass) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE exclusion constant text := p2pcache.exclusion_of(rel);
BEGIN
  PERFORM p2pcache.drop_watch(rel);
  IF exclusion IS NOT NULL AND pg_has_role(p2pcache.owner(), 'USAGE') THEN
    EXECUTE format('CREATE OR REPLACE FUNCTION %s RETURNS text LANGUAGE sql STABLE '
      'SET search_path = pg_catalog, pg_temp AS %L', exclusion, format('SELECT %L', rel));
    PERFORM p2pcache.adopt_function(exclusion::regprocedure);
  END IF;
END $$;

-- These procedures lock one table at a time. They commit, so they cannot have a fixed search_path.

-- Repairs the triggers of all watched tables.
CREATE OR REPLACE PROCEDURE p2pcache.repair() LANGUAGE plpgsql AS $$
DECLARE root pg_catalog.oid;
BEGIN
  FOREACH root IN ARRAY ARRAY(SELECT p2pcache.watched_roots()) LOOP
    PERFORM p2pcache.watch(root);
    COMMIT;
  END LOOP;
END $$;

-- Unwatches all tables, after which DROP SCHEMA p2pcache CASCADE locks nothing that a writer uses.
CREATE OR REPLACE PROCEDURE p2pcache.uninstall() LANGUAGE plpgsql AS $$
DECLARE root pg_catalog.oid;
BEGIN
  FOREACH root IN ARRAY ARRAY(SELECT p2pcache.watched_roots()) LOOP
    PERFORM p2pcache.drop_watch(root);
    COMMIT;
  END LOOP;
END $$;
