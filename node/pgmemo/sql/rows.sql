-- Short polls
--
-- Each write through sqlcache waits for a poll, and most of what news_after reads has not changed
-- since the last one. So an instance remembers that, together with a state. While the state stays
-- the same, rows_after is enough, which takes a third of the time. See instance_poll.go.

-- A text that changes with the epoch, the shapes, the tagged tables and the leases, and whenever
-- changes are pruned. The function has no SET clause, so that the planner inlines it. Its callers
-- fix the search_path.
CREATE OR REPLACE FUNCTION p2pcache.current_state() RETURNS TABLE (state text)
LANGUAGE sql STABLE AS $$
  SELECT concat_ws(' ', ARRAY(SELECT xmin FROM p2pcache.changes WHERE xid = '0'),
    ARRAY(SELECT xmin FROM p2pcache.pruning), p2pcache.storage(),
    pg_relation_filenode('p2pcache.instances'))
$$;

-- Changes the state. With the lock, no new epoch can replace the marker before the commit.
CREATE OR REPLACE FUNCTION p2pcache.note_new_state() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  PERFORM p2pcache.lock_objects();
  UPDATE p2pcache.changes SET rel = rel WHERE xid = '0';
END $$;

-- What an instance must know of some tables to turn their rows into tags. It leaves out those
-- whose layout is not the recorded one.
CREATE OR REPLACE FUNCTION p2pcache.describe_tables(rels oid[], shifted oid[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT jsonb_object_agg(root, jsonb_build_object('layout', layout,
      'isTagged', EXISTS (SELECT FROM p2pcache.tagged WHERE rel = root OFFSET 0),
      'shapes', ARRAY(SELECT s FROM p2pcache.shapes s WHERE rel = root)))
    FROM unnest(rels[:100]) root, p2pcache.layout_of(root) WHERE root <> ALL (shifted));
END $$;

-- Returns lines: the snapshot, the state, and up to 51 changes after another snapshot. A change is
-- "rel|layout|mask|width|hashes of its keys", in which the mask may be empty. It is just "rel" if
-- only news_after can handle it.
CREATE OR REPLACE FUNCTION p2pcache.rows_after(since pg_snapshot) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET jit = off AS $$
DECLARE
  current constant text := pg_current_snapshot();
  written text;
BEGIN
  IF since::text <> current THEN
    written := array_to_string(ARRAY(
      SELECT concat_ws('|', rel, CASE
        WHEN array_ndims(keys) = 2 AND array_length(keys, 1) <= 100 AND '*' <> ALL (keys) THEN
          concat_ws('|', (SELECT * FROM p2pcache.layout_of(rel)),
            CASE strpos(keys[1][1], '=') WHEN 0 THEN keys[1][1] ELSE '' END, array_length(keys, 2),
            array_to_string(ARRAY(SELECT left(encode(sha256(
              convert_to(unnest(keys), getdatabaseencoding())), 'hex'), 16)), ' '))
        END)
      FROM p2pcache.written_after(since) LIMIT 51), E'\n');
  END IF;
  -- The state comes last, like the epoch in news_after.
  RETURN concat_ws(E'\n', current, (SELECT * FROM p2pcache.current_state()), nullif(written, ''));
END $$;
