package pgmemo

// schemaVersion is the result of p2pcache.version(). It changes if members of an earlier release
// could not work with the schema.
const schemaVersion = 1

// Schema is the SQL that creates the schema p2pcache, which [Follow] needs. Run it with one Exec,
// or in a migration, as the owner of the database. It is idempotent, and keeps the watches. Then
// watch each table that cached queries read:
//
//	SELECT p2pcache.watch('products', 'category_id'); -- and any columns besides the primary key
//	SELECT p2pcache.unwatch('products');
//	SELECT * FROM p2pcache.watches;
//
// If the members connect as another role, grant it USAGE on the schema. Writers need no grant.
// DROP SCHEMA p2pcache CASCADE removes everything, the triggers included.
const Schema = schemaTables + schemaWatches + schemaPruning + schemaDefinitions + schemaPoll + schemaGrants

// The advisory locks have the keys (1882353763, n). For n, 1 orders Schema, watch and unwatch. 2
// guards the table pruning, and is only ever tried. 3 guards the tables epoch and objects, and only
// members take it.

const schemaTables = `
DO $$
DECLARE g record;
BEGIN
  PERFORM pg_catalog.pg_advisory_xact_lock(1882353763, 1);
  IF pg_catalog.to_regprocedure('p2pcache.version()') IS NOT NULL THEN
    IF p2pcache.version() > 1 THEN
      RAISE 'the schema p2pcache has version %, which is newer than this one', p2pcache.version();
    END IF;
    RETURN;
  END IF;
  IF pg_catalog.to_regnamespace('p2pcache') IS NULL THEN
    CREATE SCHEMA p2pcache;
  END IF;

  CREATE FUNCTION p2pcache.version() RETURNS int
  LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT 1';

  -- A row for each statement that has changed a watched table. It becomes visible together with
  -- the change. keys has "column=value" for the old and new rows, or is null for all rows.
  -- If rel is 0, everything is invalidated, and keys has the reason.
  CREATE UNLOGGED TABLE p2pcache.changes (
    xid xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id(), rel oid NOT NULL, keys text[]);
  CREATE INDEX ON p2pcache.changes (xid);

  -- One row. The changes in the snapshot pruned may be gone, and those in mark go next.
  -- next_xid is where the deletion continues, or null if it is complete.
  CREATE UNLOGGED TABLE p2pcache.pruning (
    server text, pruned pg_snapshot, next_xid xid8, mark pg_snapshot, marked_at timestamptz);

  -- One row. A new id tells the members that changes may have been lost.
  CREATE UNLOGGED TABLE p2pcache.epoch (
    server text, id uuid DEFAULT pg_catalog.gen_random_uuid());

  -- The catalog objects that cached queries use: see p2pcache.definition.
  CREATE UNLOGGED TABLE p2pcache.objects (
    kind text, id oid, path name[], definition text, class_xmin xid, PRIMARY KEY (kind, id, path));

  -- These stay empty. A member tests its analysis of queries with them.
  CREATE UNLOGGED TABLE p2pcache.probe (id int8, name text, ref uuid);
  CREATE VIEW p2pcache.probe_view AS SELECT name, id FROM p2pcache.probe;

  -- Default privileges may have given these tables to others.
  FOR g IN
    SELECT DISTINCT c.oid::pg_catalog.regclass AS rel,
      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::pg_catalog.regrole::text END AS grantee
    FROM pg_catalog.pg_class c, pg_catalog.aclexplode(relacl) acl
    WHERE relnamespace = 'p2pcache'::pg_catalog.regnamespace AND acl.grantee <> relowner
  LOOP
    EXECUTE pg_catalog.format('REVOKE ALL ON %s FROM %s', g.rel, g.grantee);
  END LOOP;
END $$;

-- Changes with a restart, and if the database is copied or restored. A crash needs no such
-- check, because it empties the unlogged tables.
CREATE OR REPLACE FUNCTION p2pcache.server() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()),
    'p2pcache.epoch'::regclass::oid,
    (SELECT oid FROM pg_database WHERE datname = current_database()));
END $$;
`

// Default privileges may have taken the functions from members. USAGE on the schema decides who may
// call them.
const schemaGrants = `
GRANT SELECT ON p2pcache.watches TO PUBLIC;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA p2pcache TO PUBLIC;
`
