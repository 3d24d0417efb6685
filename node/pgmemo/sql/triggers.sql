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
