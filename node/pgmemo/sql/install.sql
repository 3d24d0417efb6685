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
  source constant text := :'checksum';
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

\ir tables.sql

\ir versions.sql

\ir keys.sql

\ir tracking.sql

\ir masks.sql

\ir triggers.sql

\ir watch.sql

\ir watch_all.sql

\ir epochs.sql

\ir pruning.sql

\ir definitions.sql

\ir analyses.sql

\ir tagged.sql

\ir instances.sql

\ir polls.sql

\ir rows.sql

\ir privileges.sql

\ir upgrade.sql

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
