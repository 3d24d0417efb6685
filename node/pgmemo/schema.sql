-- Code generated from the files in node/pgmemo/sql. DO NOT EDIT.
--
-- Installs or upgrades the schema p2pcache, which the Go package pgmemo needs. It is one statement,
-- and may run any number of times. If all is up to date, it changes nothing and waits for nothing.
--
-- The advisory locks have the keys (1882353763, n):
--   1  orders changes of the schema and of the triggers
--   2  guards pruning, and is only ever tried
--   3  guards the table epoch, and those in which analyses are recorded; only members take it
--   4  makes members take turns at comparing the catalog; it comes before 3
--   5  guards the table instances; it comes before 3

-- +goose Up
-- +goose StatementBegin
DO $install$
DECLARE
  revision constant int := 3;
  source constant text := 'c14f4cf3d3652a85ecc1aa82d9dd5510';
  installed jsonb; -- see p2pcache.mark_installed
  old_tables oid[];
  routine regprocedure;
BEGIN
  IF pg_catalog.to_regprocedure('p2pcache.installation()') IS NOT NULL
    AND pg_catalog.to_regprocedure('p2pcache.checksum()') IS NOT NULL THEN
    installed := p2pcache.installation();
    IF (installed->'revision')::int > revision THEN
      RETURN;
    END IF;
    IF installed->>'source' = source AND installed->>'checksum' = p2pcache.checksum() THEN
      PERFORM p2pcache.repair_privileges();
      RETURN;
    END IF;
  END IF;

  PERFORM pg_catalog.pg_advisory_xact_lock(1882353763, 1);
  -- This query also makes the session's caches show what the last holder of the lock has created.
  old_tables := ARRAY(
    SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
    WHERE nspname = 'p2pcache');
  IF pg_catalog.to_regprocedure('p2pcache.installation()') IS NOT NULL
    AND pg_catalog.to_regprocedure('p2pcache.checksum()') IS NOT NULL THEN
    IF p2pcache.installation() IS DISTINCT FROM installed
      AND (p2pcache.installation()->'revision')::int >= revision THEN
      RETURN; -- another member was faster
    END IF;
  END IF;
  IF pg_catalog.to_regprocedure('p2pcache.version()') IS NOT NULL THEN
    IF p2pcache.version() > 1 THEN
      RAISE 'the schema p2pcache has version %, which is newer than this one', p2pcache.version();
    END IF;
  END IF;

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

-- Versions

-- It changes only if running members cannot work with the new schema.
CREATE OR REPLACE FUNCTION p2pcache.version() RETURNS int
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT 1';

-- It grows when members need more of the schema. Revision 1 lacks this function. Scripts of one
-- revision replace each other during a deploy, so each must serve the members of the others.
CREATE OR REPLACE FUNCTION p2pcache.revision() RETURNS int
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT 3';

-- A text that changes if a table or a function is dropped, or if a function is replaced. It leaves
-- out the functions that watch and mark_installed create.
CREATE OR REPLACE FUNCTION p2pcache.checksum() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT encode(sha256(convert_to(concat(
    ARRAY(SELECT (proname, prosrc) FROM pg_proc
      WHERE pronamespace = 'p2pcache'::regnamespace AND proname !~ '_[0-9a-f]{24}$'
        AND proname <> 'installation'
      ORDER BY proname, prosrc COLLATE "C"),
    ARRAY(SELECT relname FROM pg_class
      WHERE relnamespace = 'p2pcache'::regnamespace AND relkind <> 'i' ORDER BY relname)
  ), 'UTF8')), 'hex')
$$;

