-- Polls
--
-- A full poll calls maintain, and then news_after. If the first has written something, the second
-- needs another transaction, whose snapshot includes that. Other polls call only news_after.
--
-- Their lock_timeout is below the default deadlock_timeout. So if a tool truncates the schema's
-- tables in another order, the poll fails and not the tool.

-- Takes advisory lock 4, and returns whether it has. A backend that hangs must not stop all polls.
CREATE OR REPLACE FUNCTION p2pcache.await_turn() RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$ BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 4);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END $$;

-- Compares the catalog. With must_tidy, it also starts an epoch if necessary, and prunes. It
-- returns for how many microseconds before the call DDL may be unnoticed: less than max_age, or 0.
--
-- Members share a comparison that has found no difference, so the work does not grow with their
-- number. It serves all that accept its age, and all that have called before it began. Of two that
-- end while a member waits, the second is such a one, whatever happens to the clock.
CREATE OR REPLACE FUNCTION p2pcache.maintain(max_age int8, must_tidy bool DEFAULT true) RETURNS int8
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  earlier constant int8 := (SELECT last_value FROM p2pcache.comparisons);
  compared_at constant int8 := (SELECT last_value FROM p2pcache.compared_at);
  now constant int8 := extract(epoch FROM clock_timestamp()) * 1000000;
  is_recent constant bool := now >= compared_at AND now - compared_at < max_age;
  has_turn bool;
  began int8;
BEGIN
  IF NOT is_recent THEN
    has_turn := p2pcache.await_turn();
  END IF;
  IF must_tidy THEN
    PERFORM p2pcache.ensure_epoch();
    PERFORM p2pcache.complete_tagged();
  END IF;
  IF is_recent THEN
    RETURN now - compared_at;
  END IF;
  IF (SELECT last_value FROM p2pcache.comparisons) >= earlier + 2 THEN
    RETURN 0;
  END IF;

  began := extract(epoch FROM clock_timestamp()) * 1000000;
  PERFORM p2pcache.compare_catalog();
  IF has_turn AND pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM setval('p2pcache.comparisons', last_value + 1) FROM p2pcache.comparisons;
    PERFORM setval('p2pcache.compared_at', began);
  END IF;
  IF must_tidy THEN
    PERFORM p2pcache.prune_changes(50000);
    PERFORM p2pcache.upgrade_objects();
  END IF;
  RETURN 0;
END $$;

-- The rows of the transactions that are visible now, and were not in a snapshot. A partition has
-- the OID of its root. The function has no SET clause, so that the planner inlines it.
CREATE OR REPLACE FUNCTION p2pcache.written_after(since pg_snapshot) RETURNS SETOF p2pcache.changes
LANGUAGE sql STABLE AS $$
  SELECT xid, coalesce(pg_partition_root(rel)::oid, rel), keys FROM (
    SELECT * FROM p2pcache.changes
    WHERE xid >= pg_snapshot_xmax(since) AND xid < pg_snapshot_xmax(pg_current_snapshot())
    UNION ALL
    SELECT * FROM p2pcache.changes WHERE xid = ANY (ARRAY(
      SELECT open FROM pg_snapshot_xip(since) open
      WHERE pg_visible_in_snapshot(open, pg_current_snapshot())))) written
$$;

