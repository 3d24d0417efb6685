-- The instances of sqlcache
--
-- An instance with a lease serves hits for 200 ms after a poll that has shown that lease. A writer
-- reads this list after its commit, and waits for each instance that may still have one. The Go
-- package internal/leases has the protocol. The column lease has one of these values:
--   held       each new grant has a new term
--   withdrawn  no later poll extends it, but it may not have run out yet
--   ended      a member has seen it withdrawn, and has waited for 200 ms
--   unwanted   the row only says which instances its member cannot reach
--
-- Members renew their rows every 10 s. A row counts for 20 s, and its instance stops using it after
-- 15 s. Its list of unreachable instances counts for 8 s, and is renewed every 3 s.

CREATE OR REPLACE FUNCTION p2pcache.list_instances() RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT jsonb_agg(i) FROM (
      SELECT id, member, address, lease, term, unreachable,
        date_part('epoch', clock_timestamp() - renewed_at) AS age
      FROM p2pcache.instances) i
    WHERE age < 20);
END $$;

-- Where the listed members gossip. It is null if there is no epoch, and so no lease.
CREATE OR REPLACE FUNCTION p2pcache.instance_addresses() RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$
  SELECT ARRAY(
    SELECT DISTINCT address FROM jsonb_to_recordset(p2pcache.list_instances()) listed(address text)
    WHERE address <> '')
  WHERE (p2pcache.current_epoch()).id IS NOT NULL
$$;

-- The list without its times, but with the rows that a poll may be about to leave out. Any change
-- of that changes the state of short polls.
CREATE OR REPLACE FUNCTION p2pcache.leases() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT (id, lease, term, unreachable, renewed_at < clock_timestamp() - interval '15 s')
    FROM p2pcache.instances ORDER BY id)::text;
END $$;

-- Renews the row of a member, withdraws the leases of the instances that it cannot reach, and ends
-- the terms that it has waited out. It grants the member a lease if all others can reach it.
CREATE OR REPLACE FUNCTION p2pcache.renew_instance(
  own_id text, own_member text, wants_lease bool, unreached text[], waited_out uuid[],
  own_address text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$
DECLARE before text;
BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 5);
  before := p2pcache.leases();
  DELETE FROM p2pcache.instances WHERE renewed_at < clock_timestamp() - interval '20 s';
  UPDATE p2pcache.instances SET unreachable = unreached, renewed_at = clock_timestamp()
  WHERE id = own_id;
  IF NOT FOUND THEN
    INSERT INTO p2pcache.instances VALUES (own_id, own_member, 'unwanted', NULL, unreached,
      clock_timestamp(), own_address);
  END IF;

  UPDATE p2pcache.instances SET lease = 'withdrawn' WHERE lease = 'held' AND id = ANY (unreached);
  UPDATE p2pcache.instances SET lease = 'ended' WHERE lease = 'withdrawn' AND term = ANY (waited_out);
  IF wants_lease AND NOT EXISTS (
    SELECT FROM p2pcache.instances
    WHERE own_id = ANY (unreachable) AND renewed_at > clock_timestamp() - interval '8 s'
  ) THEN
    UPDATE p2pcache.instances SET lease = 'held', term = gen_random_uuid()
    WHERE id = own_id AND lease <> 'held';
  ELSIF wants_lease THEN
    UPDATE p2pcache.instances SET lease = 'ended' WHERE id = own_id AND lease = 'unwanted';
  END IF;
  IF p2pcache.leases() <> before THEN
    PERFORM p2pcache.note_new_state();
  END IF;
  RETURN p2pcache.list_instances();
END $$;

-- The instance must have stopped serving hits.
CREATE OR REPLACE FUNCTION p2pcache.remove_instance(own_id text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$ BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 5);
  DELETE FROM p2pcache.instances WHERE id = own_id;
  PERFORM p2pcache.note_new_state();
END $$;
