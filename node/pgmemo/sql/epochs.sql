-- Epochs
--
-- Within an epoch, no change is lost. Whatever may have lost some ends the epoch: a restart, a
-- failover, a restore, or a tool that empties the schema's tables. The next poll then cleans up and
-- starts a new one, and the members invalidate everything.

-- Changes with a restart, and if the database is copied or restored. A crash needs no such
-- check, because it empties the unlogged tables.
CREATE OR REPLACE FUNCTION p2pcache.server() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()),
    'p2pcache.epoch'::regclass::oid,
    (SELECT oid FROM pg_database WHERE datname = current_database()));
END $$;

-- Changes if one of these tables is truncated or created again.
CREATE OR REPLACE FUNCTION p2pcache.storage() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN concat_ws(' ',
    pg_relation_filenode('p2pcache.pruning'), pg_relation_filenode('p2pcache.objects'),
    pg_relation_filenode('p2pcache.exemptions'), pg_relation_filenode('p2pcache.untracked'),
    pg_relation_filenode('p2pcache.analyses'), pg_relation_filenode('p2pcache.shapes'),
    pg_relation_filenode('p2pcache.pruned_tables'));
END $$;

-- Writes the marker of the epoch into changes, so that it is lost or duplicated with their rows.
-- The list of instances is no part of storage, because the markers of revision 2 must stay valid.
CREATE OR REPLACE FUNCTION p2pcache.mark_epoch(began timestamptz) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  DELETE FROM p2pcache.changes WHERE xid = '0';
  INSERT INTO p2pcache.changes (xid, rel, keys)
  SELECT '0', 0, ARRAY[id::text, p2pcache.storage(), extract(epoch FROM began)::text,
    pg_relation_filenode('p2pcache.instances')::text]
  FROM p2pcache.epoch;
END $$;

-- The epoch, or nulls if it has ended.
CREATE OR REPLACE FUNCTION p2pcache.current_epoch(OUT id uuid, OUT age_seconds float8)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE found_rows record;
BEGIN
  SELECT e.server, e.id, marker.keys, count(*) OVER () INTO found_rows
  FROM p2pcache.epoch e, p2pcache.changes marker WHERE marker.xid = '0' LIMIT 1;
  IF found_rows.count = 1 AND found_rows.server = p2pcache.server()
    AND found_rows.keys[1:2] = ARRAY[found_rows.id::text, p2pcache.storage()]
    AND (found_rows.keys[4]::oid <> pg_relation_filenode('p2pcache.instances')) IS NOT TRUE THEN
    id := found_rows.id;
    age_seconds := extract(epoch FROM clock_timestamp()) - found_rows.keys[3]::numeric;
  END IF;
END $$;

-- Takes advisory lock 3. Its holders wait for no client, so this needs no lock_timeout.
CREATE OR REPLACE FUNCTION p2pcache.lock_objects() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
  SELECT pg_advisory_xact_lock(1882353763, 3)
$$;

-- The caller holds lock 3, and must invalidate everything in the same transaction.
CREATE OR REPLACE FUNCTION p2pcache.forget_objects() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  DELETE FROM p2pcache.objects WHERE true;
  DELETE FROM p2pcache.analyses WHERE true;
  DELETE FROM p2pcache.shapes WHERE true;
  DELETE FROM p2pcache.exemptions WHERE true;
  DELETE FROM p2pcache.untracked WHERE true;
  UPDATE p2pcache.tagged SET state = 'retired' WHERE rel <> 0;
END $$;

-- Starts an epoch if the last one has ended.
CREATE OR REPLACE FUNCTION p2pcache.ensure_epoch() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF (p2pcache.current_epoch()).id IS NOT NULL THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_objects();
  IF (p2pcache.current_epoch()).id IS NOT NULL THEN
    RETURN;
  END IF;
  PERFORM p2pcache.forget_objects();
  DELETE FROM p2pcache.epoch WHERE true;
  INSERT INTO p2pcache.epoch (server) VALUES (p2pcache.server());
  PERFORM p2pcache.mark_epoch(clock_timestamp());
  -- A prepared transaction survives a crash or a failover, but its rows in changes do not.
  INSERT INTO p2pcache.changes
  SELECT open, 0, '{"the end of a transaction that was prepared before a restart"}'
  FROM pg_snapshot_xip(pg_current_snapshot()) open
  WHERE open::xid IN (
    SELECT transaction FROM pg_prepared_xacts WHERE database = current_database());
END $$;
