-- Detection of DDL
--
-- Event triggers need a superuser, and can be disabled. So an analysis records the definitions of
-- the objects that its query uses, and polls compare these with the catalog. A definition has the
-- xmin of catalog rows, which also reveals a change that was undone.

-- A text that changes with each DDL statement that could change what a query makes of an object.
-- That includes a new object with the same name in the search path. It takes no lock on the object.
-- TRUNCATE and VACUUM FULL also change the xmin of a row of pg_class, so that is kept apart.
--
-- The rows of p2pcache.objects outlast an upgrade, so a change of the text counts as DDL.
-- The function has no SET clause, so that the planner inlines it. Its callers fix the search_path.
-- Each OFFSET 0 keeps a lookup by index, whatever the statistics of the catalog say.
CREATE OR REPLACE FUNCTION p2pcache.current_definition(kind text, id oid, path name[])
RETURNS TABLE (definition text, class_xmin xid) LANGUAGE sql STABLE AS $$
  SELECT CASE kind
  WHEN 'relation' THEN (
    SELECT concat_ws(' ', relname, relowner, relacl, relrowsecurity,
      CASE WHEN relkind = 'v' THEN c.xmin END,
      ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = id AND attnum > 0 ORDER BY attnum),
      ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = id AND rulename = '_RETURN'),
      ARRAY(SELECT xmin FROM pg_trigger
        WHERE tgrelid = id AND starts_with(tgname, 'p2pcache_') ORDER BY tgname),
      ARRAY(SELECT xmin FROM (
        SELECT xmin, inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i ORDER BY inhrelid),
      ARRAY(SELECT xmin FROM pg_inherits WHERE inhrelid = id ORDER BY inhseqno),
      EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = id),
      -- It looks up each schema, because thousands of tenants may have a table of this name.
      ARRAY(SELECT (o.oid, n.xmin) FROM pg_namespace n, LATERAL (
          SELECT oid FROM pg_class WHERE relname = c.relname AND relnamespace = n.oid OFFSET 0) o
        WHERE n.oid = c.relnamespace OR nspname = ANY (path) ORDER BY o.oid))
    FROM pg_class c WHERE c.oid = id)
  WHEN 'function' THEN ARRAY(
    SELECT (o.xmin, o.schema_xmin) FROM pg_proc p, LATERAL (
      SELECT f.oid, f.xmin, n.xmin AS schema_xmin FROM pg_namespace n, LATERAL (
        SELECT oid, xmin FROM pg_proc WHERE proname = p.proname AND pronamespace = n.oid OFFSET 0) f
      WHERE (n.oid = p.pronamespace OR nspname = ANY (path))
        AND (f.oid = id OR nspname = ANY (path)) OFFSET 0) o
    WHERE p.oid = id ORDER BY o.oid)::text
  WHEN 'type' THEN (
    SELECT concat_ws(' ', t.xmin,
      ARRAY(SELECT xmin FROM pg_enum WHERE enumtypid = id ORDER BY enumsortorder),
      ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 ORDER BY attnum))
    FROM pg_type t WHERE t.oid = id)
  WHEN 'role' THEN ARRAY(
    WITH RECURSIVE held(role, since) AS (
      SELECT id, ''
      UNION SELECT roleid, m.xmin::text FROM held JOIN pg_auth_members m ON member = role)
    SELECT (SELECT (role, since, rolname, rolsuper, rolinherit) FROM pg_roles WHERE oid = role)
    FROM held WHERE EXISTS (SELECT FROM pg_roles WHERE oid = role OFFSET 0)
    ORDER BY role, since)::text
  WHEN 'operators' THEN concat( -- all operators and casts that users have defined
    ARRAY(SELECT xmin FROM pg_operator WHERE oid >= 16384 ORDER BY oid),
    ARRAY(SELECT xmin FROM pg_cast WHERE oid >= 16384 ORDER BY oid))
  END,
  CASE WHEN kind = 'relation' THEN (SELECT xmin FROM pg_class WHERE oid = id) END
  OFFSET 0
$$;

