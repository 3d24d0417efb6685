package pgmemo

// schemaDefinitions is the part of Schema that detects DDL. Event triggers need a superuser, and
// can be disabled. So it compares the xmin of catalog rows, which also reveals an undone change.
const schemaDefinitions = `
-- A text that changes with each DDL statement that could change what a query makes of an object.
-- That includes a new object with the same name in the search path. It takes no lock on the object.
-- TRUNCATE and VACUUM FULL also change the xmin of a row of pg_class, so that is kept apart.
CREATE OR REPLACE FUNCTION p2pcache.definition(
  kind text, id oid, path name[], OUT definition text, OUT class_xmin xid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  CASE kind
  WHEN 'relation' THEN
    SELECT concat_ws(' ', relname, relowner, relacl, relrowsecurity,
      CASE WHEN relkind = 'v' THEN c.xmin END,
      ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = id AND attnum > 0 ORDER BY attnum),
      ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = id AND rulename = '_RETURN'),
      ARRAY(SELECT xmin FROM pg_trigger
        WHERE tgrelid = id AND starts_with(tgname, 'p2pcache_') ORDER BY tgname),
      ARRAY(SELECT xmin FROM pg_inherits WHERE inhparent = id ORDER BY inhrelid),
      ARRAY(SELECT xmin FROM pg_inherits WHERE inhrelid = id ORDER BY inhseqno),
      EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = id),
      ARRAY(SELECT (o.oid, n.xmin) FROM pg_class o JOIN pg_namespace n ON n.oid = o.relnamespace
        WHERE o.relname = c.relname AND (o.oid = id OR nspname = ANY (path)) ORDER BY o.oid)),
      c.xmin
    INTO definition, class_xmin FROM pg_class c WHERE c.oid = id;
  WHEN 'function' THEN
    definition := ARRAY(
      SELECT (o.xmin, n.xmin) FROM pg_proc p JOIN pg_proc o ON o.proname = p.proname
      JOIN pg_namespace n ON n.oid = o.pronamespace
      WHERE p.oid = id AND (o.oid = id OR nspname = ANY (path)) ORDER BY o.oid);
  WHEN 'type' THEN
    SELECT concat_ws(' ', t.xmin,
      ARRAY(SELECT xmin FROM pg_enum WHERE enumtypid = id ORDER BY enumsortorder),
      ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 ORDER BY attnum))
    INTO definition FROM pg_type t WHERE t.oid = id;
  WHEN 'role' THEN
    definition := ARRAY(
      WITH RECURSIVE held(role, since) AS (
        SELECT id, ''
        UNION SELECT roleid, m.xmin::text FROM held JOIN pg_auth_members m ON member = role)
      SELECT (role, since, rolname, rolsuper, rolinherit)
      FROM held JOIN pg_roles ON oid = role ORDER BY role, since);
  WHEN 'operators' THEN -- all operators and casts that users have defined
    definition := concat(
      ARRAY(SELECT xmin FROM pg_operator WHERE oid >= 16384 ORDER BY oid),
      ARRAY(SELECT xmin FROM pg_cast WHERE oid >= 16384 ORDER BY oid));
  END CASE;
END $$;

-- Records the definitions of some objects, and returns whether any was not recorded yet.
CREATE OR REPLACE FUNCTION p2pcache.register(kinds text[], ids oid[], path name[]) RETURNS bool
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$ BEGIN
  IF NOT EXISTS (
    SELECT kind, id, register.path FROM unnest(kinds, ids) given(kind, id)
    EXCEPT SELECT o.kind, o.id, o.path FROM p2pcache.objects o
  ) THEN
    RETURN false;
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 3);
  INSERT INTO p2pcache.objects
  SELECT kind, id, register.path, d.*
  FROM unnest(kinds, ids) given(kind, id), p2pcache.definition(kind, id, register.path) d
  ON CONFLICT DO NOTHING;
  RETURN true;
END $$;

CREATE OR REPLACE FUNCTION p2pcache.changed_objects()
RETURNS TABLE (kind text, id oid, is_redefined bool, class_xmin xid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT o.kind, o.id, o.definition IS DISTINCT FROM d.definition, d.class_xmin
  FROM p2pcache.objects o, p2pcache.definition(o.kind, o.id, o.path) d
  WHERE o.definition IS DISTINCT FROM d.definition OR o.class_xmin <> d.class_xmin;
END $$;

-- Turns DDL into rows of p2pcache.changes, and returns whether there was any.
CREATE OR REPLACE FUNCTION p2pcache.note_ddl() RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE c record;
BEGIN
  IF NOT EXISTS (SELECT FROM p2pcache.changed_objects()) THEN
    RETURN false;
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 3);
  FOR c IN SELECT * FROM p2pcache.changed_objects() ORDER BY is_redefined DESC LOOP
    IF c.is_redefined THEN
      DELETE FROM p2pcache.objects WHERE true;
      INSERT INTO p2pcache.changes (rel, keys) VALUES (0, ARRAY['DDL on ' || CASE c.kind
        WHEN 'relation' THEN 'the relation ' || c.id::regclass
        WHEN 'function' THEN 'the function ' || c.id::regproc
        WHEN 'type' THEN 'the type ' || c.id::regtype
        WHEN 'role' THEN 'the role ' || c.id::regrole
        ELSE 'an operator or a cast' END]);
      EXIT;
    END IF;
    UPDATE p2pcache.objects SET class_xmin = c.class_xmin WHERE kind = c.kind AND id = c.id;
    INSERT INTO p2pcache.changes (rel) VALUES (c.id);
  END LOOP;
  RETURN true;
END $$;
`
