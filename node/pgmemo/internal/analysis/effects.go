package analysis

import (
	"context"
	_ "embed"
	"encoding/json"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// Effect says what a statement may change besides returning rows. Each includes the ones before it.
type Effect uint8

// The effects.
const (
	NoEffect Effect = iota
	Writes          // rows, and the state of its session
	Anything        // also the catalog
)

// volatileEffects has the built-in volatile functions that run no DDL. The others include
// query_to_xml, which runs any query.
//
// A lock of a session counts as a write. Its holder expects to read what the last one has
// committed, whose invalidation may still be under way.
var volatileEffects = map[string]Effect{
	"random": NoEffect, "gen_random_uuid": NoEffect, "uuidv4": NoEffect, "uuidv7": NoEffect,
	"clock_timestamp": NoEffect, "timeofday": NoEffect, "pg_sleep": NoEffect, "pg_notify": NoEffect,
	"nextval": NoEffect, "currval": NoEffect, "lastval": NoEffect, "pg_is_in_recovery": NoEffect,
	"pg_advisory_xact_lock": NoEffect, "pg_try_advisory_xact_lock": NoEffect,
	"pg_advisory_unlock": NoEffect, "pg_advisory_unlock_all": NoEffect,

	"set_config": Writes, "pg_advisory_lock": Writes, "pg_try_advisory_lock": Writes,
	"pg_advisory_lock_shared": Writes, "pg_try_advisory_lock_shared": Writes,
}

// effect returns that of a refused statement. No DDL outdates a refusal, so whatever DDL can
// redefine counts as writing: views, policies and the functions of users. Even a STABLE function
// can call a volatile one.
func (c *catalog) effect() Effect {
	effect := NoEffect
	for _, r := range c.relations {
		if r.View != "" || r.HasRowSecurity {
			effect = Writes
		}
	}
	for _, tree := range c.trees {
		tree.Walk(func(n *nodetree.Node) bool {
			if n.Kind() == "QUERY" && n.Int("commandType") != selectCommand {
				effect = max(effect, Writes)
			}
			return true
		})
	}
	for oid, f := range c.functions {
		switch known, isKnown := volatileEffects[f.Name]; {
		case f.Volatility == "v" && (oid >= firstUserOID || !isKnown):
			return Anything
		case f.Volatility == "v":
			effect = max(effect, known)
		case oid >= firstUserOID && !f.IsNative:
			effect = max(effect, Writes)
		}
	}
	return effect
}

// namesakesSQL selects the functions of users that have one of the names $1. Extensions such as
// citext and pgcrypto overload built-in functions, so theirs count only if they can run any SQL.
const namesakesSQL = `SELECT proname, provolatile FROM pg_proc p
WHERE proname = ANY ($1::name[]) AND oid >= 16384 AND pronamespace <> 'p2pcache'::regnamespace
  AND (provolatile = 'v' AND probin IS NULL OR NOT EXISTS (SELECT FROM pg_depend
    WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e' OFFSET 0))`

// The functions of extensions are left out, because views such as pg_stat_statements call them.
// A function of a row can be called like a column, as in t.f.
const indirectCallsSQL = `SELECT EXISTS (
  SELECT FROM pg_proc p
  WHERE p.oid >= 16384 AND pronamespace <> 'p2pcache'::regnamespace
    AND NOT EXISTS (SELECT FROM pg_depend
      WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e' OFFSET 0)
    AND (EXISTS (SELECT FROM pg_depend d
        WHERE refclassid = 'pg_proc'::regclass AND refobjid = p.oid AND (
          classid = ANY ('{pg_rewrite,pg_policy,pg_operator,pg_cast}'::regclass[])
          OR (classid = 'pg_constraint'::regclass
            AND (SELECT contypid <> 0 FROM pg_constraint WHERE oid = d.objid))) OFFSET 0)
      OR (pronargs - pronargdefaults <= 1
        AND (SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = p.proargtypes[0])))
) OR EXISTS (
  SELECT FROM (SELECT ev_action::text FROM pg_rewrite WHERE oid >= 16384
    UNION ALL SELECT polqual::text FROM pg_policy) trees (tree)
  WHERE tree ~ (SELECT ':funcid (' || string_agg(oid::text, '|') || ') ' FROM pg_proc
    WHERE proname IN ('set_config', 'query_to_xml', 'pg_advisory_lock', 'pg_try_advisory_lock')))`

//go:embed tables.sql
var tablesSQL string

// Survey says what statements may do beyond what their texts show.
type Survey struct {
	// IsClear is false if some query could have an effect although its text calls only trusted
	// names: through a view, a policy, an operator, a cast, a domain, or a user's function with
	// such a name.
	IsClear bool

	// VolatileNames are the trusted names that a user's volatile function has.
	VolatileNames []string

	Tables map[string]Table // by name, without the schema
}

// Table says what a write of a table may do, including its cascades and its partitions.
type Table struct {
	RunsCode       bool // that of a user, as in a trigger, a rule or a default
	ReachesWatched bool
}

// TakeSurvey reads the whole catalog. trustedNames are those that the caller takes for built-in
// functions when it finds them in a text.
func TakeSurvey(ctx context.Context, conn *pgx.Conn, trustedNames []string) (s Survey, _ error) {
	sql := `WITH namesakes AS (` + namesakesSQL + `)
SELECT json_build_object(
  'isClear', NOT EXISTS (TABLE namesakes) AND NOT (` + indirectCallsSQL + `),
  'volatileNames', (SELECT json_agg(DISTINCT proname) FROM namesakes WHERE provolatile = 'v'),
  'tables', (
` + tablesSQL + `))`
	found, err := transact(ctx, conn, commit, sql, trustedNames)
	if err == nil {
		err = json.Unmarshal(found, &s)
	}
	return s, err
}
