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