-- Returns the rows of written_after. A table counts as whole if more than 100,000 of its rows were
-- written, which bounds the work of a poll. So does one whose changes may have been pruned.
CREATE OR REPLACE FUNCTION p2pcache.changes_after(since pg_snapshot, pruned pg_snapshot)
RETURNS p2pcache.changes[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  news constant p2pcache.changes[] := ARRAY(SELECT w FROM p2pcache.written_after(since) w LIMIT 100);
  first_missed xid8;
  whole oid[];
BEGIN
  IF pruned IS NULL AND cardinality(news) < 100 THEN
    RETURN news;
  END IF;
  first_missed := least(pg_snapshot_xmax(since),
    (SELECT min(open) FROM pg_snapshot_xip(since) open WHERE pg_visible_in_snapshot(open, pruned)));
  whole := ARRAY(
    SELECT coalesce(pg_partition_root(rel)::oid, rel) FROM p2pcache.pruned_tables
    WHERE pruned IS NOT NULL AND xid >= first_missed
    UNION SELECT rel FROM p2pcache.written_after(since) WHERE rel > 1
    GROUP BY rel HAVING sum(coalesce(array_length(keys, 1), 1)) > 100000);
  RETURN ARRAY(
    SELECT (NULL, rel, NULL)::p2pcache.changes FROM unnest(whole) rel
    UNION ALL SELECT w FROM p2pcache.written_after(since) w WHERE rel <> ALL (whole));
END $$;

-- Whether some changes have at most 100 rows, and all keys of these.
CREATE OR REPLACE FUNCTION p2pcache.has_few_rows(news p2pcache.changes[]) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  change p2pcache.changes;
  total int := 0;
BEGIN
  FOREACH change IN ARRAY news LOOP
    total := total + array_length(change.keys, 1);
    IF (total <= 100 AND '*' <> ALL (change.keys)) IS NOT TRUE THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END $$;

-- The same tags as those of tags_of_rows, if has_few_rows holds. That is so for most polls, which
-- would spend more time on starting the executor for the general query than on all else.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_few_rows(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT DISTINCT concat(s.rel, '/', s.id, CASE WHEN s.key > 0 THEN
      '/' || left(encode(sha256(convert_to(value, getdatabaseencoding())), 'hex'), 16) END) COLLATE "C"
    FROM unnest(news) n, LATERAL (SELECT * FROM p2pcache.shapes WHERE rel = n.rel OFFSET 0) s,
      unnest(CASE WHEN s.key > 0 THEN keys[:][s.key:s.key] ELSE '{=}' END) value
    WHERE n.rel > 1 AND strpos(value, '=') > 0
      AND s.mask & CASE WHEN keys[1][1] ~ '^[0-9]+$' THEN keys[1][1]::int8 ELSE -1 END <> 0);
END $$;

-- The tags that some changes of tables invalidate: "OID/SHAPE" for all values of a shape, and
-- "OID/SHAPE/HASH" for those with a value of its key or its scope. The shapes with the most keys
-- count as whole, so that at most 20,000 keys are left.
--
-- A load reads its data only once its shapes are committed. So a snapshot that has a change which
-- the load has missed has its shapes too.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_rows(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    WITH masked AS (
      SELECT rel, keys, CASE WHEN keys[1][1] ~ '^[0-9]+$' THEN keys[1][1]::int8 ELSE -1 END AS mask
      FROM unnest(news) WHERE rel > 1
    ), touched AS (
      SELECT s.rel, s.id, s.key, s.scope, s.mask, is_whole OR s.key = 0 AS is_whole
      FROM (
        SELECT rel, bit_or(mask) FILTER (WHERE keys IS NOT NULL) AS mask,
          count(*) FILTER (WHERE keys IS NULL) > count(*) FILTER (WHERE '*' = ANY (keys)) AS is_whole
        FROM masked GROUP BY rel) t,
        LATERAL (SELECT * FROM p2pcache.shapes WHERE rel = t.rel OFFSET 0) s
      WHERE is_whole OR s.mask & t.mask <> 0
    ), by_mask AS (
      -- Shapes with the same key share this step.
      SELECT rel, key, scope, mask, array_agg(value) AS keys, bool_or(value = '*') AS has_all FROM (
        SELECT k.rel, k.key, k.scope, value COLLATE "C", bit_or(m.mask) AS mask
        FROM (SELECT DISTINCT rel, key, scope FROM touched WHERE NOT is_whole) k
        JOIN masked m USING (rel), unnest(CASE
          WHEN k.scope > 0 AND '*' = ANY (m.keys[:][k.key:k.key]) THEN m.keys[:][k.scope:k.scope]
          ELSE m.keys[:][k.key:k.key] END) value
        WHERE value = '*' OR strpos(value, '=') > 0 GROUP BY 1, 2, 3, 4) distinct_values
      GROUP BY rel, key, scope, mask
    ), hits AS (
      SELECT s.rel, s.id, s.key, s.scope, s.mask,
        CASE WHEN NOT bool_or(has_all) THEN sum(cardinality(keys)) END AS count
      FROM touched s JOIN by_mask b USING (rel, key, scope)
      WHERE s.mask & b.mask <> 0 GROUP BY 1, 2, 3, 4, 5
    ), bounded AS MATERIALIZED (
      SELECT *, count IS NULL OR sum(count) OVER (ORDER BY count, rel, id) > 20000 AS is_whole
      FROM hits)
    SELECT concat(rel, '/', id) FROM touched WHERE is_whole
    UNION ALL SELECT concat(rel, '/', id) FROM bounded WHERE is_whole
    UNION ALL SELECT concat(rel, '/', id, '/',
      left(encode(sha256(convert_to(unnest(keys), getdatabaseencoding())), 'hex'), 16))
    FROM bounded s JOIN by_mask b USING (rel, key, scope)
    WHERE NOT is_whole AND s.mask & b.mask <> 0);
END $$;

-- The tags "q/ID" of the analyses that some changes have outdated.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_analyses(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT 'q/' || unnest(keys[2:]) FROM unnest(news) WHERE rel = 1
    UNION SELECT 'q/' || analysis FROM p2pcache.analyses
    WHERE EXISTS (SELECT FROM unnest(news) WHERE rel = 1 AND keys IS NULL));
END $$;

-- The layout of a table: the part of p2pcache.current_definition that has its columns and triggers.
-- The function has no SET clause, so that the planner inlines it. Its callers fix the search_path.
--
-- The masks and keys of a change are numbered by the layout at the time of the write, and those of
-- a shape by the recorded one. DDL shifts these numbers before the catalog is compared. It locks
-- out the writers, so a snapshot that has a later change has the DDL too.
CREATE OR REPLACE FUNCTION p2pcache.layout_of(rel oid) RETURNS TABLE (layout text)
LANGUAGE sql STABLE AS $$
  SELECT concat_ws(' ',
    ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = rel AND attnum > 0 ORDER BY attnum), '{}',
    ARRAY(SELECT xmin FROM pg_trigger
      WHERE tgrelid = rel AND starts_with(tgname, 'p2pcache_') ORDER BY tgname))
