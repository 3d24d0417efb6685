-- Release 5
--
-- A member of release 5 may start at any time during a deploy or a rollback, and run its own
-- script. That replaces watch, unwatch, list_watches and the first functions below, and adds its
-- helpers. So polls, analyses and triggers call none of these, and no other function has the name
-- of such a helper. Only server is the same in both scripts, and must stay so.
--
-- Both releases have the same definitions in objects, and can read each other's changes. But its
-- tags have no shapes, and its values have no tag for their analysis:
--
-- - While values may have its tags, polls invalidate these too, and DDL causes a reset. That ends
--   with the first reset after which none of its members analyzes a query.
-- - Its own function poll knows no other tags. So while that is installed, all analyses use its
--   tags. A tripwire causes a reset if earlier ones have not.

-- Whether its script has run after this one.
CREATE OR REPLACE FUNCTION p2pcache.has_release5_polls() RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN EXISTS (
    SELECT FROM pg_proc WHERE proname = 'poll' AND pronamespace = 'p2pcache'::regnamespace
      AND strpos(prosrc, 'note_ddl') > 0);
END $$;

CREATE OR REPLACE FUNCTION p2pcache.may_have_release5_values() RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN EXISTS (SELECT FROM p2pcache.shapes WHERE rel = 0) OR p2pcache.has_release5_polls();
END $$;

CREATE OR REPLACE FUNCTION p2pcache.has_tripwire() RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN EXISTS (SELECT FROM p2pcache.objects WHERE kind = 'function' AND id = 0);
END $$;

-- Records an object that does not exist. Its comparison of the catalog takes that for DDL, and ours
-- skips it. The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.set_tripwire() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  INSERT INTO p2pcache.objects SELECT 'function', 0, '{}', 'values have tags with shapes'
  WHERE NOT p2pcache.has_tripwire();
END $$;

-- Its quick polls may advance the cursor before any of its comparisons, so ours check too.
CREATE OR REPLACE FUNCTION p2pcache.why_tripped() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF p2pcache.has_release5_polls() THEN
    RETURN CASE WHEN p2pcache.has_tripwire() THEN 'a member of release 5 has run its Schema' END;
  END IF;
  RETURN NULL;
END $$;

-- Its tags: "OID" for any change of a table, "OID/*" for all its rows, and "OID/HASH" for a key.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_release5(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    WITH tables AS (
      SELECT rel, bool_or(keys IS NULL) OR sum(cardinality(keys)) > 20000 AS is_whole
      FROM unnest(news) WHERE rel > 1 GROUP BY rel)
    SELECT rel::text FROM tables
    UNION SELECT rel || '/*' FROM tables WHERE is_whole
    UNION SELECT rel || '/' || left(encode(sha256(convert_to(key, getdatabaseencoding())), 'hex'), 16)
    FROM unnest(news), unnest(keys) key
    WHERE strpos(key, '=') > 0 AND rel IN (SELECT rel FROM tables WHERE NOT is_whole));
END $$;

-- The partitioned tables to which its watch has given statement triggers.
CREATE OR REPLACE FUNCTION p2pcache.outdated_roots() RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT tgrelid FROM pg_trigger WHERE tgname = 'p2pcache_update' AND tgenabled = 'A'
      AND (SELECT relkind = 'p' AND NOT relispartition FROM pg_class WHERE oid = tgrelid));
END $$;

-- Whether the triggers from its watch of a partitioned table still fire for all writes. Each leaf
-- needs a row trigger, or else four statement triggers on itself and on each of its ancestors.
CREATE OR REPLACE FUNCTION p2pcache.has_release5_triggers(root oid) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN root = ANY (p2pcache.outdated_roots()) AND NOT EXISTS (
    WITH firing AS (
      SELECT rel, array_agg(op) AS ops FROM p2pcache.triggers_on(p2pcache.family_of(root))
      WHERE is_always AND spec = p2pcache.active_spec(root) GROUP BY rel)
    SELECT FROM pg_class leaf, pg_partition_ancestors(leaf.oid) target
    WHERE leaf.oid = ANY (p2pcache.family_of(root)) AND relkind = 'r'
      AND leaf.oid NOT IN (SELECT rel FROM firing WHERE ops @> '{row}')
      AND target NOT IN (SELECT rel FROM firing WHERE ops @> '{insert,update,delete,truncate}'));
END $$;

-- What programs of release 5 call if their script has not run since this one.

CREATE OR REPLACE FUNCTION p2pcache.family(rel oid) RETURNS SETOF oid
LANGUAGE sql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp AS $$
  SELECT unnest(p2pcache.family_of(rel))
$$;

