package pgmemo

// schemaPoll is the part of Schema that reads p2pcache.changes.
const schemaPoll = `
CREATE OR REPLACE FUNCTION p2pcache.begin_epoch() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 3);
  IF EXISTS (SELECT FROM p2pcache.epoch WHERE server = p2pcache.server()) THEN
    RETURN;
  END IF;
  DELETE FROM p2pcache.epoch WHERE true;
  DELETE FROM p2pcache.objects WHERE true;
  INSERT INTO p2pcache.epoch (server) VALUES (p2pcache.server());
  -- A prepared transaction survives a crash or a failover, but its rows in changes do not.
  INSERT INTO p2pcache.changes
  SELECT open, 0, '{"the end of a transaction that was prepared before a restart"}'
  FROM pg_snapshot_xip(pg_current_snapshot()) open
  WHERE open::xid IN (SELECT transaction FROM pg_prepared_xacts WHERE database = current_database());
END $$;

-- The tags of the transactions that are visible now, and were not in a snapshot. A tag is "OID" for
-- any change of a table, "OID/*" for all its rows, or "OID/HASH" for the rows with a key. A
-- partition has the OID of its root. If reset is not null, it says why all must be invalidated.
CREATE OR REPLACE FUNCTION p2pcache.changes_since(since pg_snapshot) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  current pg_snapshot := pg_current_snapshot();
  this_server text := p2pcache.server();
  gone pg_snapshot := (SELECT pruned FROM p2pcache.pruning WHERE server = this_server);
  was_open xid8[] := ARRAY(SELECT pg_snapshot_xip(since));
  tags text[];
  reset text;
BEGIN
  IF pg_snapshot_xmax(since) > pg_snapshot_xmax(current) THEN
    reset := 'the database has gone back in time';
  ELSIF pg_snapshot_xmax(since) < pg_snapshot_xmax(gone)
    OR EXISTS (SELECT FROM unnest(was_open) open WHERE pg_visible_in_snapshot(open, gone)) THEN
    reset := 'changes were pruned before a member has read them';
  ELSIF since::text <> current::text THEN
    WITH written AS (
      SELECT rel, keys FROM p2pcache.changes
      WHERE xid >= pg_snapshot_xmax(since) AND xid < pg_snapshot_xmax(current)
      UNION ALL
      SELECT rel, keys FROM p2pcache.changes WHERE xid = ANY (ARRAY(
        SELECT open FROM unnest(was_open) open WHERE pg_visible_in_snapshot(open, current)))
    ), news(rel, keys) AS (
      SELECT coalesce(pg_partition_root(rel)::oid, rel), keys FROM written
    ), tables AS (
      SELECT rel, bool_or(keys IS NULL) OR sum(cardinality(keys)) > 20000 AS is_whole
      FROM news WHERE rel <> 0 GROUP BY rel)
    SELECT (SELECT min(keys[1]) FROM news WHERE rel = 0), ARRAY(
      SELECT rel::text FROM tables
      UNION SELECT rel || '/*' FROM tables WHERE is_whole
      UNION SELECT rel || '/' ||
        left(encode(sha256(convert_to(unnest(keys), getdatabaseencoding())), 'hex'), 16)
      FROM news WHERE rel IN (SELECT rel FROM tables WHERE NOT is_whole))
    INTO reset, tags;
  END IF;
  RETURN jsonb_build_object('snapshot', current::text, 'tags', tags, 'reset', reset,
    'epoch', (SELECT id FROM p2pcache.epoch WHERE server = this_server));
END $$;

-- Returns changes_since. A full poll also looks for DDL, and prunes. If a poll has written
-- anything, it returns null, because only a later transaction has a snapshot that includes that.
CREATE OR REPLACE FUNCTION p2pcache.poll(since pg_snapshot, is_full bool) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE result jsonb;
BEGIN
  IF is_full THEN
    IF p2pcache.note_ddl() THEN
      RETURN NULL;
    END IF;
    IF p2pcache.prune(50000) THEN
      RETURN NULL;
    END IF;
  END IF;
  result := p2pcache.changes_since(since);
  IF result->>'epoch' IS NULL THEN
    PERFORM p2pcache.begin_epoch();
    RETURN NULL;
  END IF;
  RETURN result;
END $$;
`

// schemaPruning is the part of Schema that bounds p2pcache.changes.
const schemaPruning = `
-- Deletes some old changes, and returns whether it has written anything. Changes stay for a minute,
-- or until 20,000 newer ones exist. Writers call it too, so it never waits and never fails. It does
-- nothing above READ COMMITTED, where it could cause serialization failures.
CREATE OR REPLACE FUNCTION p2pcache.prune(most int) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE state p2pcache.pruning;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RETURN false;
  END IF;
  SELECT * INTO state FROM p2pcache.pruning WHERE server = p2pcache.server();
  IF FOUND AND state.next_xid IS NULL AND NOT p2pcache.is_pruning_due(state) THEN
    RETURN false;
  END IF;
  IF NOT pg_try_advisory_xact_lock(1882353763, 2) THEN
    RETURN false;
  END IF;

  DELETE FROM p2pcache.pruning WHERE true RETURNING * INTO state;
  IF state.server IS DISTINCT FROM p2pcache.server() THEN
    state := ROW(p2pcache.server(), '1:1:', NULL, pg_current_snapshot(), clock_timestamp());
  ELSIF state.next_xid IS NULL AND p2pcache.is_pruning_due(state) THEN
    state := ROW(state.server, state.mark, pg_snapshot_xmin(state.pruned), pg_current_snapshot(),
      clock_timestamp());
  END IF;
  WITH gone AS (
    DELETE FROM p2pcache.changes WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM p2pcache.changes
      WHERE xid >= state.next_xid AND xid < pg_snapshot_xmax(state.pruned)
        AND pg_visible_in_snapshot(xid, state.pruned)
      ORDER BY xid LIMIT most))
    RETURNING xid)
  SELECT CASE WHEN count(*) = most THEN max(xid) END INTO state.next_xid FROM gone;
  INSERT INTO p2pcache.pruning SELECT state.*;
  RETURN true;
EXCEPTION WHEN OTHERS THEN
  RAISE WARNING 'p2pcache cannot prune its changes: %', SQLERRM;
  RETURN false;
END $$;

-- It counts only between the open transactions, each of which may have millions of changes.
CREATE OR REPLACE FUNCTION p2pcache.is_pruning_due(state p2pcache.pruning) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF state.marked_at < clock_timestamp() - interval '1 minute' THEN
    RETURN EXISTS (SELECT FROM p2pcache.changes WHERE xid >= pg_snapshot_xmin(state.pruned));
  END IF;
  RETURN EXISTS (
    WITH bounds(xid) AS (
      SELECT pg_snapshot_xip(pg_current_snapshot())
      UNION SELECT pg_snapshot_xmax(pg_current_snapshot())
      UNION SELECT pg_current_xact_id_if_assigned()
    ), gaps(low, high) AS (SELECT lag(xid, 1, '0') OVER (ORDER BY xid), xid FROM bounds)
    SELECT FROM gaps, LATERAL (
      SELECT FROM p2pcache.changes
      WHERE xid > low AND xid < high AND xid >= pg_snapshot_xmax(state.mark) LIMIT 20001) finished
    OFFSET 20000);
END $$;
`