-- Records that the script with some checksum has made the schema what it is now. The record is a
-- function, because a call sees its last commit in any isolation level, and a query does not.
CREATE OR REPLACE FUNCTION p2pcache.mark_installed(source text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  EXECUTE format('CREATE OR REPLACE FUNCTION p2pcache.installation() RETURNS jsonb '
    'LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS %L',
    format('SELECT %L::jsonb', jsonb_build_object('revision', p2pcache.revision(),
      'source', source, 'checksum', p2pcache.checksum(), 'at', clock_timestamp())));
  PERFORM p2pcache.adopt_function(to_regprocedure('p2pcache.installation()'));
END $$;

-- Keys
--
-- A trigger records each key of a row as a text, such as "tenant=1,id=7". Equal values must have
-- one text, whatever the settings of the session are. Most types print that way. The others have a
-- form:
--   binary    the binary format, in hexadecimal
--   enum      a hash of the OID, because a label can be renamed while a writer is open
--   citext    the text in lower case
--   lower     the same, for the expression lower(column), which is watched like a column

-- The kind of a type whose values can be keys, or null.
CREATE OR REPLACE FUNCTION p2pcache.kind_of(type_id oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT CASE
      WHEN typtype = 'd' THEN nullif(p2pcache.kind_of(typbasetype), 'enum')
      WHEN typtype = 'e' THEN 'enum'
      WHEN oid = ANY ('{int2,int4,int8}'::regtype[]) THEN 'integer'
      WHEN oid = ANY ('{text,varchar}'::regtype[]) THEN 'text'
      WHEN oid = ANY ('{bool,uuid,date,bytea}'::regtype[]) THEN oid::regtype::text
      WHEN typtype = 'b' AND typname = 'citext' THEN 'citext' END
    FROM pg_type WHERE oid = type_id);
END $$;

-- What can be watched in a table. lower(column) has the negative number of its column.
CREATE OR REPLACE FUNCTION p2pcache.key_columns(rel oid)
RETURNS TABLE (number int2, name text, kind text, form text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY WITH stored AS MATERIALIZED (
    SELECT attnum, attname::text, p2pcache.kind_of(atttypid) AS type_kind FROM pg_attribute
    WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
  SELECT attnum, attname, type_kind,
    CASE WHEN type_kind IN ('date', 'bytea') THEN 'binary'
      WHEN type_kind IN ('enum', 'citext') THEN type_kind END
  FROM stored WHERE type_kind IS NOT NULL
  UNION ALL
  SELECT -attnum, format('lower(%s)', attname), 'text', 'lower' FROM stored s
  WHERE type_kind = 'text'
    AND NOT EXISTS (SELECT FROM stored WHERE attname = format('lower(%s)', s.attname));
END $$;

-- The name of the column that a watched name reads. quote_ident does not know the keywords of
-- PL/pgSQL.
CREATE OR REPLACE FUNCTION p2pcache.code_for_column(name text, form text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('"%s"',
    replace(CASE form WHEN 'lower' THEN left(substr(name, 7), -1) ELSE name END, '"', '""'))
$$;

-- The SQL for the text of a value in the row r. It runs no cast that a user has defined, even if
-- the type of the column has changed. The value begins at byte 13 of what record_send returns.
CREATE OR REPLACE FUNCTION p2pcache.code_for_value(name text, form text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format(CASE
    WHEN form IS NULL THEN 'r.%s'
    WHEN form = 'enum' THEN 'pg_catalog.hashenumextended(r.%s, 0)'
    WHEN form = 'binary'
      THEN $code$pg_catalog.encode(pg_catalog.substr(pg_catalog.record_send(ROW(r.%s)), 13), 'hex')$code$
    ELSE 'pg_catalog.lower(pg_catalog.concat(r.%s) COLLATE pg_catalog."default")' END,
    p2pcache.code_for_column(name, form))
$$;

-- The keys of a spec, in the order in which its triggers record them: the columns, and then the
-- composite keys. code is the SQL for the text of a key in the row r, and reads these columns.
CREATE OR REPLACE FUNCTION p2pcache.keys_of(spec jsonb)
RETURNS TABLE (number int8, code text, columns text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT number,
    format('left(concat(%s), 256)', string_agg(
      format('%L, %s', concat(CASE WHEN i > 1 THEN ',' END, name, '='),
        p2pcache.code_for_value(name, spec->'forms'->>name)), ', ' ORDER BY i)),
    string_agg(DISTINCT p2pcache.code_for_column(name, spec->'forms'->>name), ', ')
  FROM unnest(ARRAY(SELECT jsonb_build_array(jsonb_array_elements(spec->'columns')))
      || ARRAY(SELECT jsonb_array_elements(spec->'keys'))) WITH ORDINALITY keys(key, number),
    jsonb_array_elements_text(key) WITH ORDINALITY parts(name, i)
  GROUP BY number
$$;

-- The SQL for an array with all keys of the row r. Without keys, it has an empty text.
CREATE OR REPLACE FUNCTION p2pcache.code_for_row_keys(spec jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('ARRAY[%s]', coalesce(string_agg(code, ', ' ORDER BY number), quote_literal('')))
  FROM p2pcache.keys_of(spec)
$$;

-- The values of one key in a bulk write, or "*" from the bulk size: see Thresholds in triggers.sql.
CREATE OR REPLACE FUNCTION p2pcache.bounded_keys(keys text[]) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN cardinality(keys) < 400 THEN keys ELSE '{*}' END
$$;

-- The query for the distinct values of each key in some rows, in the layout of p2pcache.changes.
-- $1 has the keys of the first 400 rows. If these all differ, the other rows are not read.
CREATE OR REPLACE FUNCTION p2pcache.code_for_distinct_keys(spec jsonb, rows text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT CASE WHEN count(*) = 0 THEN 'SELECT $1[1:1]' ELSE
    format('SELECT array_agg(ARRAY[%s]) FROM unnest(%s) keys(%s)',
      string_agg(format($code$coalesce(key%s, '')$code$, number), ', ' ORDER BY number),
      string_agg(format('p2pcache.bounded_keys(CASE '
        'WHEN (SELECT count(DISTINCT key COLLATE "C") FROM unnest($1[:][%1$s:%1$s]) key) < 400 '
        'THEN ARRAY(SELECT %2$s FROM (SELECT DISTINCT %3$s FROM %4$s r LIMIT 400) r) END)',
        number, code, columns, rows), ', ' ORDER BY number),
      string_agg('key' || number, ', ' ORDER BY number)) END
  FROM p2pcache.keys_of(spec)
$$;

-- Which tables are watched, and whether their triggers see all writes
--
-- These functions read only the catalog, and lock none of the user's tables. Each analysis and each
-- start calls them, so they are in PL/pgSQL, which keeps its plans.
--
-- A spec says what the triggers of a table record: {"columns": [...], "keys": [[...]]}. The keys
-- are the composite ones, beginning with the primary key if that is composite. "forms" has the form
-- of each column that needs one, and "compared" has all columns of a partitioned table.

CREATE OR REPLACE FUNCTION p2pcache.root_of(rel oid) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN coalesce(pg_partition_root(rel)::oid, rel);
END $$;

-- A table with its parents, siblings and partitions. pg_partition_tree would lock them.
CREATE OR REPLACE FUNCTION p2pcache.family_of(rel oid) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  level oid[] := ARRAY[p2pcache.root_of(rel)];
  family oid[] := '{}';
BEGIN
  WHILE level <> '{}' LOOP
    family := family || level;
    level := ARRAY(
      SELECT inhrelid FROM pg_inherits
      WHERE inhparent = ANY (level) AND (SELECT relispartition FROM pg_class WHERE oid = inhrelid));
  END LOOP;
  RETURN family;
END $$;

-- Our triggers on some tables. The argument of each is its spec. One that was renamed does not
-- count for its operation, because polls would not notice if it were disabled.
CREATE OR REPLACE FUNCTION p2pcache.triggers_on(rels oid[])
RETURNS TABLE (rel oid, name name, function oid, op text, is_always bool, is_inherited bool,
  spec jsonb)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT tgrelid, tgname, tgfoid,
    CASE WHEN NOT starts_with(tgname, 'p2pcache_') THEN 'renamed'
      WHEN tgtype & 1 = 1 THEN 'row' WHEN tgtype & 4 = 4 THEN 'insert'
      WHEN tgtype & 8 = 8 THEN 'delete' WHEN tgtype & 16 = 16 THEN 'update' ELSE 'truncate' END,
    tgenabled = 'A', tgparentid <> 0,
    convert_from(rtrim(tgargs, decode('00', 'hex')), getdatabaseencoding())::jsonb
  FROM pg_trigger WHERE tgrelid = ANY (rels)
    AND (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid) = 'p2pcache'::regnamespace;
END $$;

-- The spec that the triggers of a family have, or null. Surplus triggers may have an older one.
CREATE OR REPLACE FUNCTION p2pcache.active_spec(rel oid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT spec FROM p2pcache.triggers_on(ARRAY[p2pcache.root_of(active_spec.rel)])
    ORDER BY op <> 'truncate', name LIMIT 1);
END $$;

-- The triggers that a family needs. A partitioned table has row triggers, which its future
-- partitions inherit. Statement triggers are cheaper for many rows, but the transition tables of a
-- partitioned table lack rows of a MERGE in released servers, and fail writes of foreign
-- partitions. Polls notice the TRUNCATE of a single partition in the catalog.
CREATE OR REPLACE FUNCTION p2pcache.needed_triggers(root oid) RETURNS TABLE (rel oid, op text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF (SELECT relkind FROM pg_class WHERE oid = root) = 'p' THEN
    RETURN QUERY SELECT unnest(p2pcache.family_of(root)), 'row' UNION ALL SELECT root, 'truncate';
  ELSE
    RETURN QUERY SELECT root, unnest('{insert,update,delete,truncate}'::text[]);
  END IF;
END $$;

-- The operations for which a family lacks a trigger that has a spec, and that always fires.
CREATE OR REPLACE FUNCTION p2pcache.missing_triggers(root oid, wanted jsonb) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(SELECT DISTINCT op FROM (
    SELECT rel, op FROM p2pcache.needed_triggers(root)
    EXCEPT SELECT rel, op FROM p2pcache.triggers_on(p2pcache.family_of(root))
    WHERE is_always AND spec = wanted AND is_inherited = (rel <> root)) missing);
END $$;

-- The triggers that a family does not need, such as those of a table that became a partition.
CREATE OR REPLACE FUNCTION p2pcache.surplus_triggers(root oid) RETURNS TABLE (rel oid, name name)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT t.rel, t.name FROM p2pcache.triggers_on(p2pcache.family_of(root)) t
  WHERE NOT is_inherited
    AND (t.rel <> root OR op NOT IN (SELECT op FROM p2pcache.needed_triggers(root)));
END $$;

-- The name of the function that remembers the watch of a table. It is made of the table's name, so
-- it also holds for a copy that replaces the table. A row in an unlogged table would be lost in a
-- failover, and one in a logged table would break subscribers of a publication FOR ALL TABLES.
CREATE OR REPLACE FUNCTION p2pcache.reminder_of(rel oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    SELECT format('p2pcache.watched_%s()', left(encode(sha256(
      convert_to(jsonb_build_array(nspname, relname)::text, getdatabaseencoding())), 'hex'), 24))
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = rel);
END $$;

-- The spec of the last watch of a table with this name, or null.
CREATE OR REPLACE FUNCTION p2pcache.remembered_spec(rel oid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  reminder regprocedure := to_regprocedure(p2pcache.reminder_of(rel));
  spec jsonb;
BEGIN
  IF reminder IS NOT NULL THEN
    EXECUTE format('SELECT %s', reminder) INTO spec;
  END IF;
  RETURN spec;
END $$;

-- Whether a table is meant to be watched, whatever has become of its triggers.
CREATE OR REPLACE FUNCTION p2pcache.is_watched(rel oid) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN EXISTS (SELECT FROM p2pcache.triggers_on(ARRAY[rel, p2pcache.root_of(rel)]))
    OR to_regprocedure(p2pcache.reminder_of(rel)) IS NOT NULL
    OR to_regprocedure(p2pcache.reminder_of(p2pcache.root_of(rel))) IS NOT NULL;
END $$;

-- The roots of all tables that are meant to be watched.
CREATE OR REPLACE FUNCTION p2pcache.watched_roots() RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT p2pcache.root_of(tgrelid) FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
  WHERE pronamespace = 'p2pcache'::regnamespace AND tgparentid = 0
  UNION SELECT p2pcache.root_of(oid) FROM pg_class
  WHERE relkind IN ('r', 'p') AND to_regprocedure(p2pcache.reminder_of(oid)) IS NOT NULL
$$;

-- Why triggers cannot reveal all changes of a relation, or null.
CREATE OR REPLACE FUNCTION p2pcache.why_unwatchable(rel oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$ BEGIN
  RETURN (
    SELECT min(format('%s %s', c.oid::regclass, reason))
    FROM pg_class c, LATERAL (SELECT CASE
      WHEN relkind = 'v' THEN 'is a view: watch its tables'
      WHEN relkind = 'm' THEN 'is a materialized view: use a view or a table'
      WHEN relkind NOT IN ('r', 'p') OR relpersistence = 't' OR c.oid < 16384
        THEN 'is not an ordinary table: copy its data to one'
      WHEN relkind = 'r' AND NOT relispartition
        AND EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent))
        THEN 'uses inheritance: use declarative partitioning'
      WHEN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = c.oid)
        THEN 'is written by a subscription, which fires no statement triggers: follow the publisher'
      END) reasons(reason)
    WHERE c.oid = ANY (ARRAY(SELECT unnest(p2pcache.family_of(rel)))) AND reason IS NOT NULL);
END $$;

-- Why a write of a relation could be missed, with the remedy, or null.
CREATE OR REPLACE FUNCTION p2pcache.why_untracked(rel oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN coalesce(p2pcache.why_unwatchable(rel), CASE
    WHEN p2pcache.missing_triggers(p2pcache.root_of(rel), p2pcache.active_spec(rel)) = '{}'
      THEN NULL
    WHEN NOT p2pcache.is_watched(rel) THEN rel::regclass || ' is not watched'
    WHEN p2pcache.active_spec(rel) IS NULL
      THEN rel::regclass || ' was replaced by a copy, or its triggers were dropped'
    ELSE rel::regclass || ' has a trigger that was disabled, dropped or renamed'
    END || format(': run SELECT p2pcache.watch(%L)', rel::regclass));
END $$;

-- Whether a role sees all rows of a table, whatever its policies are. This is the rule of the
-- server's check_enable_rls.
CREATE OR REPLACE FUNCTION p2pcache.is_exempt(role oid, rel oid) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN EXISTS (
    SELECT FROM pg_class c, pg_roles r WHERE c.oid = rel AND r.oid = role
      AND (NOT relrowsecurity OR rolsuper OR rolbypassrls
        OR (pg_has_role(role, relowner, 'USAGE') AND NOT relforcerowsecurity)));
END $$;

-- The watched tables. missing has watched columns that were renamed or dropped. Until the next
-- watch, each write of such a table invalidates all of it.
CREATE OR REPLACE FUNCTION p2pcache.list_watches()
RETURNS TABLE (rel regclass, columns text[], missing text[], problem text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$
  SELECT root::regclass, watched,
    ARRAY(SELECT unnest(watched)
      EXCEPT SELECT attname::text FROM pg_attribute WHERE attrelid = root
      EXCEPT SELECT name FROM p2pcache.key_columns(root)),
    p2pcache.why_untracked(root)
  FROM p2pcache.watched_roots() root, LATERAL (
    SELECT ARRAY(SELECT jsonb_array_elements_text(
      coalesce(p2pcache.active_spec(root), p2pcache.remembered_spec(root))->'columns'))
  ) lists(watched)
$$;

-- Replacing the view would wait for a running pg_dump.
IF pg_catalog.to_regclass('p2pcache.watches') IS NULL THEN
  CREATE VIEW p2pcache.watches AS SELECT * FROM p2pcache.list_watches();
END IF;

-- Masks of columns
--
-- A change and a shape each have a mask, and the change affects the shape if these overlap.
--   bit 0         rows were inserted or deleted; each shape has it
--   bits 1 to 61  a column; see Thresholds in triggers.sql
--   bit 62        any other column
--
-- An ordinary table numbers its columns by their positions. So one trigger function serves all
-- tables with the same spec, and DDL cannot outdate it. The partitions of a table may order their
-- columns differently, so its spec lists the names.

-- The bits of a table's columns. A virtual column has all, because triggers do not see its value.
CREATE OR REPLACE FUNCTION p2pcache.column_masks(rel oid)
RETURNS TABLE (number int2, name text, mask int8)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  is_partitioned constant bool := pg_partition_root(rel) IS NOT NULL;
  compared constant text[] :=
    ARRAY(SELECT jsonb_array_elements_text(p2pcache.active_spec(rel)->'compared'));
BEGIN
  RETURN QUERY SELECT attnum, attname::text,
    CASE WHEN attgenerated = 'v' THEN -1 ELSE 1::int8 << least(62,
      CASE WHEN is_partitioned THEN array_position(compared, attname::text)
        ELSE row_number() OVER (ORDER BY attnum)::int END) END
  FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped;
END $$;

-- How values of a type are compared. gtsvector stands for a missing column: it has no input.
CREATE OR REPLACE FUNCTION p2pcache.comparison_for(example anyelement) RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN CASE
    WHEN pg_typeof(example) = 'gtsvector'::regtype THEN 'none'
    WHEN pg_typeof(example) = ANY ('{text,varchar}'::regtype[]) THEN 'text'
    WHEN pg_typeof(example) = ANY ('{bool,int2,int4,int8,uuid,date,timestamp,timestamptz}'::regtype[])
      THEN 'value'
    ELSE 'bytes' END;
END $$;

-- The next three functions have no SET clause, so that the planner inlines them. The triggers fix
-- the search_path.

CREATE OR REPLACE FUNCTION p2pcache.values_differ(old anyelement, new anyelement) RETURNS bool
LANGUAGE sql STABLE AS 'SELECT old IS DISTINCT FROM new';

CREATE OR REPLACE FUNCTION p2pcache.texts_differ(old anyelement, new anyelement) RETURNS bool
LANGUAGE sql STABLE AS 'SELECT octet_length(old) > 65536 OR old COLLATE "C" IS DISTINCT FROM new';

-- Returns a mask if a value has changed, and else 0. Equality is not enough: some types have none,
-- and 1.0 equals 1.00. Comparing the bytes costs six times as much, so the planner chooses by the
-- type. It can, because the inner CASE is a constant. A large value would have to be read and
-- decompressed, so it counts as changed. Only a text tells its size before compression.
CREATE OR REPLACE FUNCTION p2pcache.if_changed(old anyelement, new anyelement, mask int8)
RETURNS int8 LANGUAGE sql STABLE AS $$
  SELECT CASE WHEN CASE p2pcache.comparison_for(CASE WHEN false THEN old END)
    WHEN 'none' THEN false
    WHEN 'value' THEN p2pcache.values_differ(old, new)
    WHEN 'text' THEN p2pcache.texts_differ(old, new)
    ELSE pg_column_size(old) > 32768 OR record_image_ne(ROW(old), ROW(new))
  END THEN mask ELSE 0 END
$$;

-- The SQL for the mask of the columns that differ in two rows, with the SQL for some other bits.
-- It nests to the right, so that the planner removes the columns that do not exist.
CREATE OR REPLACE FUNCTION p2pcache.code_for_mask(old text, new text, columns text[], other text)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT concat(
    string_agg(format('p2pcache.if_changed(%1$s.%3$s, %2$s.%3$s, %4$s) | (',
      old, new, p2pcache.code_for_column(name, NULL), 1::int8 << i::int), '' ORDER BY i),
    other, repeat(')', count(*)::int))
  FROM unnest(columns) WITH ORDINALITY listed(name, i)
$$;

-- The parts of a query that compares the first columns of a table. padding follows r.* in the
-- select lists of the subqueries o and n, and names are the aliases of these columns.
CREATE OR REPLACE FUNCTION p2pcache.code_for_positions(
  width int, OUT padding text, OUT names text, OUT mask text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT repeat(', NULL::gtsvector', width + 1),
    format('"%s", "#other"', array_to_string(aliases, '", "')),
    p2pcache.code_for_mask('o', 'n', aliases, $code$
      CASE p2pcache.comparison_for(CASE WHEN false THEN o."#other" END)
        WHEN 'none' THEN 0 ELSE 1::int8 << 62 END$code$)
  FROM (SELECT ARRAY(SELECT '##' || generate_series(1, width))) list(aliases)
$$;

-- The trigger functions
--
-- Each spec has its own functions, because dynamic SQL would be planned at each write. So has each
-- operation, because PL/pgSQL prepares each condition again in each transaction.
--
-- The code of an operation sets the variable changed to the keys of a row of p2pcache.changes. It
-- leaves that null for all rows, and returns if nothing has changed. Each expression costs a
-- microsecond or two, so the code may exit the block find_keys as soon as changed is final.
--
-- It must never fail a writer: if a watched column was renamed or dropped, it invalidates all rows.
-- Only reads are in its exception blocks, because a write there would take a transaction id for
-- each statement. testdata/triggers.golden.sql shows the generated code.
--
-- Thresholds. They trade the cost of a write against needless reloads, and cause no stale read.
--    20  narrow width: the columns that an update compares first. Each session plans that query, at
--        a cost that grows with its width, so only a wider table gets one of the mask width.
--    61  mask width: the columns that have a bit of their own in an int8. The other three bits are
--        for inserts and deletes, for all further columns, and for the sign.
--   400  bulk size: from so many old and new rows, a statement records the distinct values of each
--        key, and from so many values "*". That bounds the size of a change.
--   200  row limit: the updated rows that reach the bulk size, because each is an old and a new
--        one. A row trigger also records so many rows of a statement and a partition one by one.
--   997  pruning interval: about one change in so many prunes, which bounds p2pcache.changes even
--        if no member polls. It is prime, so that this also holds for a clock with coarse ticks.

-- The SQL for the first element of the keys of an update, which has its mask.
CREATE OR REPLACE FUNCTION p2pcache.code_for_header(spec jsonb, mask text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('ARRAY[(%s)::text%s]', mask, repeat($code$, ''$code$, count(*)::int - 1))
  FROM p2pcache.keys_of(spec)
$$;

-- The PL/pgSQL that records the keys of some rows, or from the bulk size their distinct values.
CREATE OR REPLACE FUNCTION p2pcache.code_for_rows(spec jsonb, rows text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
      BEGIN
        changed := ARRAY(SELECT %s FROM %s r LIMIT 400);
        IF cardinality(changed) = 0 THEN
          RETURN NULL;
        ELSIF array_length(changed, 1) = 400 THEN
          EXECUTE %L INTO changed USING changed;
          is_partial := '*' = ANY (changed);
        END IF;
      EXCEPTION WHEN OTHERS THEN
        changed := NULL;
      END;$code$,
    p2pcache.code_for_row_keys(spec), rows, p2pcache.code_for_distinct_keys(spec, rows))
$$;

-- The PL/pgSQL that handles an update of one row in a single query. It fails for any other number.
-- If the table needs a greater width, the planner reduces the result to null.
CREATE OR REPLACE FUNCTION p2pcache.code_for_one_pair(spec jsonb, width int) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
        SELECT CASE WHEN %5$s THEN ARRAY[%1$s, o."#keys", n."#keys"] END INTO STRICT changed
        FROM (SELECT %2$s, r.* %3$s FROM old_rows r) o("#keys", %4$s),
          (SELECT %2$s, r.* %3$s FROM new_rows r) n("#keys", %4$s);$code$,
    p2pcache.code_for_header(spec, mask), p2pcache.code_for_row_keys(spec), padding, names,
    CASE width WHEN 61 THEN 'true'
      ELSE $code$p2pcache.comparison_for(CASE WHEN false THEN o."#other" END) = 'none'$code$ END)
  FROM p2pcache.code_for_positions(width)
$$;

-- The PL/pgSQL that finds the mask of up to 100,001 rows, and the numbers of those that differ.
--
-- Any pairing of old and new rows is correct: if no pair differs in some columns, the table has the
-- same values in these as before. A FULL JOIN is never a nested loop, which would take quadratic
-- time once the session has planned it for a few rows.
CREATE OR REPLACE FUNCTION p2pcache.code_for_many_pairs(width int) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
          SELECT count(*), bit_or(bits), array_agg(number) FILTER (WHERE bits <> 0)
          INTO pairs, mask, differing FROM (
            SELECT o."#row", %1$s
            FROM
              (SELECT row_number() OVER (), r.* %2$s FROM old_rows r LIMIT 100001) o("#row", %3$s)
            FULL JOIN
              (SELECT row_number() OVER (), r.* %2$s FROM new_rows r LIMIT 100001) n("#row", %3$s)
              ON o."#row" = n."#row"
            OFFSET 0) compared(number, bits);$code$, mask, padding, names)
  FROM p2pcache.code_for_positions(width)
$$;

-- The PL/pgSQL that sets the variable mask for an update of several rows. If fewer than the row
-- limit differ, it also records these.
CREATE OR REPLACE FUNCTION p2pcache.code_for_update_of_many(spec jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
        DECLARE
          pairs int;
          differing int8[];
        BEGIN%s
          IF pairs <= 100000 AND mask >= 1::int8 << 62 THEN%s
          END IF;
          IF pairs > 100000 THEN
            mask := NULL;
          ELSIF mask = 0 THEN
            RETURN NULL;
          ELSIF cardinality(differing) < least(pairs, 200) THEN
            changed := %s || ARRAY(
              SELECT %s FROM (
                SELECT row_number() OVER () "#row", * FROM old_rows
                UNION ALL SELECT row_number() OVER (), * FROM new_rows) r
              WHERE "#row" = ANY (differing));
          END IF;
        EXCEPTION WHEN OTHERS THEN
          mask := NULL;
        END;$code$,
    p2pcache.code_for_many_pairs(20), p2pcache.code_for_many_pairs(61),
    p2pcache.code_for_header(spec, 'mask'), p2pcache.code_for_row_keys(spec))
$$;

-- The PL/pgSQL for an update. It tries the narrow width, and then the mask width: see Thresholds.
-- If the comparison fails, as it does for a virtual column, the change has its keys but no mask.
CREATE OR REPLACE FUNCTION p2pcache.code_for_update(spec jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
      BEGIN%s
        EXIT find_keys WHEN changed[1][1] <> '0';
        IF changed IS NULL THEN%s
          EXIT find_keys WHEN changed[1][1] <> '0';
        END IF;
        RETURN NULL;
      EXCEPTION
      WHEN no_data_found THEN
        RETURN NULL;
      WHEN too_many_rows THEN%s
      WHEN OTHERS THEN
        changed := NULL;
      END;
      IF changed IS NULL THEN%s
        IF changed IS NOT NULL AND mask IS NOT NULL THEN
          changed := %s || changed;
        END IF;
      END IF;$code$,
    p2pcache.code_for_one_pair(spec, 20), p2pcache.code_for_one_pair(spec, 61),
    p2pcache.code_for_update_of_many(spec),
    p2pcache.code_for_rows(spec, '(SELECT * FROM old_rows UNION ALL SELECT * FROM new_rows)'),
    p2pcache.code_for_header(spec, 'mask'))
$$;

-- The PL/pgSQL with which a row trigger begins. It counts the rows of the client's statement in a
-- setting. Up to the row limit (see Thresholds), it records each row, and then the keys that all
-- further rows share, and "*" for the others. A second setting has that record, or is empty once no
-- key is left. A rollback to a savepoint undoes the settings together with the records.
CREATE OR REPLACE FUNCTION p2pcache.code_for_row_count() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT $code$
      counter text := 'p2pcache.statement_of_' || TG_RELID::text;
      statement text := encode(timestamptz_send(statement_timestamp()), 'hex');
      counted text;
      earlier int; -- null for the first row
      shared text[];
    BEGIN
      IF starts_with(current_setting(counter, true), statement) THEN
        earlier := split_part(current_setting(counter), ' ', 2)::int;
        IF earlier > 200 THEN
          shared := nullif(current_setting(counter || '_keys', true), '');
          IF shared IS NULL THEN
            RETURN NULL;
          END IF;
        ELSE
          counted := set_config(counter, statement || ' ' || (earlier + 1)::text, true);
          IF earlier = 200 THEN
            counted := set_config(counter || '_keys', '', true);
          END IF;
        END IF;
      ELSE
        counted := set_config(counter, statement || ' 1', true);
      END IF;$code$
$$;

-- If a column of the spec was dropped or renamed, all columns count as changed. Each assignment
-- leaves changed with keys that cover the write, so an error in a later one needs no handling.
CREATE OR REPLACE FUNCTION p2pcache.code_for_row(spec jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format($code$
      DECLARE
        r ALIAS FOR NEW;
        old_keys text[];
      BEGIN
        IF TG_OP = 'INSERT' THEN
          changed := ARRAY[%1$s];
        ELSE
          DECLARE
            r ALIAS FOR OLD;
          BEGIN
            old_keys := %1$s;
          END;
          IF TG_OP = 'DELETE' THEN
            changed := ARRAY[old_keys];
          ELSE
            changed := ARRAY[old_keys, %1$s];
            IF coalesce(earlier, 0) < 200 THEN
              changed := %3$s || changed;
              EXIT find_keys;
            END IF;
          END IF;
        END IF;
        EXIT find_keys WHEN coalesce(earlier, 0) < 200;

        changed := shared || changed;
        changed := ARRAY[ARRAY[%2$s]];
        IF changed = shared THEN
          RETURN NULL;
        END IF;
        is_partial := '*' = ANY (changed);
        counted := set_config(counter || '_keys',
          CASE WHEN '*' <> ANY (changed) THEN changed::text ELSE '' END, true);
      EXCEPTION WHEN OTHERS THEN
        NULL;
      END;$code$,
    p2pcache.code_for_row_keys(spec),
    string_agg(format($code$
      CASE WHEN changed[1][%1$s] = ALL (changed[:][%1$s:%1$s]) THEN changed[1][%1$s] ELSE '*' END
    $code$, number), ', ' ORDER BY number),
    p2pcache.code_for_header(spec, p2pcache.code_for_mask('OLD', 'NEW',
      ARRAY(SELECT jsonb_array_elements_text(spec->'compared') LIMIT 61), '1::int8 << 62')))
  FROM (SELECT number FROM p2pcache.keys_of(spec) UNION SELECT 1) numbers
$$;

-- Creates or updates a trigger function, and returns its name.
--
-- The SET clauses are costly, but qualified names cannot take the place of the first one: the
-- queries would be planned again whenever a writer changes its search_path.
--
-- The clock decides which writes prune (see Thresholds), because random() and nextval have state
-- that the writer could notice. A session keeps the plans of its first update. If that has many
-- rows, JIT would compile the joins again in each later one.
CREATE OR REPLACE FUNCTION p2pcache.define_trigger_function(spec jsonb, op text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $define$
DECLARE
  name text := format('p2pcache.note_%s_%s', op, left(encode(sha256(jsonb_send(spec)), 'hex'), 24));
  body text := format($body$
    #variable_conflict use_variable
    DECLARE
      changed text[];
      mask int8;
      is_partial bool;
    %s
      <<find_keys>>
      BEGIN%s
        IF is_partial THEN
          INSERT INTO p2pcache.changes (rel, keys) VALUES (TG_RELID, changed);
          changed := NULL;
        END IF;
      END find_keys;
      INSERT INTO p2pcache.changes (rel, keys) VALUES (TG_RELID, changed);
      IF date_part('microseconds', clock_timestamp())::int %% 997 = 0 THEN
        PERFORM p2pcache.prune_changes(5000);
      END IF;
      RETURN NEW; -- it is ignored, and unlike NULL needs no evaluation
    END $body$,
    CASE op WHEN 'row' THEN p2pcache.code_for_row_count() ELSE 'BEGIN' END,
    CASE op
      WHEN 'insert' THEN p2pcache.code_for_rows(spec, 'new_rows')
      WHEN 'delete' THEN p2pcache.code_for_rows(spec, 'old_rows')
      WHEN 'update' THEN p2pcache.code_for_update(spec)
      WHEN 'row' THEN p2pcache.code_for_row(spec)
      ELSE '' END);
BEGIN
  -- Unlike a query, this sees the last commit in any isolation level.
  IF coalesce(strpos(pg_get_functiondef(to_regprocedure(name || '()')), body), 0) = 0 THEN
    EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql '
      'SECURITY DEFINER SET search_path = pg_catalog, pg_temp %s AS %L',
      name, CASE op WHEN 'update' THEN 'SET jit = off' END, body);
    PERFORM p2pcache.adopt_function(to_regprocedure(name || '()'));
  END IF;
  RETURN name;
END $define$;

-- Above READ COMMITTED it does nothing, because its snapshot may lack the triggers of others.
CREATE OR REPLACE FUNCTION p2pcache.drop_unused_trigger_functions() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE unused regprocedure;
BEGIN
  FOR unused IN
    SELECT p.oid FROM pg_proc p
    WHERE starts_with(proname, 'note_') AND pronamespace = 'p2pcache'::regnamespace
      AND prorettype = 'trigger'::regtype
      AND current_setting('transaction_isolation') = 'read committed'
      AND NOT EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = p.oid OFFSET 0)
  LOOP
    EXECUTE format('DROP FUNCTION %s', unused);
  END LOOP;
END $$;

-- watch, unwatch and uninstall

-- Whether this transaction makes others wait for a table. Other calls of watch do not count.
CREATE OR REPLACE FUNCTION p2pcache.blocks_others() RETURNS bool
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (
    SELECT FROM pg_locks
    WHERE CASE WHEN NOT granted AND locktype <> 'advisory' AND mode <> 'ShareUpdateExclusiveLock'
      THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END)
$$;

-- Takes advisory lock 1, and locks a table with its partitions. The session's lock_timeout limits
-- the whole call.
--
-- A request for a lock blocks all writers that come after it. So it gives up soon and tries again,
-- each time for a little longer. That also releases the locks that it has got so far, before a
-- writer or a migration that takes them in another order is aborted for a deadlock.
--
-- Earlier locks of the transaction cannot be released. If these block others, pauses would prolong
-- that, and hide a deadlock from the server. Then it fails if it may, and otherwise just waits.
CREATE OR REPLACE FUNCTION p2pcache.lock_family(root regclass, mode text, may_fail bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  session_timeout constant text := current_setting('lock_timeout');
  budget constant interval := nullif(session_timeout::interval, '0');
  deadline constant timestamptz := clock_timestamp() + budget;
  patience_ms int := least(50, extract(epoch FROM budget) * 1000);
  is_blocking bool := false;
BEGIN
  LOOP
    BEGIN
      -- This mode blocks no writer. Waiting for it cancels an autovacuum, which short waits do not.
      EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', root);
      IF NOT is_blocking THEN
        PERFORM set_config('lock_timeout', patience_ms::text, true);
      END IF;
      PERFORM pg_advisory_xact_lock(1882353763, 1);
      EXECUTE format('LOCK TABLE %s IN %s MODE', root, mode);
      PERFORM set_config('lock_timeout', session_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      is_blocking := p2pcache.blocks_others();
      IF (is_blocking AND may_fail)
        OR clock_timestamp() + patience_ms * interval '3 ms' > deadline THEN
        RAISE;
      END IF;
    END;
    IF NOT is_blocking THEN
      PERFORM pg_sleep(2 * patience_ms / 1000.0);
    END IF;
    patience_ms := patience_ms + 50;
  END LOOP;
END $$;

-- The spec that a table has after a watch of more keys. Each of these is an array of columns, which
-- are also watched singly.
CREATE OR REPLACE FUNCTION p2pcache.spec_with(root oid, more jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    WITH old(spec) AS (
      VALUES (p2pcache.active_spec(root)), (p2pcache.remembered_spec(root))
    ), watchable AS (
      SELECT number, name, form, EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = root AND contype = 'p' AND number = ANY (conkey)
      ) AS is_primary FROM p2pcache.key_columns(root)
    ), watched AS (
      SELECT * FROM watchable
      WHERE is_primary OR more @> jsonb_build_array(jsonb_build_array(name))
        OR EXISTS (SELECT FROM old WHERE spec->'columns' ? name)
    ), keys(key, rank) AS (
      SELECT jsonb_agg(name ORDER BY number), 1 FROM watched WHERE is_primary
      UNION SELECT (SELECT jsonb_agg(name ORDER BY number) FROM watched WHERE key ? name), 2
      FROM jsonb_array_elements(more) key
      UNION SELECT key, 2 FROM old, jsonb_array_elements(spec->'keys') key
      WHERE key <@ (SELECT jsonb_agg(name) FROM watched))
    SELECT jsonb_strip_nulls(jsonb_build_object(
      'columns', ARRAY(SELECT name FROM watched ORDER BY number),
      'keys', ARRAY(SELECT key FROM keys WHERE jsonb_array_length(key) > 1
        GROUP BY key ORDER BY min(rank), key DESC),
      'forms', (SELECT jsonb_object_agg(name, form) FROM watched WHERE form IS NOT NULL),
      'compared', (SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
        WHERE attrelid = root AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
          AND pg_partition_root(root) IS NOT NULL))));
END $$;

CREATE OR REPLACE FUNCTION p2pcache.remember_spec(root oid, spec jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE reminder constant text := p2pcache.reminder_of(root);
BEGIN
  IF spec IS NOT DISTINCT FROM p2pcache.remembered_spec(root) THEN
    RETURN;
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  EXECUTE format('CREATE OR REPLACE FUNCTION %s RETURNS jsonb LANGUAGE sql STABLE '
    'SET search_path = pg_catalog, pg_temp AS %L', reminder, format(
      $body$SELECT %L::jsonb->'spec'$body$,
      jsonb_build_object('table', root::regclass, 'spec', spec)));
  PERFORM p2pcache.adopt_function(reminder::regprocedure);
END $$;

-- Remembers the watches of some tables that have triggers under a new name: they were renamed,
-- copied with their schema, or watched in revision 1. Analyses call it, so it never waits or fails.
CREATE OR REPLACE FUNCTION p2pcache.remember_new_names(rels oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
DECLARE rel oid;
BEGIN
  FOREACH rel IN ARRAY rels LOOP
    CONTINUE WHEN p2pcache.root_of(rel) <> rel OR p2pcache.remembered_spec(rel) IS NOT NULL;
    CONTINUE WHEN p2pcache.active_spec(rel) IS NULL;
    PERFORM p2pcache.remember_spec(rel, p2pcache.active_spec(rel));
  END LOOP;
EXCEPTION WHEN OTHERS THEN
  RETURN;
END $$;

-- Drops the triggers that a family does not need. Unlike CREATE TRIGGER, that would wait for
-- readers, such as pg_dump. So it leaves them to the next watch if the table is in use.
CREATE OR REPLACE FUNCTION p2pcache.drop_surplus_triggers(root regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '20ms' AS $$
DECLARE surplus record;
BEGIN
  IF NOT EXISTS (SELECT FROM p2pcache.surplus_triggers(root))
    OR p2pcache.missing_triggers(root, p2pcache.active_spec(root)) <> '{}' THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_family(root, 'ACCESS EXCLUSIVE', may_fail => true);
  FOR surplus IN SELECT * FROM p2pcache.surplus_triggers(root) LOOP
    EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', surplus.name, surplus.rel::regclass);
  END LOOP;
  PERFORM p2pcache.drop_unused_trigger_functions();
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
  RETURN;
END $$;

-- Gives a family the triggers that it needs for some more keys. It takes no lock if it has
-- nothing to change.
CREATE OR REPLACE FUNCTION p2pcache.set_triggers(root regclass, more jsonb, may_fail bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  wanted jsonb := p2pcache.spec_with(root, more);
  missing text;
  name name;
BEGIN
  IF p2pcache.missing_triggers(root, wanted) = '{}' THEN
    PERFORM p2pcache.remember_spec(root, wanted);
    RETURN;
  END IF;
  PERFORM p2pcache.require_owner();
  PERFORM p2pcache.lock_family(root, 'SHARE ROW EXCLUSIVE', may_fail);

  wanted := p2pcache.spec_with(root, more); -- another watch may have added columns
  FOREACH missing IN ARRAY p2pcache.missing_triggers(root, wanted) LOOP
    -- A row trigger has a unique name, because a table with the same one could not be attached.
    name := coalesce(
      (SELECT min(t.name) FROM p2pcache.triggers_on(ARRAY[root::oid]) t WHERE t.op = missing),
      'p2pcache_' || CASE missing WHEN 'row' THEN 'rows_of_' || root::oid ELSE missing END);
    EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s EXECUTE FUNCTION %s(%L)', name,
      format(CASE missing
        WHEN 'insert' THEN 'INSERT ON %s REFERENCING NEW TABLE new_rows'
        WHEN 'update' THEN 'UPDATE ON %s REFERENCING OLD TABLE old_rows NEW TABLE new_rows'
        WHEN 'delete' THEN 'DELETE ON %s REFERENCING OLD TABLE old_rows'
        WHEN 'truncate' THEN 'TRUNCATE ON %s'
        WHEN 'row' THEN 'INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW' END, root),
      p2pcache.define_trigger_function(wanted, missing), wanted);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', root, name);
  END LOOP;
  PERFORM p2pcache.remember_spec(root, wanted);
  PERFORM p2pcache.drop_unused_trigger_functions();
END $$;

-- set_triggers for a table that is watched already. Members call watch at each start, which must
-- not fail or wait because of a table whose queries can run uncached.
CREATE OR REPLACE FUNCTION p2pcache.repair_triggers(root regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE session_timeout constant text := current_setting('lock_timeout');
BEGIN
  IF session_timeout = '0' THEN
    PERFORM set_config('lock_timeout', '2s', true);
  END IF;
  PERFORM p2pcache.set_triggers(root, '[]', may_fail => true);
  PERFORM set_config('lock_timeout', session_timeout, true);
EXCEPTION WHEN lock_not_available OR deadlock_detected OR insufficient_privilege THEN
  RAISE WARNING 'cannot repair the watch of %: %', root, SQLERRM
    USING HINT = 'Its queries may run uncached until the next watch.';
END $$;

CREATE OR REPLACE FUNCTION p2pcache.check_columns(root regclass, columns text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE col text;
BEGIN
  FOR col IN SELECT unnest(columns) EXCEPT SELECT name FROM p2pcache.key_columns(root) LOOP
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = root AND attname = col) THEN
      RAISE undefined_column USING MESSAGE = format('%s has no column %L', root, col);
    END IF;
    RAISE WARNING 'queries that filter % by % depend on the whole table', root, quote_ident(col)
      USING DETAIL = 'Only stored columns of these types can be watched: integers, text, varchar, '
        'citext, uuid, boolean, date, bytea and enums. So can lower(column) of a text.';
  END LOOP;
END $$;

-- If it adds nothing to an earlier watch, it only warns of what it cannot repair.
CREATE OR REPLACE FUNCTION p2pcache.watch_keys(root regclass, more jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF p2pcache.is_watched(root)
    AND p2pcache.spec_with(root, more) = p2pcache.spec_with(root, '[]') THEN
    PERFORM p2pcache.repair_triggers(root);
  ELSE
    PERFORM p2pcache.set_triggers(root, more, may_fail => false);
  END IF;
  PERFORM p2pcache.drop_surplus_triggers(root);
END $$;

-- Watches a table, its primary key, and more columns, which also form a key together. Columns that
-- are watched stay so.
CREATE OR REPLACE FUNCTION p2pcache.watch(rel regclass, VARIADIC columns text[] DEFAULT '{}')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  root constant regclass := p2pcache.root_of(rel);
  obstacle constant text := p2pcache.why_unwatchable(root);
BEGIN
  IF rel IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'the table to watch is null';
  END IF;
  IF obstacle IS NOT NULL AND NOT p2pcache.is_watched(root) THEN
    RAISE wrong_object_type USING MESSAGE = obstacle;
  END IF;
  IF obstacle IS NOT NULL THEN
    RAISE WARNING '%', obstacle;
  END IF;
  IF (SELECT relkind NOT IN ('r', 'p') FROM pg_class WHERE oid = root) THEN
    RETURN;
  END IF;
  PERFORM p2pcache.check_columns(root, columns);
  PERFORM p2pcache.watch_keys(root, jsonb_build_array(coalesce(columns, '{}')));
END $$;

-- Drops the triggers of a family, and what remembers its watch.
CREATE OR REPLACE FUNCTION p2pcache.drop_watch(rel oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  root constant regclass := p2pcache.root_of(rel);
  t record;
BEGIN
  IF EXISTS (SELECT FROM p2pcache.triggers_on(p2pcache.family_of(root))) THEN
    PERFORM p2pcache.lock_family(root, 'ACCESS EXCLUSIVE', may_fail => false);
  END IF;
  PERFORM pg_advisory_xact_lock(1882353763, 1);
  FOR t IN SELECT * FROM p2pcache.triggers_on(p2pcache.family_of(root)) WHERE NOT is_inherited LOOP
    EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', t.name, t.rel::regclass);
  END LOOP;
  FOR t IN
    SELECT to_regprocedure(p2pcache.reminder_of(part)) AS reminder
    FROM unnest(p2pcache.family_of(root)) part
  LOOP
    CONTINUE WHEN t.reminder IS NULL;
    EXECUTE format('DROP FUNCTION %s', t.reminder);
  END LOOP;
  PERFORM p2pcache.drop_unused_trigger_functions();
END $$;

CREATE OR REPLACE FUNCTION p2pcache.unwatch(rel regclass) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE exclusion constant text := p2pcache.exclusion_of(rel);
BEGIN
  PERFORM p2pcache.drop_watch(rel);
  IF exclusion IS NOT NULL AND pg_has_role(p2pcache.owner(), 'USAGE') THEN
    EXECUTE format('CREATE OR REPLACE FUNCTION %s RETURNS text LANGUAGE sql STABLE '
      'SET search_path = pg_catalog, pg_temp AS %L', exclusion, format('SELECT %L', rel));
    PERFORM p2pcache.adopt_function(exclusion::regprocedure);
  END IF;
END $$;

-- These procedures lock one table at a time. They commit, so they cannot have a fixed search_path.

-- Repairs the triggers of all watched tables.
CREATE OR REPLACE PROCEDURE p2pcache.repair() LANGUAGE plpgsql AS $$
DECLARE root pg_catalog.oid;
BEGIN
  FOREACH root IN ARRAY ARRAY(SELECT p2pcache.watched_roots()) LOOP
    PERFORM p2pcache.watch(root);
    COMMIT;
  END LOOP;
END $$;

-- Unwatches all tables, after which DROP SCHEMA p2pcache CASCADE locks nothing that a writer uses.
CREATE OR REPLACE PROCEDURE p2pcache.uninstall() LANGUAGE plpgsql AS $$
DECLARE root pg_catalog.oid;
BEGIN
  FOREACH root IN ARRAY ARRAY(SELECT p2pcache.watched_roots()) LOOP
    PERFORM p2pcache.drop_watch(root);
    COMMIT;
  END LOOP;
END $$;

-- watch_all

-- The keys by which queries probably look up the rows of a table: the columns of its indexes, and
-- of its foreign keys. Those of each index or foreign key also form a key together.
CREATE OR REPLACE FUNCTION p2pcache.indexed_keys(root oid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN (
    WITH watchable AS (
      SELECT w.number, w.name, a.attname FROM p2pcache.key_columns(root) w
      JOIN pg_attribute a ON a.attrelid = root AND a.attnum = abs(w.number)
    ), indexed AS (
      SELECT indexrelid, name
      FROM pg_index, generate_series(1, indnkeyatts) i, watchable
      WHERE indrelid = root AND (number = indkey[i - 1]
        OR number < 0 AND pg_get_indexdef(indexrelid, i, true)
          IN (format('lower(%I)', attname), format('lower(%I::text)', attname)))
    ), keys(key) AS (
      SELECT jsonb_agg(name) FROM indexed GROUP BY indexrelid
      UNION SELECT jsonb_agg(name) FROM pg_constraint c, watchable
      WHERE conrelid = root AND contype = 'f' AND number = ANY (conkey) GROUP BY c.oid)
    SELECT coalesce(jsonb_agg(key), '[]') FROM keys);
END $$;

CREATE OR REPLACE FUNCTION p2pcache.watch_schemas(schemas name[])
RETURNS TABLE (rel regclass, skipped text) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$ BEGIN
  FOR rel IN
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = ANY (schemas) AND nspname <> 'p2pcache' AND c.oid >= 16384
      AND relkind IN ('r', 'p', 'f', 'm') AND NOT relispartition AND relpersistence <> 't'
    ORDER BY c.oid
  LOOP
    skipped := p2pcache.why_unwatchable(rel);
    IF skipped IS NULL THEN
      BEGIN
        PERFORM p2pcache.watch_keys(rel, p2pcache.indexed_keys(rel));
      EXCEPTION
        WHEN insufficient_privilege OR lock_not_available OR deadlock_detected OR undefined_table THEN
          skipped := format('%s: %s', rel, SQLERRM);
      END;
    END IF;
    IF skipped IS NOT NULL THEN
      RAISE WARNING 'p2pcache.watch_all has skipped a table: %', skipped;
    END IF;
    RETURN NEXT;
  END LOOP;
END $$;

-- Watches the tables in the search_path, with their indexed and foreign key columns. It returns
-- each table, and why it has skipped that one, or null. It has no SET clause, because it reads the
-- caller's search_path.
CREATE OR REPLACE FUNCTION p2pcache.watch_all() RETURNS TABLE (rel regclass, skipped text)
LANGUAGE sql AS 'SELECT * FROM p2pcache.watch_schemas(pg_catalog.current_schemas(false))';

-- The name of the function that says that a table was unwatched on purpose: see reminder_of.
CREATE OR REPLACE FUNCTION p2pcache.exclusion_of(rel oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT replace(p2pcache.reminder_of(p2pcache.root_of(rel)), '.watched_', '.excluded_')
$$;

-- The tables whose triggers watch_schemas would change, except those that were unwatched. This is
-- for programs that watch by themselves.
CREATE OR REPLACE FUNCTION p2pcache.tables_to_watch(schemas name[]) RETURNS SETOF oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET jit = off AS $$ BEGIN
  RETURN QUERY SELECT rel FROM (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = ANY (schemas) AND nspname <> 'p2pcache' AND c.oid >= 16384
      AND relkind IN ('r', 'p') AND NOT relispartition ORDER BY c.oid OFFSET 0) tables(rel)
  WHERE p2pcache.why_unwatchable(rel) IS NULL
    AND (p2pcache.is_watched(rel) OR to_regprocedure(p2pcache.exclusion_of(rel)) IS NULL)
    AND p2pcache.missing_triggers(rel, p2pcache.spec_with(rel, p2pcache.indexed_keys(rel))) <> '{}';
END $$;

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

-- Pruning
--
-- Changes stay for a minute, or until 20,000 newer ones exist. Then a sweep over the pages of the
-- table deletes them. Each step has a bound, however many dead rows an old transaction keeps from
-- VACUUM. A scan of the index would have none, because it cannot skip their entries.
--
-- A sweep notes the tables of the rows that it deletes, so a poll that comes too late invalidates
-- only these.

-- Whether more than some changes were committed after a snapshot. It counts only between the open
-- transactions, each of which may have millions.
CREATE OR REPLACE FUNCTION p2pcache.has_changes_after(since pg_snapshot, more_than int) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  current constant pg_snapshot := pg_current_snapshot();
  own constant xid8 := pg_current_xact_id_if_assigned();
BEGIN
  RETURN EXISTS (
    WITH bounds(xid) AS (
      SELECT pg_snapshot_xip(current) UNION SELECT pg_snapshot_xmax(current) UNION SELECT own
    ), gaps(low, high) AS (SELECT lag(xid, 1, '0') OVER (ORDER BY xid), xid FROM bounds)
    SELECT FROM gaps, LATERAL (
      SELECT FROM p2pcache.changes WHERE xid > low AND xid < high AND xid >= pg_snapshot_xmax(since)
      ORDER BY xid LIMIT more_than + 1) later
    UNION ALL
    SELECT FROM pg_snapshot_xip(since) open, LATERAL (
      SELECT FROM p2pcache.changes
      WHERE xid = open AND pg_visible_in_snapshot(open, current) AND open IS DISTINCT FROM own
      LIMIT more_than + 1) were_open
    OFFSET more_than);
END $$;

-- What pruning has to do next: "repair" its state, "sweep", "advance" to the mark, or null.
CREATE OR REPLACE FUNCTION p2pcache.next_pruning_step() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE state record;
BEGIN
  SELECT *, count(*) OVER () INTO state FROM p2pcache.pruning LIMIT 1;
  IF NOT FOUND OR state.count > 1 OR state.server <> p2pcache.server() THEN
    RETURN 'repair';
  ELSIF (SELECT last_value >= 0 FROM p2pcache.pruning_page) THEN
    RETURN 'sweep';
  ELSIF state.marked_at < clock_timestamp() - interval '1 minute' THEN
    RETURN CASE WHEN p2pcache.has_changes_after(state.pruned, 0) THEN 'advance' END;
  END IF;
  RETURN CASE WHEN p2pcache.has_changes_after(state.mark, 20000) THEN 'advance' END;
END $$;

-- Deletes at most some rows from a tenth as many pages. The caller holds lock 2.
CREATE OR REPLACE FUNCTION p2pcache.sweep(most_rows int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  pruned constant pg_snapshot := (SELECT p.pruned FROM p2pcache.pruning p);
  pages constant int8 := pg_relation_size('p2pcache.changes') / current_setting('block_size')::int;
  first_page constant int8 := (SELECT least(last_value, pages) FROM p2pcache.pruning_page);
  next_page int8 := first_page + most_rows / 10 + 1;
  low constant tid := format('(%s,0)', first_page);
  high constant tid := format('(%s,0)', next_page);
  doomed tid[];
BEGIN
  -- A visible row of a future transaction comes from a dump of another server.
  doomed := ARRAY(
    SELECT ctid FROM p2pcache.changes
    WHERE ctid >= low AND ctid < high AND xid <> '0' AND (pg_visible_in_snapshot(xid, pruned)
      OR xid > greatest(pg_snapshot_xmax(pg_current_snapshot()), pg_current_xact_id_if_assigned()))
    LIMIT most_rows);
  WITH deleted AS (
    DELETE FROM p2pcache.changes WHERE ctid = ANY (doomed) RETURNING rel, xid
  ), latest(rel, xid) AS (
    SELECT rel, max(xid) FROM deleted WHERE pg_visible_in_snapshot(xid, pruned) GROUP BY rel
  ), updated AS (
    UPDATE p2pcache.pruned_tables t SET xid = greatest(t.xid, latest.xid)
    FROM latest WHERE t.rel = latest.rel RETURNING t.rel)
  INSERT INTO p2pcache.pruned_tables SELECT * FROM latest WHERE rel NOT IN (SELECT rel FROM updated);
  IF cardinality(doomed) = most_rows THEN
    next_page := (doomed[most_rows]::text::point)[0];
  END IF;
  PERFORM setval('p2pcache.pruning_page', CASE WHEN next_page < pages THEN next_page ELSE -1 END);
END $$;

-- Takes one step of pruning. Writers call it too, so it never fails and hardly waits.
--
-- It does nothing above READ COMMITTED, where it could cause serialization failures. Nor does it in
-- a long transaction, which would keep all others from pruning until its end.
CREATE OR REPLACE FUNCTION p2pcache.prune_changes(most_rows int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10ms'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_tidscan = on SET enable_indexscan = on SET jit = off AS $$
DECLARE step text;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed'
    OR clock_timestamp() > transaction_timestamp() + interval '1 second' THEN
    RETURN;
  END IF;
  IF p2pcache.next_pruning_step() IS NULL THEN
    RETURN;
  END IF;
  IF NOT pg_try_advisory_xact_lock(1882353763, 2) THEN
    RETURN;
  END IF;

  step := p2pcache.next_pruning_step();
  IF step = 'repair' THEN
    -- If the row of this server is gone, the epoch has ended, which invalidates all.
    DELETE FROM p2pcache.pruned_tables
    WHERE NOT EXISTS (SELECT FROM p2pcache.pruning WHERE server = p2pcache.server());
    WITH old AS (DELETE FROM p2pcache.pruning WHERE true RETURNING *)
    INSERT INTO p2pcache.pruning (server, pruned, mark, marked_at)
    VALUES (p2pcache.server(), coalesce(
        (SELECT pruned FROM old WHERE server = p2pcache.server() ORDER BY marked_at DESC LIMIT 1),
        '1:1:'),
      pg_current_snapshot(), clock_timestamp());
  ELSIF step = 'advance' THEN
    UPDATE p2pcache.pruning
    SET pruned = mark, mark = pg_current_snapshot(), marked_at = clock_timestamp() WHERE true;
    DELETE FROM p2pcache.pruned_tables
    WHERE rel > 1 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = rel OFFSET 0);
  END IF;
  IF step IN ('repair', 'advance') THEN
    PERFORM setval('p2pcache.pruning_page', 0);
  END IF;
  IF step IS NOT NULL THEN
    PERFORM p2pcache.sweep(most_rows);
  END IF;
EXCEPTION
  WHEN lock_not_available THEN
    RETURN;
  WHEN OTHERS THEN
    RAISE WARNING 'p2pcache cannot prune its changes: %', SQLERRM;
END $$;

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

-- Tables with cluster tags
--
-- The values of memo have tags that the cluster keeps. Only the changes of their tables are
-- invalidated there, and only these make a write through sqlcache wait for the cluster. A row of
-- p2pcache.tagged has one of these states:
--   current  a Load has read the table
--   earlier  one may have: the table was analyzed before the list was complete
--   retired  its values are outdated, but the cluster may not have invalidated them yet
--
-- A row whose rel is 0 says that the list is complete. Without it, all tables count as tagged.

CREATE OR REPLACE FUNCTION p2pcache.tagged_tables(
  OUT rels oid[], OUT is_complete bool, OUT has_outdated bool)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  SELECT coalesce(array_agg(rel) FILTER (WHERE rel <> 0), '{}'), bool_or(rel = 0) IS TRUE,
    bool_or(state <> 'current') IS TRUE
  INTO rels, is_complete, has_outdated FROM p2pcache.tagged;
END $$;

-- Fills the list after an upgrade, or after a tool has emptied it.
CREATE OR REPLACE FUNCTION p2pcache.complete_tagged() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF EXISTS (SELECT FROM p2pcache.tagged WHERE rel = 0) THEN
    RETURN;
  END IF;
  PERFORM p2pcache.lock_objects();
  INSERT INTO p2pcache.tagged
  SELECT rel, CASE rel WHEN 0 THEN 'current' ELSE 'earlier' END
  FROM (SELECT rel FROM p2pcache.shapes UNION SELECT 0 EXCEPT SELECT rel FROM p2pcache.tagged) missing;
  PERFORM p2pcache.note_new_state();
END $$;

-- The rows that the shapes of an analysis need. Each shape has the field isTagged.
CREATE OR REPLACE FUNCTION p2pcache.unrecorded_tagged(shapes jsonb) RETURNS SETOF p2pcache.tagged
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN QUERY SELECT DISTINCT s.rel, 'current'::text
  FROM jsonb_to_recordset(shapes) s(rel oid, "isTagged" bool)
  WHERE "isTagged" AND NOT EXISTS (
    SELECT FROM p2pcache.tagged t WHERE t.rel = s.rel AND state = 'current' OFFSET 0);
END $$;

-- The caller holds lock 3.
CREATE OR REPLACE FUNCTION p2pcache.record_tagged(shapes jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  WITH needed AS (SELECT * FROM p2pcache.unrecorded_tagged(shapes)),
  replaced AS (DELETE FROM p2pcache.tagged WHERE rel IN (SELECT rel FROM needed))
  INSERT INTO p2pcache.tagged SELECT * FROM needed;
END $$;

-- Outdates the values and analyses of the tables in the state earlier, and returns the retired
-- tables. The caller has the cluster poll, and then forgets them.
CREATE OR REPLACE FUNCTION p2pcache.retire_tagged() RETURNS oid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$
DECLARE used p2pcache.objects[];
BEGIN
  PERFORM p2pcache.lock_objects();
  used := ARRAY(
    SELECT o FROM p2pcache.objects o JOIN p2pcache.tagged ON rel = id
    WHERE kind = 'relation' AND state = 'earlier');
  IF cardinality(used) > 0 THEN
    PERFORM p2pcache.note_redefinition(used);
  END IF;
  UPDATE p2pcache.tagged SET state = 'retired' WHERE state = 'earlier';
  RETURN ARRAY(SELECT rel FROM p2pcache.tagged WHERE state = 'retired');
END $$;

CREATE OR REPLACE FUNCTION p2pcache.forget_retired(rels oid[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' AS $$ BEGIN
  PERFORM p2pcache.lock_objects();
  DELETE FROM p2pcache.tagged WHERE rel = ANY (rels) AND state = 'retired';
  PERFORM p2pcache.note_new_state();
END $$;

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

-- Polls
--
-- A full poll calls maintain, and then news_after. If the first has written something, the second
-- needs another transaction, whose snapshot includes that. Other polls call only news_after.
--
-- Their lock_timeout is below the default deadlock_timeout. So if a tool truncates the schema's
-- tables in another order, the poll fails and not the tool.

-- Takes advisory lock 4, and returns whether it has. A backend that hangs must not stop all polls.
CREATE OR REPLACE FUNCTION p2pcache.await_turn() RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$ BEGIN
  PERFORM pg_advisory_xact_lock(1882353763, 4);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END $$;

-- Compares the catalog. With must_tidy, it also starts an epoch if necessary, and prunes. It
-- returns for how many microseconds before the call DDL may be unnoticed: less than max_age, or 0.
--
-- Members share a comparison that has found no difference, so the work does not grow with their
-- number. It serves all that accept its age, and all that have called before it began. Of two that
-- end while a member waits, the second is such a one, whatever happens to the clock.
CREATE OR REPLACE FUNCTION p2pcache.maintain(max_age int8, must_tidy bool DEFAULT true) RETURNS int8
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  earlier constant int8 := (SELECT last_value FROM p2pcache.comparisons);
  compared_at constant int8 := (SELECT last_value FROM p2pcache.compared_at);
  now constant int8 := extract(epoch FROM clock_timestamp()) * 1000000;
  is_recent constant bool := now >= compared_at AND now - compared_at < max_age;
  has_turn bool;
  began int8;
BEGIN
  IF NOT is_recent THEN
    has_turn := p2pcache.await_turn();
  END IF;
  IF must_tidy THEN
    PERFORM p2pcache.ensure_epoch();
    PERFORM p2pcache.complete_tagged();
  END IF;
  IF is_recent THEN
    RETURN now - compared_at;
  END IF;
  IF (SELECT last_value FROM p2pcache.comparisons) >= earlier + 2 THEN
    RETURN 0;
  END IF;

  began := extract(epoch FROM clock_timestamp()) * 1000000;
  PERFORM p2pcache.compare_catalog();
  IF has_turn AND pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM setval('p2pcache.comparisons', last_value + 1) FROM p2pcache.comparisons;
    PERFORM setval('p2pcache.compared_at', began);
  END IF;
  IF must_tidy THEN
    PERFORM p2pcache.prune_changes(50000);
    PERFORM p2pcache.upgrade_objects();
  END IF;
  RETURN 0;
END $$;

-- The rows of the transactions that are visible now, and were not in a snapshot. A partition has
-- the OID of its root. The function has no SET clause, so that the planner inlines it.
CREATE OR REPLACE FUNCTION p2pcache.written_after(since pg_snapshot) RETURNS SETOF p2pcache.changes
LANGUAGE sql STABLE AS $$
  SELECT xid, coalesce(pg_partition_root(rel)::oid, rel), keys FROM (
    SELECT * FROM p2pcache.changes
    WHERE xid >= pg_snapshot_xmax(since) AND xid < pg_snapshot_xmax(pg_current_snapshot())
    UNION ALL
    SELECT * FROM p2pcache.changes WHERE xid = ANY (ARRAY(
      SELECT open FROM pg_snapshot_xip(since) open
      WHERE pg_visible_in_snapshot(open, pg_current_snapshot())))) written
$$;

-- Returns the rows of written_after. A table counts as whole if more than 100,000 of its rows were
-- written, which bounds the work of a poll. So does one whose changes may have been pruned.
CREATE OR REPLACE FUNCTION p2pcache.changes_after(since pg_snapshot, pruned pg_snapshot)
RETURNS p2pcache.changes[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  news constant p2pcache.changes[] := ARRAY(SELECT w FROM p2pcache.written_after(since) w LIMIT 100);
  first_missed xid8;
  whole oid[];
BEGIN
  IF pruned IS NULL AND cardinality(news) < 100 THEN
    RETURN news;
  END IF;
  first_missed := least(pg_snapshot_xmax(since),
    (SELECT min(open) FROM pg_snapshot_xip(since) open WHERE pg_visible_in_snapshot(open, pruned)));
  whole := ARRAY(
    SELECT coalesce(pg_partition_root(rel)::oid, rel) FROM p2pcache.pruned_tables
    WHERE pruned IS NOT NULL AND xid >= first_missed
    UNION SELECT rel FROM p2pcache.written_after(since) WHERE rel > 1
    GROUP BY rel HAVING sum(coalesce(array_length(keys, 1), 1)) > 100000);
  RETURN ARRAY(
    SELECT (NULL, rel, NULL)::p2pcache.changes FROM unnest(whole) rel
    UNION ALL SELECT w FROM p2pcache.written_after(since) w WHERE rel <> ALL (whole));
END $$;

-- Whether some changes have at most 100 rows, and all keys of these.
CREATE OR REPLACE FUNCTION p2pcache.has_few_rows(news p2pcache.changes[]) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  change p2pcache.changes;
  total int := 0;
BEGIN
  FOREACH change IN ARRAY news LOOP
    total := total + array_length(change.keys, 1);
    IF (total <= 100 AND '*' <> ALL (change.keys)) IS NOT TRUE THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END $$;

-- The same tags as those of tags_of_rows, if has_few_rows holds. That is so for most polls, which
-- would spend more time on starting the executor for the general query than on all else.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_few_rows(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT DISTINCT concat(s.rel, '/', s.id, CASE WHEN s.key > 0 THEN
      '/' || left(encode(sha256(convert_to(value, getdatabaseencoding())), 'hex'), 16) END) COLLATE "C"
    FROM unnest(news) n, LATERAL (SELECT * FROM p2pcache.shapes WHERE rel = n.rel OFFSET 0) s,
      unnest(CASE WHEN s.key > 0 THEN keys[:][s.key:s.key] ELSE '{=}' END) value
    WHERE n.rel > 1 AND strpos(value, '=') > 0
      AND s.mask & CASE WHEN keys[1][1] ~ '^[0-9]+$' THEN keys[1][1]::int8 ELSE -1 END <> 0);
END $$;

-- The tags that some changes of tables invalidate: "OID/SHAPE" for all values of a shape, and
-- "OID/SHAPE/HASH" for those with a value of its key or its scope. The shapes with the most keys
-- count as whole, so that at most 20,000 keys are left.
--
-- A load reads its data only once its shapes are committed. So a snapshot that has a change which
-- the load has missed has its shapes too.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_rows(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    WITH masked AS (
      SELECT rel, keys, CASE WHEN keys[1][1] ~ '^[0-9]+$' THEN keys[1][1]::int8 ELSE -1 END AS mask
      FROM unnest(news) WHERE rel > 1
    ), touched AS (
      SELECT s.rel, s.id, s.key, s.scope, s.mask, is_whole OR s.key = 0 AS is_whole
      FROM (
        SELECT rel, bit_or(mask) FILTER (WHERE keys IS NOT NULL) AS mask,
          count(*) FILTER (WHERE keys IS NULL) > count(*) FILTER (WHERE '*' = ANY (keys)) AS is_whole
        FROM masked GROUP BY rel) t,
        LATERAL (SELECT * FROM p2pcache.shapes WHERE rel = t.rel OFFSET 0) s
      WHERE is_whole OR s.mask & t.mask <> 0
    ), by_mask AS (
      -- Shapes with the same key share this step.
      SELECT rel, key, scope, mask, array_agg(value) AS keys, bool_or(value = '*') AS has_all FROM (
        SELECT k.rel, k.key, k.scope, value COLLATE "C", bit_or(m.mask) AS mask
        FROM (SELECT DISTINCT rel, key, scope FROM touched WHERE NOT is_whole) k
        JOIN masked m USING (rel), unnest(CASE
          WHEN k.scope > 0 AND '*' = ANY (m.keys[:][k.key:k.key]) THEN m.keys[:][k.scope:k.scope]
          ELSE m.keys[:][k.key:k.key] END) value
        WHERE value = '*' OR strpos(value, '=') > 0 GROUP BY 1, 2, 3, 4) distinct_values
      GROUP BY rel, key, scope, mask
    ), hits AS (
      SELECT s.rel, s.id, s.key, s.scope, s.mask,
        CASE WHEN NOT bool_or(has_all) THEN sum(cardinality(keys)) END AS count
      FROM touched s JOIN by_mask b USING (rel, key, scope)
      WHERE s.mask & b.mask <> 0 GROUP BY 1, 2, 3, 4, 5
    ), bounded AS MATERIALIZED (
      SELECT *, count IS NULL OR sum(count) OVER (ORDER BY count, rel, id) > 20000 AS is_whole
      FROM hits)
    SELECT concat(rel, '/', id) FROM touched WHERE is_whole
    UNION ALL SELECT concat(rel, '/', id) FROM bounded WHERE is_whole
    UNION ALL SELECT concat(rel, '/', id, '/',
      left(encode(sha256(convert_to(unnest(keys), getdatabaseencoding())), 'hex'), 16))
    FROM bounded s JOIN by_mask b USING (rel, key, scope)
    WHERE NOT is_whole AND s.mask & b.mask <> 0);
END $$;

-- The tags "q/ID" of the analyses that some changes have outdated.
CREATE OR REPLACE FUNCTION p2pcache.tags_of_analyses(news p2pcache.changes[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT 'q/' || unnest(keys[2:]) FROM unnest(news) WHERE rel = 1
    UNION SELECT 'q/' || analysis FROM p2pcache.analyses
    WHERE EXISTS (SELECT FROM unnest(news) WHERE rel = 1 AND keys IS NULL));
END $$;

-- The layout of a table: the part of p2pcache.current_definition that has its columns and triggers.
-- The function has no SET clause, so that the planner inlines it. Its callers fix the search_path.
--
-- The masks and keys of a change are numbered by the layout at the time of the write, and those of
-- a shape by the recorded one. DDL shifts these numbers before the catalog is compared. It locks
-- out the writers, so a snapshot that has a later change has the DDL too.
CREATE OR REPLACE FUNCTION p2pcache.layout_of(rel oid) RETURNS TABLE (layout text)
LANGUAGE sql STABLE AS $$
  SELECT concat_ws(' ',
    ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = rel AND attnum > 0 ORDER BY attnum), '{}',
    ARRAY(SELECT xmin FROM pg_trigger
      WHERE tgrelid = rel AND starts_with(tgname, 'p2pcache_') ORDER BY tgname))
$$;

-- Those of some tables whose layout is not the recorded one.
CREATE OR REPLACE FUNCTION p2pcache.with_other_layouts(rels oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT id FROM p2pcache.objects, p2pcache.layout_of(id)
    WHERE kind = 'relation' AND id = ANY (rels) AND strpos(definition, layout) = 0);
END $$;

-- What the transactions after a snapshot invalidate. If reset is not null, it says why all must be
-- invalidated. ddl names an object whose DDL is among them. If the epoch is null, the result is
-- void, and the member calls maintain.
--
-- The reader is "cluster" or "sync" for a poll that invalidates cluster tags, and "instance" for
-- one of sqlcache. For Sync, the tag "OID" of each untracked table counts too. Its values are not
-- cached, but a later Get could otherwise share a load that has begun before the Sync.
--
-- state and tables are for rows_after. Some members of revision 3 use no lease without
-- allowsLeases.
CREATE OR REPLACE FUNCTION p2pcache.news_after(since pg_snapshot, reader text) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms' SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET jit = off AS $$
DECLARE
  current constant pg_snapshot := pg_current_snapshot();
  tagged constant record := p2pcache.tagged_tables();
  is_all_tagged constant bool := NOT tagged.is_complete;
  has_tagged constant bool := is_all_tagged OR tagged.rels <> '{}';
  missed pg_snapshot; -- what was pruned, unless the member has read all of that
  news p2pcache.changes[] := '{}';
  tagged_news p2pcache.changes[] := '{}';
  rels oid[];
  shifted oid[];
  epoch record;
  tags text[];
  reset text;
  ddl text;
  instances jsonb;
  state text;
  tables jsonb;
BEGIN
  IF pg_snapshot_xmax(since) > pg_snapshot_xmax(current) THEN
    reset := 'the database has gone back in time';
  ELSIF since::text <> current::text THEN
    SELECT pruned INTO missed FROM p2pcache.pruning WHERE server = p2pcache.server()
      AND (pg_snapshot_xmax(since) < pg_snapshot_xmax(pruned) OR EXISTS (
        SELECT FROM pg_snapshot_xip(since) open WHERE pg_visible_in_snapshot(open, pruned)));
    news := p2pcache.changes_after(since, missed);
  END IF;

  IF missed IS NOT NULL THEN
    -- Pruning leaves no trace of the ids of outdated analyses.
    IF EXISTS (SELECT FROM unnest(news) WHERE rel <= 1 AND keys IS NULL) THEN
      reset := 'changes were pruned before a member has read them';
    END IF;
  END IF;
  IF has_tagged OR reader <> 'instance' THEN
    tagged_news := ARRAY(
      SELECT n FROM unnest(news) n WHERE is_all_tagged OR rel <= 1 OR rel = ANY (tagged.rels));
  END IF;
  IF reader <> 'instance' THEN
    news := tagged_news;
  END IF;

  IF reset IS NULL AND cardinality(news) > 0 THEN
    SELECT min(keys[1]) FILTER (WHERE rel = 0),
      min(coalesce(keys[1], 'the schema p2pcache')) FILTER (WHERE rel = 1)
    INTO reset, ddl FROM unnest(news);
    rels := ARRAY(SELECT DISTINCT rel FROM unnest(news) WHERE rel > 1);
    shifted := p2pcache.with_other_layouts(rels);
    IF shifted <> '{}' THEN
      news := news || ARRAY(SELECT (NULL, unnest(shifted), NULL)::p2pcache.changes);
    END IF;
    IF p2pcache.has_few_rows(news) THEN
      tags := p2pcache.tags_of_few_rows(news);
    ELSE
      tags := p2pcache.tags_of_rows(news);
    END IF;
    IF ddl IS NOT NULL THEN
      tags := tags || p2pcache.tags_of_analyses(news);
    END IF;
  END IF;
  IF reader = 'sync' THEN
    tags := tags || ARRAY(SELECT rel::text FROM p2pcache.untracked);
  END IF;
  IF reader = 'instance' AND NOT is_all_tagged THEN
    state := (SELECT * FROM p2pcache.current_state());
    tables := p2pcache.describe_tables(rels, shifted);
  END IF;
  IF reader <> 'cluster' THEN
    instances := p2pcache.list_instances();
  END IF;

  -- This comes last, because a table may be truncated until this transaction has read it.
  epoch := p2pcache.current_epoch();
  RETURN jsonb_build_object('snapshot', current::text, 'tags', tags, 'reset', reset, 'ddl', ddl,
    'epoch', epoch.id, 'epochAge', epoch.age_seconds,
    'state', state, 'tables', tables, 'instances', instances, 'allowsLeases', true,
    'hasTagged', has_tagged, 'changesTagged', cardinality(tagged_news) > 0,
    'canRetire', tagged.has_outdated);
END $$;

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

-- Ownership and privileges
--
-- The owner of p2pcache.changes owns everything, and the SECURITY DEFINER functions run as that
-- role. Everybody may execute the functions, so USAGE on the schema decides who can call them.

CREATE OR REPLACE FUNCTION p2pcache.owner() RETURNS regrole
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT relowner::regrole FROM pg_class WHERE oid = 'p2pcache.changes'::regclass
$$;

CREATE OR REPLACE FUNCTION p2pcache.require_owner() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF NOT pg_has_role(p2pcache.owner(), 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = format(
      'only the owner of the schema p2pcache may watch: run GRANT %s TO %I',
      p2pcache.owner(), current_user);
  END IF;
END $$;

-- Gives a function to the owner. Even a trigger function needs the grant, because the creator of a
-- partition must be allowed to execute the triggers that it inherits.
CREATE OR REPLACE FUNCTION p2pcache.adopt_function(function regprocedure) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  -- Each statement keeps a lock, and a transaction has room for only some thousands.
  IF EXISTS (SELECT FROM pg_proc WHERE oid = function AND proowner <> p2pcache.owner()) THEN
    EXECUTE format('ALTER ROUTINE %s OWNER TO %s', function, p2pcache.owner());
  END IF;
  IF NOT has_function_privilege('public', function, 'EXECUTE') THEN
    EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', function);
  END IF;
END $$;

-- Gives a new schema to the owner of the database if a member of that role has installed it. The
-- member may be a short-lived login, whose successor could not use the schema. A superuser keeps
-- it, because the owner of the trigger functions can run code in the sessions of all writers.
CREATE OR REPLACE FUNCTION p2pcache.set_initial_owner(old_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  owner constant regrole := (SELECT datdba FROM pg_database WHERE datname = current_database());
BEGIN
  IF old_tables = '{}' AND pg_has_role(owner, 'USAGE')
    AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
    EXECUTE format('ALTER SCHEMA p2pcache OWNER TO %s', owner);
    EXECUTE format('ALTER TABLE p2pcache.changes OWNER TO %s', owner);
  END IF;
EXCEPTION WHEN insufficient_privilege THEN
  RETURN;
END $$;

-- Replaces what default privileges have made of the new tables and functions. Roles that can read
-- the old tables, such as that of backups, can read the new ones too.
--
-- The last grants are for a script that gives all tables to another role, but not the functions,
-- which then still run as the former owner. Nobody can use a grant without USAGE on the schema.
CREATE OR REPLACE FUNCTION p2pcache.set_initial_privileges(old_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  rel regclass;
  grantee text;
BEGIN
  FOR rel IN
    SELECT oid FROM pg_class
    WHERE relnamespace = 'p2pcache'::regnamespace AND relkind <> 'i' AND oid <> ALL (old_tables)
  LOOP
    FOR grantee IN
      SELECT DISTINCT CASE acl.grantee WHEN 0 THEN 'PUBLIC' ELSE acl.grantee::regrole::text END
      FROM pg_class, aclexplode(relacl) acl WHERE oid = rel
    LOOP
      EXECUTE format('REVOKE ALL ON %s FROM %s', rel, grantee);
    END LOOP;
    EXECUTE format('GRANT ALL ON %s TO %s', rel, p2pcache.owner());
    FOR grantee IN
      SELECT acl.grantee::regrole FROM pg_class, aclexplode(relacl) acl
      WHERE oid = 'p2pcache.changes'::regclass AND oid = ANY (old_tables)
        AND privilege_type = 'SELECT' AND acl.grantee <> 0
    LOOP
      EXECUTE format('GRANT SELECT ON %s TO %s', rel, grantee);
    END LOOP;
  END LOOP;

  GRANT SELECT ON p2pcache.watches TO PUBLIC;
  GRANT INSERT ON p2pcache.changes TO PUBLIC;
  IF p2pcache.owner() = (SELECT datdba FROM pg_database WHERE datname = current_database()) THEN
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA p2pcache TO pg_database_owner;
    GRANT SELECT, UPDATE ON ALL SEQUENCES IN SCHEMA p2pcache TO pg_database_owner;
  END IF;
END $$;

-- Restores the rules above. It changes nothing if they hold. Each run of this script calls it, and
-- a member's start must not fail because its role cannot repair them.
CREATE OR REPLACE FUNCTION p2pcache.repair_privileges() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
  owner constant regrole := p2pcache.owner();
  rel regclass;
  function regprocedure;
BEGIN
  IF NOT has_schema_privilege(owner, 'p2pcache', 'USAGE')
    OR NOT has_schema_privilege(owner, 'p2pcache', 'CREATE') THEN
    EXECUTE format('GRANT USAGE, CREATE ON SCHEMA p2pcache TO %s', owner);
  END IF;
  FOR rel IN
    SELECT oid FROM pg_class
    WHERE relnamespace = 'p2pcache'::regnamespace AND relkind <> 'i' AND relowner <> owner
  LOOP
    EXECUTE format('ALTER TABLE %s OWNER TO %s', rel, owner);
  END LOOP;
  FOR function IN
    SELECT oid FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace
      AND (proowner <> owner OR NOT has_function_privilege('public', oid, 'EXECUTE'))
  LOOP
    PERFORM p2pcache.adopt_function(function);
  END LOOP;
  IF NOT has_table_privilege('public', 'p2pcache.watches', 'SELECT') THEN
    GRANT SELECT ON p2pcache.watches TO PUBLIC;
  END IF;
EXCEPTION WHEN OTHERS THEN
  RAISE WARNING 'cannot give all of the schema p2pcache to %: %', owner, SQLERRM
    USING HINT = 'Run pgmemo.Schema as a member of both the former and the new owner.';
END $$;

-- The upgrade of earlier revisions

-- Invalidates all values if some may have the tags of revision 1, which no poll produces. These
-- exist if its function poll is installed, or if a row of shapes has the rel 0.
--
-- It also drops the polls of revisions 1 and 2. Members that call them would miss changes or ignore
-- leases, so they must fail.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_polls() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  poll constant regprocedure := to_regprocedure('p2pcache.poll(pg_snapshot, boolean)');
  read_changes constant regprocedure :=
    to_regprocedure('p2pcache.read_changes(pg_snapshot, boolean)');
BEGIN
  DELETE FROM p2pcache.shapes WHERE rel = 0;
  IF FOUND OR strpos(pg_get_functiondef(poll), 'note_ddl') > 0 THEN
    INSERT INTO p2pcache.changes (rel, keys) VALUES (0, '{"the schema p2pcache was upgraded"}');
  END IF;
  IF poll IS NOT NULL THEN
    DROP FUNCTION p2pcache.poll(pg_snapshot, boolean);
  END IF;
  IF read_changes IS NOT NULL THEN
    DROP FUNCTION p2pcache.read_changes(pg_snapshot, boolean);
  END IF;
END $$;

-- Replaces revision 1's primary key of objects, which fails the restore of a dump, by an index.
-- Polls call it, because its lock would stop them for as long as a migration's transaction lasts.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_objects() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  IF to_regclass('p2pcache.objects_pkey') IS NOT NULL THEN
    LOCK TABLE p2pcache.objects NOWAIT;
    ALTER TABLE p2pcache.objects DROP CONSTRAINT IF EXISTS objects_pkey;
    CREATE INDEX IF NOT EXISTS objects_kind_id_path_idx ON p2pcache.objects (kind, id, path);
  END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
  RETURN;
END $$;

-- The partitioned tables that still have the statement triggers of revision 1.
CREATE OR REPLACE FUNCTION p2pcache.outdated_roots() RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN
  RETURN ARRAY(
    SELECT tgrelid FROM pg_trigger WHERE tgname = 'p2pcache_update' AND tgenabled = 'A'
      AND (SELECT relkind = 'p' AND NOT relispartition FROM pg_class WHERE oid = tgrelid));
END $$;

-- Remembers the watches, and updates their trigger functions, which locks no table. Partitioned
-- tables may need other triggers. If one is busy, it is left to the next watch.
CREATE OR REPLACE FUNCTION p2pcache.upgrade_watches() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
DECLARE
  roots constant oid[] := ARRAY(SELECT p2pcache.watched_roots());
  partitioned constant oid[] := p2pcache.outdated_roots();
  session_role constant text := current_setting('role');
BEGIN
  PERFORM p2pcache.define_trigger_function(spec, op)
  FROM (SELECT DISTINCT spec, op FROM p2pcache.triggers_on(roots) WHERE op <> 'renamed') used;
  PERFORM set_config('role', pg_get_userbyid(p2pcache.owner()), true); -- see adopt_function
  PERFORM p2pcache.remember_new_names(roots);
  PERFORM set_config('role', session_role, true);
  PERFORM p2pcache.repair_triggers(root) FROM unnest(partitioned) root;
  PERFORM p2pcache.drop_surplus_triggers(root) FROM unnest(partitioned) root;
END $$;

-- Part of revision 3: the analyses of some of its members call it.
CREATE OR REPLACE FUNCTION p2pcache.has_release5_polls() RETURNS bool
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS 'SELECT false';

  -- Default privileges may deny the functions even to their creator.
  FOR routine IN
    SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = 'p2pcache'::pg_catalog.regnamespace
      AND NOT pg_catalog.has_function_privilege('public', oid, 'EXECUTE')
  LOOP
    EXECUTE pg_catalog.format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', routine);
  END LOOP;
  PERFORM p2pcache.set_initial_owner(old_tables);
  PERFORM p2pcache.repair_privileges();
  PERFORM p2pcache.set_initial_privileges(old_tables);
  PERFORM p2pcache.upgrade_polls();
  PERFORM p2pcache.upgrade_watches();
  PERFORM p2pcache.mark_installed(source);
END $install$;
-- +goose StatementEnd
