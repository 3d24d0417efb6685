-- The upgrade of earlier revisions

-- Invalidates all values if some may have the tags of revision 1, which no poll produces. These
-- exist if its function poll is installed, or if a row of shapes has the rel 0.
--
-- It also drops the polls of revisions 1 and 2. Members that call them would miss changes or ignore
-- leases, so they must fail.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_polls() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  poll constant regprocedure := to_regprocedure('p2pcache.poll(pg_snapshot, boolean)');
  read_changes constant regprocedure :=
    to_regprocedure('p2pcache.read_changes(pg_snapshot, boolean)');
BEGIN
  DELETE FROM p2pcache.shapes WHERE rel = 0;
  IF FOUND OR strpos(pg_get_functiondef(poll), 'note_ddl') > 0 THEN
    INSERT INTO p2pcache.changes (rel, keys) VALUES (0, '{"the schema p2pcache was upgraded"}');
  END IF;
  IF poll IS NOT NULL THEN
    DROP FUNCTION p2pcache.poll(pg_snapshot, boolean);
  END IF;
  IF read_changes IS NOT NULL THEN
    DROP FUNCTION p2pcache.read_changes(pg_snapshot, boolean);
  END IF;
END $$;

-- Replaces revision 1's primary key of objects, which fails the restore of a dump, by an index.
-- Polls call it, because its lock would stop them for as long as a migration's transaction lasts.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_objects() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF to_regclass('p2pcache.objects_pkey') IS NOT NULL THEN
    LOCK TABLE p2pcache.objects NOWAIT;
    ALTER TABLE p2pcache.objects DROP CONSTRAINT IF EXISTS objects_pkey;
    CREATE INDEX IF NOT EXISTS objects_kind_id_path_idx ON p2pcache.objects (kind, id, path);
  END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
  RETURN;
END $$;

-- The partitioned tables that still have the statement triggers of revision 1.
CREATE OR REPLACE FUNCTION p2pcache.outdated_roots() RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT tgrelid FROM pg_trigger WHERE tgname = 'p2pcache_update' AND tgenabled = 'A'
      AND (SELECT relkind = 'p' AND NOT relispartition FROM pg_class WHERE oid = tgrelid));
END $$;

-- Remembers the watches, and updates their trigger functions, which locks no table. Partitioned
-- tables may need other triggers. If one is busy, it is left to the next watch.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_watches() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
DECLARE
  roots constant oid[] := ARRAY(SELECT p2pcache.watched_roots());
  partitioned constant oid[] := p2pcache.outdated_roots();
  session_role constant text := current_setting('role');
BEGIN
  PERFORM p2pcache.define_trigger_function(spec, op)
  FROM (SELECT DISTINCT spec, op FROM p2pcache.triggers_on(roots) WHERE op <> 'renamed') used;
  PERFORM set_config('role', pg_get_userbyid(p2pcache.owner()), true); -- see adopt_function
  PERFORM p2pcache.remember_new_names(roots);
  PERFORM set_config('role', session_role, true);
  PERFORM p2pcache.repair_triggers(root) FROM unnest(partitioned) root;
  PERFORM p2pcache.drop_surplus_triggers(root) FROM unnest(partitioned) root;
END $$;

-- Part of revision 3: the analyses of some of its members call it.
CREATE OR REPLACE FUNCTION p2pcache.has_release5_polls() RETURNS bool
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT false';
