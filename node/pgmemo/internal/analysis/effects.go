package analysis

import "github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"

// Effect says what a statement may change besides returning rows. Each includes the ones before it.
type Effect uint8

// The effects.
const (
	NoEffect Effect = iota
	Writes          // rows, and the state of its session
	Anything        // also the catalog
)

// harmlessVolatiles are the built-in volatile functions that change nothing that a cached query can
// read. The others include set_config, and query_to_xml, which runs any query.
var harmlessVolatiles = map[string]bool{
	"random": true, "gen_random_uuid": true, "uuidv4": true, "uuidv7": true, "clock_timestamp": true,
	"timeofday": true, "nextval": true, "currval": true, "lastval": true, "pg_sleep": true,
	"pg_advisory_lock": true, "pg_advisory_unlock": true, "pg_advisory_xact_lock": true,
	"pg_try_advisory_lock": true, "pg_try_advisory_xact_lock": true, "pg_notify": true,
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
		switch {
		case f.Volatility == "v" && (oid >= firstUserOID || !harmlessVolatiles[f.Name]):
			return Anything
		case oid >= firstUserOID && !f.IsNative:
			effect = max(effect, Writes)
		}
	}
	return effect
}
