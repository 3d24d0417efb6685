package pgmemo

// schemaWatches is the part of Schema that creates and checks the triggers.
const schemaWatches = `
-- A table with its parent, siblings and partitions. A statement fires only the statement triggers
-- of the table that it names, so each of them gets its own. A partition that is added later has
-- none. So a partitioned table also has a row trigger, which new partitions inherit. That is
-- slower, so watch disables it where it has made statement triggers.
CREATE OR REPLACE FUNCTION p2pcache.family(rel oid) RETURNS SETOF oid
LANGUAGE sql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp AS $$
  SELECT rel UNION SELECT relid::oid FROM pg_partition_tree(pg_partition_root(rel))
$$;

-- The columns whose equal values have one text in all settings, with the kind of their type.
CREATE OR REPLACE FUNCTION p2pcache.watchable_columns(rel oid)
RETURNS TABLE (number int2, name text, kind text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE typed(attnum, attname, typid) AS (
    SELECT attnum, attname, atttypid FROM pg_attribute
    WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
    UNION ALL
    SELECT attnum, attname, typbasetype FROM typed JOIN pg_type ON oid = typid WHERE typtype = 'd')
  SELECT attnum, attname::text, kind FROM typed
  JOIN (VALUES ('int2'::regtype, 'integer'), ('int4', 'integer'), ('int8', 'integer'),
    ('text', 'text'), ('varchar', 'text'), ('uuid', 'uuid')) kinds(typid, kind) USING (typid)
$$;

-- Our triggers on a family. spec is their argument: {"columns": [...], "keys": [[...]]}.
-- The keys are the composite ones, beginning with the primary key if that is composite.
CREATE OR REPLACE FUNCTION p2pcache.triggers(rel oid)
RETURNS TABLE (part oid, name name, enabled "char", for_rows bool, is_inherited bool, spec jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT tgrelid, tgname, tgenabled, tgtype & 1 = 1, tgparentid <> 0,
    convert_from(rtrim(tgargs, decode('00', 'hex')), getdatabaseencoding())::jsonb
  FROM pg_trigger WHERE tgrelid = ANY (ARRAY(SELECT p2pcache.family(rel)))
    AND (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid) = 'p2pcache'::regnamespace
$$;

-- The spec of a family, or null if that is not watched.
CREATE OR REPLACE FUNCTION p2pcache.spec(rel oid) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT spec FROM p2pcache.triggers(rel) WHERE part = coalesce(pg_partition_root(rel), rel)
  ORDER BY name LIMIT 1
$$;

-- Why triggers cannot reveal all changes of what a query sees in a relation, or null.
CREATE OR REPLACE FUNCTION p2pcache.obstacle(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT min(format('%s %s', c.oid::regclass, reason))
  FROM p2pcache.family(rel) part JOIN pg_class c ON c.oid = part, LATERAL (SELECT CASE
    WHEN relkind = 'v' THEN 'is a view: watch its tables'
    WHEN relkind = 'm' THEN 'is a materialized view: use a view or a table'
    WHEN relkind NOT IN ('r', 'p') OR relpersistence = 't' OR c.oid < 16384
      THEN 'is not an ordinary table: copy its data to one'
    WHEN relrowsecurity AND c.oid = rel THEN 'has row security: query it outside of a Load'
    WHEN relkind = 'r' AND NOT relispartition
      AND EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent))
      THEN 'uses inheritance: use declarative partitioning'
    WHEN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = c.oid)
      THEN 'is written by a subscription, which fires no statement triggers: follow the publisher'
    END) reasons(reason)
  WHERE reason IS NOT NULL
$$;

-- Why queries of a relation are refused, with the remedy, or null.
CREATE OR REPLACE FUNCTION p2pcache.problem(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH good AS (
    SELECT * FROM p2pcache.triggers(rel) WHERE enabled = 'A' AND spec = (SELECT p2pcache.spec(rel))
  ), covered AS (SELECT part FROM good WHERE NOT for_rows GROUP BY part HAVING count(*) = 4)
  SELECT coalesce(p2pcache.obstacle(rel), CASE
    WHEN p2pcache.spec(rel) IS NULL THEN rel::regclass || ' is not watched'
    WHEN EXISTS (
      SELECT FROM p2pcache.family(rel) leaf JOIN pg_class c ON c.oid = leaf,
        LATERAL (SELECT leaf UNION SELECT pg_partition_ancestors(leaf)::oid) targets(target)
      WHERE relkind = 'r' AND leaf NOT IN (SELECT part FROM good WHERE for_rows)
        AND target NOT IN (SELECT part FROM covered))
      THEN rel::regclass || ' has a trigger that was disabled or dropped'
    END || format(': run SELECT p2pcache.watch(%L)', rel::regclass))
$$;

CREATE OR REPLACE FUNCTION p2pcache.drop_unused_functions() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE unused regprocedure;
BEGIN
  FOR unused IN
    SELECT p.oid FROM pg_proc p
    WHERE pronamespace = 'p2pcache'::regnamespace AND prorettype = 'trigger'::regtype
      AND NOT EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = p.oid)
  LOOP
    EXECUTE format('DROP FUNCTION %s', unused);
  END LOOP;
END $$;

-- The PL/pgSQL that sets the variable changed to the keys of the rows that an operation has changed.
-- It leaves that null for all rows. op is a kind of statement, or "row".
-- It formats values with concat, which runs no cast that a user has defined.
CREATE OR REPLACE FUNCTION p2pcache.code_for_keys(spec jsonb, op text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH keys(key) AS (
    SELECT jsonb_build_array(jsonb_array_elements(spec->'columns'))
    UNION ALL SELECT jsonb_array_elements(spec->'keys')
  ), texts(code) AS (
    SELECT format('left(concat(%s), 256)', (
      SELECT string_agg(format('%L, r.%I', CASE WHEN i > 1 THEN ',' || c ELSE c END || '=', c), ', ' ORDER BY i)
      FROM jsonb_array_elements_text(key) WITH ORDINALITY k(c, i)))
    FROM keys)
  SELECT format(CASE op
    WHEN 'insert' THEN 'changed := ARRAY(SELECT %1$s FROM new_rows r LIMIT 400);'
    WHEN 'delete' THEN 'changed := ARRAY(SELECT %1$s FROM old_rows r LIMIT 400);'
    WHEN 'update' THEN 'changed := ARRAY(
          SELECT %1$s FROM old_rows r UNION ALL SELECT %1$s FROM new_rows r LIMIT 400);'
    WHEN 'truncate' THEN 'NULL;'
    WHEN 'row' THEN $row$DECLARE
          counter text := 'p2pcache.rows_of_' || TG_RELID; -- in this transaction
          earlier int := coalesce(nullif(current_setting(counter, true), ''), '0');
          r record;
        BEGIN
          IF earlier > 200 THEN -- it has invalidated all rows
            RETURN NULL;
          END IF;
          PERFORM set_config(counter, (earlier + 1)::text, true);
          IF earlier < 200 AND TG_OP <> 'INSERT' THEN
            r := OLD;
            changed := ARRAY[%1$s];
          END IF;
          IF earlier < 200 AND TG_OP <> 'DELETE' THEN
            r := NEW;
            changed := changed || ARRAY[%1$s];
          END IF;
        END;$row$
    END, format('ARRAY[%s]', coalesce(string_agg(code, ', '), quote_literal(''))))
  FROM texts
$$;

-- Creates a trigger function, and returns its name. Each operation has its own, because PL/pgSQL
-- prepares each condition again in each transaction.
--
-- The function must never fail a writer: if a watched column was renamed or dropped, it invalidates
-- all rows. Only reads are in its exception block, because a write there would take a transaction
-- id for each statement. The clock decides which writes prune, because random() and sequences have
-- state that the writer could notice.
CREATE OR REPLACE FUNCTION p2pcache.create_trigger_function(spec jsonb, op text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $create$
DECLARE
  fn text := format('p2pcache.note_%s_%s', op, left(encode(sha256(jsonb_send(spec)), 'hex'), 24));
BEGIN
  EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql '
    'SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', fn, format($body$
    DECLARE
      changed text[];
    BEGIN
      BEGIN
        %s
      EXCEPTION WHEN OTHERS THEN
        changed := NULL;
      END;
      IF cardinality(changed) = 0 THEN
        RETURN NULL;
      END IF;
      INSERT INTO p2pcache.changes (rel, keys)
      VALUES (TG_RELID, CASE WHEN array_length(changed, 1) < 400 THEN changed END);
      IF date_part('microseconds', clock_timestamp())::int %% 997 = 0 THEN
        PERFORM p2pcache.prune(5000);
      END IF;
      RETURN NULL;
    END $body$, p2pcache.code_for_keys(spec, op)));
  EXECUTE format('ALTER FUNCTION %s() OWNER TO %s', fn,
    (SELECT relowner::regrole FROM pg_class WHERE oid = 'p2pcache.changes'::regclass));
  RETURN fn;
END $create$;

-- The spec that a table has after a watch of some columns. These also form a key together.
CREATE OR REPLACE FUNCTION p2pcache.next_spec(root oid, more text[]) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH old AS (SELECT p2pcache.spec(root) AS spec), watchable AS (
    SELECT number, name, EXISTS (
      SELECT FROM pg_constraint WHERE conrelid = root AND contype = 'p' AND number = ANY (conkey)
    ) AS is_primary FROM p2pcache.watchable_columns(root)
  ), keys(key, rank) AS (
    SELECT jsonb_agg(name ORDER BY number), 1 FROM watchable WHERE is_primary
    UNION SELECT jsonb_agg(name ORDER BY number), 2 FROM watchable WHERE name = ANY (more)
    UNION SELECT key, 2 FROM old, jsonb_array_elements(spec->'keys') key
    WHERE key <@ (SELECT jsonb_agg(name) FROM watchable))
  SELECT jsonb_build_object(
    'columns', ARRAY(SELECT name FROM watchable, old
      WHERE is_primary OR name = ANY (more) OR spec->'columns' ? name ORDER BY number),
    'keys', ARRAY(SELECT key FROM keys WHERE jsonb_array_length(key) > 1
      GROUP BY key ORDER BY min(rank), key DESC))
$$;

-- Gives a partitioned table the row trigger for its future partitions.
CREATE OR REPLACE FUNCTION p2pcache.watch_new_partitions(root regclass, wanted jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  -- A table with a trigger of the same name could not be attached.
  own name := coalesce(
    (SELECT name FROM p2pcache.triggers(root) WHERE part = root AND for_rows LIMIT 1),
    'p2pcache_rows_of_' || root::oid);
  t record;
BEGIN
  IF EXISTS (
    SELECT relid::oid FROM pg_partition_tree(root) WHERE NOT isleaf
    EXCEPT SELECT part FROM p2pcache.triggers(root)
    WHERE name = own AND enabled = 'A' AND spec = wanted
  ) THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER INSERT OR UPDATE OR DELETE ON %s '
      'FOR EACH ROW EXECUTE FUNCTION %s(%L)',
      own, root, p2pcache.create_trigger_function(wanted, 'row'), wanted);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', root, own);
  END IF;
  FOR t IN
    SELECT part::regclass, name FROM p2pcache.triggers(root) JOIN pg_class c ON c.oid = part
    WHERE for_rows AND enabled <> 'D' AND relkind = 'r'
  LOOP
    EXECUTE format('ALTER TABLE %s DISABLE TRIGGER %I', t.part, t.name);
  END LOOP;
END $$;

-- Watches a table, its primary key, and more columns. Columns that are watched stay so.
-- It takes no lock on a table that is watched already as it should be.
CREATE OR REPLACE FUNCTION p2pcache.watch(rel regclass, VARIADIC columns text[] DEFAULT '{}')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  root oid := coalesce(pg_partition_root(rel), rel);
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = 'p2pcache.changes'::regclass);
  wanted jsonb;
  functions jsonb := '{}'; -- by operation
  col text;
  t record;
BEGIN
  IF rel IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'the table to watch is null';
  END IF;
  IF NOT pg_has_role(owner, 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = format(
      'only the role that has run pgmemo.Schema may watch: run GRANT %s TO %I', owner, current_user);
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  IF p2pcache.obstacle(root) IS NOT NULL THEN
    RAISE wrong_object_type USING MESSAGE = p2pcache.obstacle(root);
  END IF;
  FOR col IN SELECT unnest(columns) EXCEPT SELECT name FROM p2pcache.watchable_columns(root) LOOP
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = root AND attname = col) THEN
      RAISE undefined_column USING MESSAGE = format('%s has no column %L', rel, col);
    END IF;
    RAISE WARNING 'queries that filter % by % depend on the whole table', rel, quote_ident(col)
      USING DETAIL = 'Only stored integer, text and uuid columns can be watched.';
  END LOOP;

  wanted := p2pcache.next_spec(root, columns);
  FOR t IN
    SELECT part::regclass, op, transition
    FROM p2pcache.family(root) part, (VALUES
      ('insert', 'REFERENCING NEW TABLE new_rows'),
      ('update', 'REFERENCING OLD TABLE old_rows NEW TABLE new_rows'),
      ('delete', 'REFERENCING OLD TABLE old_rows'),
      ('truncate', '')) ops(op, transition)
    WHERE (part, 'p2pcache_' || op) NOT IN (
      SELECT good.part, good.name FROM p2pcache.triggers(root) good
      WHERE enabled = 'A' AND spec = wanted)
    ORDER BY part <> root, part
  LOOP
    IF NOT functions ? t.op THEN
      functions[t.op] := to_jsonb(p2pcache.create_trigger_function(wanted, t.op));
    END IF;
    EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s ON %s %s EXECUTE FUNCTION %s(%L)',
      'p2pcache_' || t.op, t.op, t.part, t.transition, functions->>t.op, wanted);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', t.part, 'p2pcache_' || t.op);
  END LOOP;
  PERFORM p2pcache.watch_new_partitions(root, wanted);
  IF functions <> '{}' THEN
    PERFORM p2pcache.drop_unused_functions();
  END IF;
END $$;

CREATE OR REPLACE FUNCTION p2pcache.unwatch(rel regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE t record;
BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  FOR t IN SELECT part::regclass, name FROM p2pcache.triggers(rel) WHERE NOT is_inherited LOOP
    EXECUTE format('DROP TRIGGER %I ON %s', t.name, t.part);
  END LOOP;
  PERFORM p2pcache.drop_unused_functions();
END $$;

-- The watched tables. missing has watched columns that were renamed or dropped. Until the next
-- watch, each write of such a table invalidates all of it.
CREATE OR REPLACE FUNCTION p2pcache.list_watches()
RETURNS TABLE (rel regclass, columns text[], missing text[], problem text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT root::regclass, watched,
    ARRAY(SELECT unnest(watched) EXCEPT SELECT attname::text FROM pg_attribute WHERE attrelid = root),
    p2pcache.problem(root)
  FROM (
    SELECT DISTINCT coalesce(pg_partition_root(tgrelid)::oid, tgrelid)
    FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE pronamespace = 'p2pcache'::regnamespace
  ) roots(root), LATERAL (
    SELECT ARRAY(SELECT jsonb_array_elements_text(p2pcache.spec(root)->'columns'))
  ) lists(watched)
$$;
CREATE OR REPLACE VIEW p2pcache.watches AS SELECT * FROM p2pcache.list_watches();
`
