-- Describes the relations $1, the functions $2, the types $3 and the collations $4, as the type
-- catalog has them. In JSON, an OID would be a string, so they are cast to int8. This is no
-- function of the schema, because it names tables as the session's search_path does.
SELECT jsonb_build_object(
'relations', (SELECT jsonb_object_agg(c.oid, jsonb_build_object(
  'name', c.oid::regclass::text,
  'qualifiedName', format('%I.%I', nspname, relname),
  'root', coalesce(pg_partition_root(c.oid)::oid, c.oid)::int8,
  'family', p2pcache.family_of(c.oid)::int8[],
  'readsAs', CASE WHEN relkind = 'v' AND NOT EXISTS (
    SELECT FROM pg_options_to_table(reloptions)
    WHERE CASE option_name WHEN 'security_invoker' THEN option_value::bool END
  ) THEN relowner::int8 END,
  'hasRowSecurity', relrowsecurity,
  'view', (SELECT ev_action::text FROM pg_rewrite
    WHERE ev_class = c.oid AND rulename = '_RETURN' AND relkind = 'v'),
  'problem', CASE WHEN relkind <> 'v' THEN p2pcache.why_untracked(c.oid) END,
  'isWatched', p2pcache.is_watched(c.oid),
  'spec', spec,
  'attributes', (SELECT jsonb_object_agg(number, jsonb_build_object(
      'name', name, 'mask', mask, 'identifier', p2pcache.code_for_column(name, NULL),
      'isReadable', has_schema_privilege(n.oid, 'USAGE')
        AND has_column_privilege(c.oid, number, 'SELECT')))
    FROM p2pcache.column_masks(c.oid)),
  'knownMasks', p2pcache.masks_of(p2pcache.root_of(c.oid)),
  'uniques', (SELECT jsonb_agg((indkey::int2[])[0:indnkeyatts - 1]) FROM pg_index
    WHERE indrelid = c.oid AND indisunique AND indpred IS NULL),
  'indexedFirst', (SELECT jsonb_agg(indkey[0]) FROM pg_index
    WHERE indrelid = c.oid AND indisvalid AND indpred IS NULL),
  'columns', (SELECT jsonb_object_agg(number, jsonb_build_object(
      'name', name, 'kind', kind,
      'isWatched', spec->'columns' ? name AND spec->'forms'->>name IS NOT DISTINCT FROM form
        AND NOT EXISTS (SELECT FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic),
      'labels', (SELECT jsonb_object_agg(enumlabel, hashoidextended(oid, 0)::text) FROM pg_enum
        WHERE enumtypid = atttypid),
      'textSQL', p2pcache.code_for_value(name, form),
      'schema', CASE WHEN kind = 'citext' THEN (
        SELECT oprnamespace::regnamespace::text FROM pg_operator
        WHERE oprname = '=' AND oprleft = oprright AND p2pcache.kind_of(oprleft) = 'citext'
        ORDER BY oid LIMIT 1) END,
      'rowsPerValue', (
        SELECT min(reltuples / greatest(n_distinct, -n_distinct * reltuples, 1)) FROM pg_stats
        WHERE schemaname = nspname AND tablename = relname AND pg_stats.attname = name::name),
      'mostRows', (
        SELECT max(reltuples * most_common_freqs[1]) FROM pg_stats
        WHERE schemaname = nspname AND tablename = relname AND pg_stats.attname = name::name)))
    FROM p2pcache.key_columns(c.oid) JOIN pg_attribute ON attrelid = c.oid AND attnum = abs(number))))
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, p2pcache.active_spec(c.oid) spec
  WHERE c.oid = ANY ($1::oid[])),
'functions', (SELECT jsonb_object_agg(p.oid, jsonb_build_object(
  'name', proname, 'volatility', provolatile,
  'isAggregate', prokind = 'a',
  'readsAs', CASE WHEN prosecdef THEN proowner::int8 END,
  'isNative', lanname IN ('c', 'internal') AND NOT EXISTS (
    SELECT FROM pg_aggregate, pg_proc part JOIN pg_language pl ON pl.oid = part.prolang
    WHERE aggfnoid = p.oid AND (part.provolatile <> 'i' OR pl.lanname NOT IN ('c', 'internal'))
      AND part.oid IN (
        aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn)),
  'body', CASE WHEN p.oid >= 16384 THEN prosqlbody::text END,
  'defaults', CASE WHEN p.oid >= 16384 THEN proargdefaults::text END))
  FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid = ANY ($2::oid[])),
'types', (SELECT jsonb_object_agg(t.oid, jsonb_build_object(
  'base', CASE typtype WHEN 'd' THEN typbasetype ELSE t.oid END::int8,
  'kind', coalesce(p2pcache.kind_of(t.oid), (
    SELECT p2pcache.kind_of(e.oid) FROM pg_type e
    WHERE e.oid = t.typelem AND e.typarray = t.oid AND e.typtype <> 'd')),
  'labels', (SELECT jsonb_object_agg(oid, enumlabel) FROM pg_enum WHERE enumtypid = t.oid)))
  FROM pg_type t WHERE oid = ANY ($3::oid[])),
'collations', (SELECT jsonb_object_agg(oid, collisdeterministic)
  FROM pg_collation WHERE oid = ANY ($4::oid[])))::text
