-- Tables with cluster tags
--
-- The values of memo have tags that the cluster keeps. Only the changes of their tables are
-- invalidated there, and only these make a write through sqlcache wait for the cluster. A row of
-- p2pcache.tagged has one of these states:
--   current  a Load has read the table
--   earlier  one may have: the table was analyzed before the list was complete
--   retired  its values are outdated, but the cluster may not have invalidated them yet
--
-- A row whose rel is 0 says that the list is complete. Without it, all tables count as tagged.

CREATE OR REPLACE FUNCTION p2pcache.tagged_tables(
  OUT rels oid[], OUT is_complete bool, OUT has_outdated bool)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  SELECT coalesce(array_agg(rel) FILTER (WHERE rel <> 0), '{}'), bool_or(rel = 0) IS TRUE,
    bool_or(state <> 'current') IS TRUE
  INTO rels, is_complete, has_outdated FROM p2pcache.tagged;
END $$;

-- Fills the list after an upgrade, or after a tool has emptied it.
CREATE OR REPLACE FUNCTION p2pcache.complete_tagged() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF EXISTS (SELECT FROM p2pcache.tagged WHERE rel = 0) THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_objects();
  INSERT INTO p2pcache.tagged
  SELECT rel, CASE rel WHEN 0 THEN 'current' ELSE 'earlier' END
  FROM (SELECT rel FROM p2pcache.shapes UNION SELECT 0 EXCEPT SELECT rel FROM p2pcache.tagged) missing;
  PERFORM p2pcache.note_new_state();
END $$;

-- The rows that the shapes of an analysis need. Each shape has the field isTagged.
CREATE OR REPLACE FUNCTION p2pcache.unrecorded_tagged(shapes jsonb) RETURNS SETOF p2pcache.tagged
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT DISTINCT s.rel, 'current'::text
  FROM jsonb_to_recordset(shapes) s(rel oid, "isTagged" bool)
  WHERE "isTagged" AND NOT EXISTS (
    SELECT FROM p2pcache.tagged t WHERE t.rel = s.rel AND state = 'current' OFFSET 0);
END $$;

-- The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.record_tagged(shapes jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  WITH needed AS (SELECT * FROM p2pcache.unrecorded_tagged(shapes)),
  replaced AS (DELETE FROM p2pcache.tagged WHERE rel IN (SELECT rel FROM needed))
  INSERT INTO p2pcache.tagged SELECT * FROM needed;
END $$;

-- Outdates the values and analyses of the tables in the state earlier, and returns the retired
-- tables. The caller has the cluster poll, and then forgets them.
CREATE OR REPLACE FUNCTION p2pcache.retire_tagged() RETURNS oid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$
DECLARE used p2pcache.objects[];
BEGIN
  PERFORM p2pcache.lock_objects();
  used := ARRAY(
    SELECT o FROM p2pcache.objects o JOIN p2pcache.tagged ON rel = id
    WHERE kind = 'relation' AND state = 'earlier');
  IF cardinality(used) > 0 THEN
    PERFORM p2pcache.note_redefinition(used);
  END IF;
  UPDATE p2pcache.tagged SET state = 'retired' WHERE state = 'earlier';
  RETURN ARRAY(SELECT rel FROM p2pcache.tagged WHERE state = 'retired');
END $$;

CREATE OR REPLACE FUNCTION p2pcache.forget_retired(rels oid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$ BEGIN
  PERFORM p2pcache.lock_objects();
  DELETE FROM p2pcache.tagged WHERE rel = ANY (rels) AND state = 'retired';
  PERFORM p2pcache.note_new_state();
END $$;
