-- Analyses
--
-- A member analyzes a query with these functions, and records what polls must know of it: the
-- objects whose DDL outdates the analysis, and the shapes of its reads.

-- The rows of p2pcache.objects that a query needs, without their definitions. A result depends on
-- the labels of an enum even if the query names only a table or an array. The row type of a
-- relation reveals its move to another schema. Only relations and functions have a path, so all
-- tenants share the other rows.
CREATE OR REPLACE FUNCTION p2pcache.objects_of(
  relations oid[], functions oid[], roles oid[], types oid[], path name[])
RETURNS p2pcache.objects[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    WITH RECURSIVE all_types(id) AS (
      SELECT unnest(types)
      UNION SELECT atttypid FROM pg_attribute WHERE attrelid = ANY (relations) AND atttypid >= 16384
      UNION SELECT part FROM all_types, unnest((
        SELECT ARRAY[typelem, typbasetype]
          || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)
          || ARRAY(SELECT rngsubtype FROM pg_range WHERE id IN (rngtypid, rngmultitypid))
        FROM pg_type WHERE oid = id)) part
      WHERE part >= 16384
    ), objects(kind, id, searched) AS (
      SELECT 'relation', unnest(relations), path
      UNION SELECT 'function', unnest(functions), path
      UNION SELECT 'role', unnest(roles), '{}'
      UNION SELECT 'type', id, '{}' FROM all_types WHERE id >= 16384
      UNION SELECT 'type', reltype, '{}' FROM pg_class WHERE oid = ANY (relations) AND reltype <> 0
      UNION SELECT 'operators', 0, '{}')
    SELECT (kind, id, searched, NULL, NULL)::p2pcache.objects FROM objects);
END $$;

-- Whether the writer of a visible row had committed before a snapshot. An xmin has only 32 bits.
CREATE OR REPLACE FUNCTION p2pcache.was_written_before(row_xmin xid, since pg_snapshot) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  next_then constant int8 := pg_snapshot_xmax(since)::text;
  next_now constant int8 := pg_snapshot_xmax(pg_current_snapshot())::text;
BEGIN
  RETURN (row_xmin::text::int8 - next_then) & 4294967295 >= next_now - next_then
    AND NOT EXISTS (SELECT FROM pg_snapshot_xip(since) open WHERE open::xid = row_xmin);
END $$;

CREATE OR REPLACE FUNCTION p2pcache.unrecorded_objects(analysis_id text, needed p2pcache.objects[])
RETURNS SETOF p2pcache.analyses
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT analysis_id, n.kind, n.id, n.path FROM unnest(needed) n
  WHERE analysis_id IS NOT NULL AND NOT EXISTS (
    SELECT FROM p2pcache.analyses a
    WHERE (a.analysis, a.id, a.kind, a.path) = (analysis_id, n.id, n.kind, n.path) OFFSET 0);
END $$;

CREATE OR REPLACE FUNCTION p2pcache.unrecorded_shapes(used p2pcache.shapes[])
RETURNS SETOF p2pcache.shapes
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT u.* FROM unnest(used) u
  WHERE NOT EXISTS (
    SELECT FROM p2pcache.shapes s
    WHERE s.rel = u.rel AND s = u OFFSET 0);
END $$;