CREATE OR REPLACE FUNCTION p2pcache.watchable_columns(rel oid)
RETURNS TABLE (number int2, name text, kind text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT number, name, kind FROM p2pcache.key_columns(rel)
  WHERE kind IN ('integer', 'text', 'uuid') AND form IS NULL
$$;

CREATE OR REPLACE FUNCTION p2pcache.spec(rel oid) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT p2pcache.active_spec(rel)';

CREATE OR REPLACE FUNCTION p2pcache.obstacle(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT p2pcache.why_unwatchable(rel)';

-- Release 5 fails a load that has a problem, so its own triggers must count. A busy table keeps
-- these after the upgrade, and a statement that has waited for the upgrade still sees them.
CREATE OR REPLACE FUNCTION p2pcache.problem(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE
    WHEN relrowsecurity THEN rel::regclass || ' has row security: query it outside of a Load'
    WHEN p2pcache.has_release5_triggers(p2pcache.root_of(rel)) THEN p2pcache.why_unwatchable(rel)
    ELSE p2pcache.why_untracked(rel) END
  FROM pg_class WHERE oid = rel
$$;

-- A table with the triggers of release 5 counts as untracked, because they may miss a MERGE.
CREATE OR REPLACE FUNCTION p2pcache.register(kinds text[], ids oid[], path name[]) RETURNS bool
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT NOT p2pcache.record_analysis(pg_current_snapshot(),
    coalesce(array_agg(id) FILTER (WHERE kind = 'relation'), '{}'),
    coalesce(array_agg(id) FILTER (WHERE kind = 'function'), '{}'),
    coalesce(array_agg(id) FILTER (WHERE kind = 'role'), '{}'),
    coalesce(array_agg(id) FILTER (WHERE kind = 'type'), '{}'), path, '{}',
    ARRAY(SELECT root FROM unnest(p2pcache.outdated_roots()) root
      WHERE root = ANY (ids) AND p2pcache.why_untracked(root) IS NOT NULL),
    NULL, '[{"rel": 0, "id": "", "key": 0, "scope": 0, "mask": 0}]')
  FROM unnest(kinds, ids) given(kind, id)
$$;

-- If it has written anything, it returns null, and the member polls again.
CREATE OR REPLACE FUNCTION p2pcache.poll(since pg_snapshot, is_full bool) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE result jsonb;
BEGIN
  IF is_full THEN
    PERFORM p2pcache.maintain(0);
  END IF;
  result := p2pcache.read_changes(since, is_full);
  IF result->>'epoch' IS NULL THEN
    PERFORM p2pcache.maintain(0);
    RETURN NULL;
  END IF;
  RETURN CASE WHEN pg_current_xact_id_if_assigned() IS NULL THEN result END;
END $$;

-- A call of its own poll that is still running then ends with all tags.
CREATE OR REPLACE FUNCTION p2pcache.changes_since(since pg_snapshot) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT p2pcache.read_changes(since, false)
$$;

CREATE OR REPLACE FUNCTION p2pcache.prune(most int) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  PERFORM p2pcache.prune_changes(most);
  RETURN pg_current_xact_id_if_assigned() IS NOT NULL;
END $$;

-- The upgrade of what release 5 has installed.

-- Keeps its epoch, which has no marker, so that the upgrade invalidates nothing.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_epoch(old_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF old_tables @> '{p2pcache.changes,p2pcache.pruning,p2pcache.objects}'::regclass[]::oid[]
    AND 'p2pcache.pruning_page'::regclass <> ALL (old_tables) THEN
    PERFORM p2pcache.mark_epoch(pg_postmaster_start_time());
  END IF;
END $$;

-- Notes that values may have its tags. It also outdates all analyses of later members: these have
-- its tags, or else its polls may have skipped their changes.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_tags() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  INSERT INTO p2pcache.shapes VALUES (0, '', 0, 0, 0);
  INSERT INTO p2pcache.changes (rel) VALUES (1);
END $$;

-- Replaces the primary key of objects, which fails the restore of a dump, by an index. Polls call
-- it, because its lock would stop them for as long as the transaction of a migration lasts.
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

-- If it has started last, its watch has disabled the row triggers again, and it caches values that
-- a MERGE may not invalidate. So polls invalidate such tables until they can restore the triggers.
CREATE OR REPLACE FUNCTION p2pcache.restore_row_triggers() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10ms' AS $$
DECLARE root oid;
BEGIN
  FOREACH root IN ARRAY p2pcache.outdated_roots() LOOP
    INSERT INTO p2pcache.changes (rel) VALUES (root);
    BEGIN
      -- Release 5 refuses a table with both kinds of triggers, so the drop must get its lock too.
      PERFORM p2pcache.lock_family(root, 'ACCESS EXCLUSIVE', may_fail => true);
      PERFORM p2pcache.set_triggers(root, '[]', may_fail => true);
      PERFORM p2pcache.drop_surplus_triggers(root);
    EXCEPTION WHEN OTHERS THEN
      NULL; -- the next poll tries again
    END;
  END LOOP;
END $$;

-- Remembers its watches, and updates their trigger functions, which locks no table. Partitioned
-- tables need other triggers. If one is busy, it is left to the next watch.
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
