-- Tables
--
-- All are unlogged, so they add no WAL and are in no publication. None has a unique constraint, so
-- that restoring a dump on top of them cannot fail. An upgrade adds tables, and alters none that
-- writers use: its lock would block them all.

IF pg_catalog.to_regnamespace('p2pcache') IS NULL THEN
  CREATE SCHEMA p2pcache;
END IF;

-- A row for each statement that has changed a watched table. It becomes visible together with the
-- change.
--
-- keys is null for all rows. Otherwise keys[i][k] is a value of the key with the number k in an old
-- or a new row, such as "id=7". It is "*" for all values of that key, or empty. An update begins
-- with one more element, in which keys[1][1] is the mask of the changed columns. Each row that has
-- a "*" is followed by a row whose keys are null, which p2pcache.tags_of_rows skips.
--
-- If rel is 0, everything is invalidated, and keys has the reason. If it is 1, keys has the reason
-- and then the ids of outdated analyses, or is null for all of them. The row with xid 0 is the
-- epoch's marker.
IF pg_catalog.to_regclass('p2pcache.changes') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.changes (
    xid xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id(), rel oid NOT NULL, keys text[]);
  CREATE INDEX ON p2pcache.changes (xid);
END IF;

-- One row. The changes in the snapshot pruned may be gone, and those in mark go next. next_xid is
-- unused, but dumps have it.
IF pg_catalog.to_regclass('p2pcache.pruning') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.pruning (
    server text, pruned pg_snapshot, next_xid xid8, mark pg_snapshot, marked_at timestamptz);
END IF;

-- The page of changes at which pruning continues, or -1. Unlike a row, a sequence leaves no dead
-- versions behind.
IF pg_catalog.to_regclass('p2pcache.pruning_page') IS NULL THEN
  CREATE UNLOGGED SEQUENCE p2pcache.pruning_page MINVALUE -1;
END IF;

-- For each rel of changes, the highest transaction id whose rows were pruned.
IF pg_catalog.to_regclass('p2pcache.pruned_tables') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.pruned_tables (rel oid, xid xid8);
  CREATE INDEX ON p2pcache.pruned_tables (rel);
END IF;

-- One row. A new id tells the members that changes may have been lost.
IF pg_catalog.to_regclass('p2pcache.epoch') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.epoch (server text, id uuid DEFAULT pg_catalog.gen_random_uuid());
END IF;

-- The catalog objects that cached queries use: see p2pcache.current_definition.
IF pg_catalog.to_regclass('p2pcache.objects') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.objects (
    kind text, id oid, path name[], definition text, class_xmin xid);
  CREATE INDEX ON p2pcache.objects (kind, id, path);
END IF;

-- The objects of each analysis. Analyses with the same objects share an id.
IF pg_catalog.to_regclass('p2pcache.analyses') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.analyses (analysis text, kind text, id oid, path name[]);
  CREATE INDEX ON p2pcache.analyses (analysis, id);
END IF;

-- The ways in which cached queries read tables: by the key with a number, or by none if that is 0,
-- and with a mask of columns. scope is another key, or 0, which takes the place of the first if a
-- write has too many values of that. The id is part of their tags.
IF pg_catalog.to_regclass('p2pcache.shapes') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.shapes (rel oid, id text, key int, scope int, mask int8);
  CREATE INDEX ON p2pcache.shapes (rel);
END IF;

-- How many comparisons of the catalog have found no difference, and when the last one began, in
-- microseconds since 1970.
IF pg_catalog.to_regclass('p2pcache.comparisons') IS NULL THEN
  CREATE UNLOGGED SEQUENCE p2pcache.comparisons;
END IF;
IF pg_catalog.to_regclass('p2pcache.compared_at') IS NULL THEN
  CREATE UNLOGGED SEQUENCE p2pcache.compared_at;
END IF;

-- The tables with row security that cached queries read, and the roles that must stay exempt.
IF pg_catalog.to_regclass('p2pcache.exemptions') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.exemptions (rel oid, role oid);
  CREATE INDEX ON p2pcache.exemptions (rel, role);
END IF;

-- The watched tables that loads read without caching, because their writes could be missed.
IF pg_catalog.to_regclass('p2pcache.untracked') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.untracked (rel oid);
  CREATE INDEX ON p2pcache.untracked (rel);
END IF;

-- The tables on which values with cluster tags may depend: see tagged.sql.
IF pg_catalog.to_regclass('p2pcache.tagged') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.tagged (rel oid, state text);
  CREATE INDEX ON p2pcache.tagged (rel);
END IF;

-- The instances of sqlcache, and their leases: see instances.sql.
IF pg_catalog.to_regclass('p2pcache.instances') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.instances (
    id text, member text, lease text, term uuid, unreachable text[], renewed_at timestamptz,
    address text);
END IF;

-- These are unused, but dumps of revision 3 set them.
IF pg_catalog.to_regclass('p2pcache.earlier_since') IS NULL THEN
  CREATE UNLOGGED SEQUENCE p2pcache.earlier_since;
END IF;
IF pg_catalog.to_regclass('p2pcache.earlier_seen_at') IS NULL THEN
  CREATE UNLOGGED SEQUENCE p2pcache.earlier_seen_at;
END IF;

-- These stay empty. A member tests its analysis of queries with them.
IF pg_catalog.to_regclass('p2pcache.probe') IS NULL THEN
  CREATE UNLOGGED TABLE p2pcache.probe (id int8, name text, ref uuid);
END IF;
IF pg_catalog.to_regclass('p2pcache.probe_view') IS NULL THEN
  CREATE VIEW p2pcache.probe_view AS SELECT name, id FROM p2pcache.probe;
END IF;