$$;

-- Those of some tables whose layout is not the recorded one.
CREATE OR REPLACE FUNCTION p2pcache.with_other_layouts(rels oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT id FROM p2pcache.objects, p2pcache.layout_of(id)
    WHERE kind = 'relation' AND id = ANY (rels) AND strpos(definition, layout) = 0);
END $$;

-- What the transactions after a snapshot invalidate. If reset is not null, it says why all must be
-- invalidated. ddl names an object whose DDL is among them. If the epoch is null, the result is
-- void, and the member calls maintain.
--
-- The reader is "cluster" or "sync" for a poll that invalidates cluster tags, and "instance" for
-- one of sqlcache. For Sync, the tag "OID" of each untracked table counts too. Its values are not
-- cached, but a later Get could otherwise share a load that has begun before the Sync.
--
-- state and tables are for rows_after. Some members of revision 3 use no lease without
-- allowsLeases.
CREATE OR REPLACE FUNCTION p2pcache.news_after(since pg_snapshot, reader text) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET jit = off AS $$
DECLARE
  current constant pg_snapshot := pg_current_snapshot();
  tagged constant record := p2pcache.tagged_tables();
  is_all_tagged constant bool := NOT tagged.is_complete;
  has_tagged constant bool := is_all_tagged OR tagged.rels <> '{}';
  missed pg_snapshot; -- what was pruned, unless the member has read all of that
  news p2pcache.changes[] := '{}';
  tagged_news p2pcache.changes[] := '{}';
  rels oid[];
  shifted oid[];
  epoch record;
  tags text[];
  reset text;
  ddl text;
  instances jsonb;
  state text;
  tables jsonb;
BEGIN
  IF pg_snapshot_xmax(since) > pg_snapshot_xmax(current) THEN
    reset := 'the database has gone back in time';
  ELSIF since::text <> current::text THEN
    SELECT pruned INTO missed FROM p2pcache.pruning WHERE server = p2pcache.server()
      AND (pg_snapshot_xmax(since) < pg_snapshot_xmax(pruned) OR EXISTS (
        SELECT FROM pg_snapshot_xip(since) open WHERE pg_visible_in_snapshot(open, pruned)));
    news := p2pcache.changes_after(since, missed);
  END IF;

  IF missed IS NOT NULL THEN
    -- Pruning leaves no trace of the ids of outdated analyses.
    IF EXISTS (SELECT FROM unnest(news) WHERE rel <= 1 AND keys IS NULL) THEN
      reset := 'changes were pruned before a member has read them';
    END IF;
  END IF;
  IF has_tagged OR reader <> 'instance' THEN
    tagged_news := ARRAY(
      SELECT n FROM unnest(news) n WHERE is_all_tagged OR rel <= 1 OR rel = ANY (tagged.rels));
  END IF;
  IF reader <> 'instance' THEN
    news := tagged_news;
  END IF;

  IF reset IS NULL AND cardinality(news) > 0 THEN
    SELECT min(keys[1]) FILTER (WHERE rel = 0),
      min(coalesce(keys[1], 'the schema p2pcache')) FILTER (WHERE rel = 1)
    INTO reset, ddl FROM unnest(news);
    rels := ARRAY(SELECT DISTINCT rel FROM unnest(news) WHERE rel > 1);
    shifted := p2pcache.with_other_layouts(rels);
    IF shifted <> '{}' THEN
      news := news || ARRAY(SELECT (NULL, unnest(shifted), NULL)::p2pcache.changes);
    END IF;
    IF p2pcache.has_few_rows(news) THEN
      tags := p2pcache.tags_of_few_rows(news);
    ELSE
      tags := p2pcache.tags_of_rows(news);
    END IF;
    IF ddl IS NOT NULL THEN
      tags := tags || p2pcache.tags_of_analyses(news);
    END IF;
  END IF;
  IF reader = 'sync' THEN
    tags := tags || ARRAY(SELECT rel::text FROM p2pcache.untracked);
  END IF;
  IF reader = 'instance' AND NOT is_all_tagged THEN
    state := (SELECT * FROM p2pcache.current_state());
    tables := p2pcache.describe_tables(rels, shifted);
  END IF;
  IF reader <> 'cluster' THEN
    instances := p2pcache.list_instances();
  END IF;

  -- This comes last, because a table may be truncated until this transaction has read it.
  epoch := p2pcache.current_epoch();
  RETURN jsonb_build_object('snapshot', current::text, 'tags', tags, 'reset', reset, 'ddl', ddl,
    'epoch', epoch.id, 'epochAge', epoch.age_seconds,
    'state', state, 'tables', tables, 'instances', instances, 'allowsLeases', true,
    'hasTagged', has_tagged, 'changesTagged', cardinality(tagged_news) > 0,
    'canRetire', tagged.has_outdated);
END $$;