-- Invalidates everything. The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.note_reset(reason text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  PERFORM p2pcache.forget_objects();
  INSERT INTO p2pcache.changes (rel, keys) VALUES (0, ARRAY[reason]);
END $$;

-- Invalidates the analyses that use some objects, and forgets these. The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.note_redefinition(redefined p2pcache.objects[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  example constant text := (
    SELECT CASE kind
      WHEN 'relation' THEN 'the relation ' || id::regclass
      WHEN 'function' THEN 'the function ' || id::regproc
      WHEN 'type' THEN 'the type ' || id::regtype
      WHEN 'role' THEN 'the role ' || id::regrole
      ELSE 'an operator or a cast' END
    FROM unnest(redefined) ORDER BY kind, id LIMIT 1);
  outdated text[];
BEGIN
  -- Any query may use an operator.
  IF EXISTS (SELECT FROM unnest(redefined) WHERE kind = 'operators') THEN
    PERFORM p2pcache.note_reset('DDL on ' || example);
    RETURN;
  END IF;
  outdated := ARRAY(
    SELECT DISTINCT analysis FROM p2pcache.analyses
    WHERE (kind, id, path) IN (SELECT kind, id, path FROM unnest(redefined)));
  IF cardinality(outdated) > 0 THEN
    INSERT INTO p2pcache.changes (rel, keys) VALUES (1, example || outdated);
  END IF;
  DELETE FROM p2pcache.analyses WHERE analysis = ANY (outdated);
  DELETE FROM p2pcache.objects
  WHERE (kind, id, path) IN (SELECT kind, id, path FROM unnest(redefined));

  -- No valid analysis is left that needs these rows.
  WITH unused AS (
    SELECT kind, id FROM unnest(redefined) r
    WHERE NOT EXISTS (SELECT FROM p2pcache.objects WHERE kind = r.kind AND id = r.id OFFSET 0)
  ), relations AS (SELECT id FROM unused WHERE kind = 'relation'),
  shapes AS (DELETE FROM p2pcache.shapes WHERE rel IN (SELECT id FROM relations)),
  untracked AS (DELETE FROM p2pcache.untracked WHERE rel IN (SELECT id FROM relations))
  DELETE FROM p2pcache.exemptions
  WHERE rel IN (SELECT id FROM relations) OR role IN (SELECT id FROM unused WHERE kind = 'role');
END $$;

-- Turns the DDL on some objects into rows of p2pcache.changes. The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.note_ddl_on(suspects p2pcache.objects[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  redefined p2pcache.objects[];
  rewritten p2pcache.objects[]; -- with the present class_xmin
BEGIN
  SELECT array_agg(o) FILTER (WHERE o.definition IS DISTINCT FROM d.definition),
    array_agg((o.kind, o.id, o.path, d.definition, d.class_xmin)::p2pcache.objects)
      FILTER (WHERE o.definition = d.definition AND o.class_xmin <> d.class_xmin)
  INTO redefined, rewritten
  FROM unnest(suspects) s JOIN p2pcache.objects o USING (kind, id, path),
    p2pcache.current_definition(o.kind, o.id, o.path) d;
  IF redefined IS NOT NULL THEN
    PERFORM p2pcache.note_redefinition(redefined);
  END IF;
  IF rewritten IS NOT NULL THEN
    UPDATE p2pcache.objects o SET class_xmin = r.class_xmin
    FROM unnest(rewritten) r WHERE (o.kind, o.id) = (r.kind, r.id);
    INSERT INTO p2pcache.changes (rel) SELECT DISTINCT id FROM unnest(rewritten);
  END IF;
END $$;

-- Why an exemption from row security has ended, or null.
CREATE OR REPLACE FUNCTION p2pcache.lost_exemption() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (SELECT format('%s is no longer exempt from the row security of %s, or one was dropped',
      role::regrole, rel::regclass)
    FROM p2pcache.exemptions WHERE NOT p2pcache.is_exempt(role, rel) LIMIT 1);
END $$;

-- Compares all that is recorded with the catalog, and turns differences into changes.
CREATE OR REPLACE FUNCTION p2pcache.compare_catalog() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  suspects constant p2pcache.objects[] := ARRAY(
    SELECT o FROM p2pcache.objects o, p2pcache.current_definition(o.kind, o.id, o.path) d
    WHERE o.definition IS DISTINCT FROM d.definition OR o.class_xmin <> d.class_xmin);
  reason text := p2pcache.lost_exemption();
BEGIN
  IF cardinality(suspects) = 0 AND reason IS NULL THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_objects();
  PERFORM p2pcache.note_ddl_on(suspects);
  -- Another member may have noted it meanwhile.
  reason := p2pcache.lost_exemption();
  IF reason IS NOT NULL THEN
    PERFORM p2pcache.note_reset(reason);
  END IF;
END $$;