-- The distinct masks of a table's shapes.
CREATE OR REPLACE FUNCTION p2pcache.masks_of(root oid) RETURNS int8[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(SELECT DISTINCT mask FROM p2pcache.shapes WHERE rel = root);
END $$;

-- Returns whether an analysis counts. began is a snapshot from before its query was parsed.
--
-- It counts if each of its objects was recorded before that snapshot, and still has the recorded
-- definition. Then it has read what is recorded, and a poll will notice any later DDL. Otherwise
-- this function records the objects, and the member analyzes the query again.
--
-- guarded are its tables with row security, from which all roles must be exempt. lost are the
-- roots of its tables whose writes could be missed. shapes has rows of p2pcache.shapes, with the
-- field that p2pcache.unrecorded_tagged reads.
CREATE OR REPLACE FUNCTION p2pcache.record_analysis(began pg_snapshot, relations oid[],
  functions oid[], roles oid[], types oid[], path name[], guarded oid[], lost oid[],
  analysis_id text, shapes jsonb)
RETURNS bool LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' -- as for polls
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  needed constant p2pcache.objects[] :=
    p2pcache.objects_of(relations, functions, roles, types, path);
  used constant p2pcache.shapes[] :=
    ARRAY(SELECT s FROM jsonb_populate_recordset(NULL::p2pcache.shapes, shapes) s);
BEGIN
  IF NOT EXISTS (
    SELECT FROM unnest(needed) n, p2pcache.current_definition(n.kind, n.id, n.path) d
    WHERE NOT EXISTS (
      SELECT FROM p2pcache.objects o
      WHERE (o.kind, o.id, o.path, o.definition) = (n.kind, n.id, n.path, d.definition)
        AND o.class_xmin IS NOT DISTINCT FROM d.class_xmin
        AND p2pcache.was_written_before(o.xmin, began) OFFSET 0)
    UNION ALL SELECT FROM p2pcache.unrecorded_objects(analysis_id, needed)
    UNION ALL SELECT FROM p2pcache.unrecorded_shapes(used)
    UNION ALL SELECT FROM p2pcache.unrecorded_tagged(shapes)
    UNION ALL SELECT FROM unnest(guarded) g, unnest(roles) r
    WHERE NOT EXISTS (SELECT FROM p2pcache.exemptions WHERE rel = g AND role = r OFFSET 0)
    UNION ALL SELECT FROM unnest(relations) r
    WHERE (r = ANY (lost)) <> EXISTS (SELECT FROM p2pcache.untracked WHERE rel = r OFFSET 0)
  ) THEN
    RETURN true;
  END IF;

  PERFORM p2pcache.lock_objects();
  PERFORM p2pcache.note_ddl_on(needed);
  PERFORM p2pcache.remember_new_names(relations);
  INSERT INTO p2pcache.objects
  SELECT n.kind, n.id, n.path, d.*
  FROM unnest(needed) n, p2pcache.current_definition(n.kind, n.id, n.path) d
  WHERE NOT EXISTS (
    SELECT FROM p2pcache.objects o WHERE (o.kind, o.id, o.path) = (n.kind, n.id, n.path) OFFSET 0);
  INSERT INTO p2pcache.analyses SELECT * FROM p2pcache.unrecorded_objects(analysis_id, needed);
  INSERT INTO p2pcache.shapes SELECT DISTINCT * FROM p2pcache.unrecorded_shapes(used);
  PERFORM p2pcache.record_tagged(shapes);
  PERFORM p2pcache.note_new_state();
  INSERT INTO p2pcache.exemptions
  SELECT g, r FROM unnest(guarded) g, unnest(roles) r
  WHERE NOT EXISTS (SELECT FROM p2pcache.exemptions WHERE rel = g AND role = r OFFSET 0);
  DELETE FROM p2pcache.untracked WHERE rel = ANY (relations) AND rel <> ALL (lost);
  INSERT INTO p2pcache.untracked
  SELECT unnest(lost) EXCEPT SELECT rel FROM p2pcache.untracked WHERE rel = ANY (lost);
  RETURN false;
END $$;

-- Returns the tree of a query, as the body of a temporary function. The caller rolls that back. As
-- a statement of its own, each CREATE FUNCTION would add an entry to pg_stat_statements.
CREATE OR REPLACE FUNCTION p2pcache.parse_query(query text, types text, path text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  statement constant text := format(
    E'CREATE FUNCTION pg_temp.p2pcache_analysis(%s) RETURNS void BEGIN ATOMIC %s\n; END',
    types, query);
BEGIN
  PERFORM set_config('search_path', path, true);
  EXECUTE statement;
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  RETURN (SELECT prosqlbody::text FROM pg_proc
    WHERE proname = 'p2pcache_analysis' AND pronamespace = pg_my_temp_schema());
END $$;

-- Creates the session's temporary schema, as the first use of such a search_path does.
CREATE OR REPLACE FUNCTION p2pcache.temp_schema() RETURNS name
LANGUAGE sql SET search_path = pg_temp AS 'SELECT pg_catalog.current_schema()';
