-- Returns the fields of a triggerReport as JSON. The caller puts in the limit.
--
-- The view p2pcache.watches has the same answer, but takes seconds with thousands of tables. So
-- this counts the triggers of all tables at once, and examines only those with an unusual count.
-- OFFSET 0 keeps why_untracked out of the sort, so that its calls end at the limit.
WITH counted AS (
  SELECT tgrelid, count(*) AS total,
    count(*) FILTER (WHERE tgenabled = 'A' AND starts_with(tgname, 'p2pcache_')) AS working,
    count(DISTINCT tgargs) AS specs
  FROM pg_trigger
  WHERE tgfoid IN (SELECT oid FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace)
  GROUP BY tgrelid
), suspects AS (
  SELECT DISTINCT coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN counted ON tgrelid = c.oid
  WHERE relkind IN ('r', 'p', 'f') AND c.oid >= 16384 AND CASE
    -- This is p2pcache.reminder_of, a call of which takes too long for each unwatched table.
    WHEN total IS NULL THEN relkind <> 'f' AND 'watched_' || left(encode(sha256(
      convert_to(jsonb_build_array(nspname, relname)::text, getdatabaseencoding())), 'hex'), 24)
      IN (SELECT proname::text FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace)
    ELSE working <> total OR specs > 1 OR relkind = 'f'
      OR total <> CASE WHEN relispartition THEN 1 WHEN relkind = 'p' THEN 2 ELSE 4 END
      OR c.oid IN (SELECT srrelid FROM pg_subscription_rel)
      OR (relkind = 'r' AND NOT relispartition
        AND c.oid IN (SELECT unnest(ARRAY[inhrelid, inhparent]) FROM pg_inherits))
    END
), lost AS (
  SELECT name, p2pcache.why_unwatchable(root) AS obstacle FROM (
    SELECT root, format('%I.%I', nspname, relname) AS name
    FROM suspects JOIN pg_class c ON c.oid = root JOIN pg_namespace n ON n.oid = relnamespace
    ORDER BY nspname, relname OFFSET 0) sorted
  WHERE p2pcache.why_untracked(root) IS NOT NULL LIMIT $limit)
SELECT jsonb_build_object('snapshot', pg_current_snapshot()::text, 'tables', jsonb_agg(lost)) FROM lost
