-- Says by the name of each table what a write of it may do, as the type Table has it. A name stands
-- for the tables of all schemas, so the result does not depend on a search_path.
WITH RECURSIVE tables AS (
  SELECT oid, relname, relkind, relhasrules, relnamespace FROM pg_class
  WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'f')
), triggers(rel, is_ours) AS (
  SELECT tgrelid, (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid) = 'p2pcache'::regnamespace
  FROM pg_trigger WHERE NOT tgisinternal
), callers AS (
  SELECT classid, objid FROM pg_depend
  WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384
    AND classid = ANY ('{pg_attrdef,pg_constraint,pg_class,pg_type}'::regclass[])
    AND (SELECT probin IS NULL FROM pg_proc WHERE oid = refobjid) -- it is not in C
), reaches(rel, other) AS MATERIALIZED (
  SELECT confrelid, conrelid FROM pg_constraint
  WHERE contype = 'f' AND (confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
  UNION ALL SELECT inhparent, inhrelid FROM pg_inherits
), marks(rel, runs_code) AS (
  (SELECT rel, NOT is_ours FROM triggers
    UNION ALL SELECT oid, true FROM tables
    WHERE relkind IN ('v', 'f') OR relhasrules OR relnamespace = 'p2pcache'::regnamespace
      OR EXISTS (SELECT FROM callers WHERE classid = 'pg_type'::regclass) -- a domain's default
    UNION ALL SELECT CASE classid
      WHEN 'pg_attrdef'::regclass THEN (SELECT adrelid FROM pg_attrdef WHERE oid = objid)
      WHEN 'pg_constraint'::regclass THEN (SELECT conrelid FROM pg_constraint WHERE oid = objid)
      ELSE coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = objid), objid) END, true
    FROM callers)
  UNION SELECT reaches.rel, runs_code FROM marks JOIN reaches ON other = marks.rel)
SELECT coalesce(json_object_agg(relname, described), '{}') FROM (
  SELECT relname, json_build_object(
    'runsCode', bool_or(oid IN (SELECT rel FROM marks WHERE runs_code)),
    'reachesWatched', bool_or(oid IN (SELECT rel FROM marks WHERE NOT runs_code))
  ) AS described FROM tables GROUP BY relname) names
