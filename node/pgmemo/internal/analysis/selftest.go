package analysis

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// probes have the scans that a query must give, with the numbers of their restricted columns, and
// then of the used ones. If want begins with "refused", the reason must contain the rest.
var probes = []struct{ sql, want string }{
	{
		`SELECT (SELECT count(*) FROM p2pcache.probe c WHERE c.id = a.id)
		FROM p2pcache.probe_view a LEFT JOIN p2pcache.probe b ON b.name = ANY ($2) AND a.name = 'x'
		WHERE a.id = $1`,
		"[1=$1][1 2] [2=$2[]][2] [1=$1][1]",
	},
	{
		`SELECT FROM p2pcache.probe a RIGHT JOIN (SELECT * FROM p2pcache.probe LIMIT 1) b ON a.name = 'y'
		FULL JOIN p2pcache.probe c ON c.id = b.id AND c.id = 3
		WHERE b.id = 4 AND a.id IN (-5, 5000000000) AND a.ref = '00000000-0000-0000-0000-000000000102'`,
		"[1=-5,5000000000 2=y 3=00000000-0000-0000-0000-000000000102][1 2 3] [][1] [][1]",
	},
	{"SELECT a IS NULL FROM p2pcache.probe a JOIN p2pcache.probe b USING (ref)", "[][0 3] [][3]"},
	{"SELECT id FROM p2pcache.probe WHERE name < now()::text", "refused function now"},
	{"WITH d AS (DELETE FROM p2pcache.probe RETURNING id) SELECT id FROM d", "refused writes"},
}

// SelfTest analyzes some queries whose results are known.
func SelfTest(ctx context.Context, conn *pgx.Conn) error {
	for _, probe := range probes {
		s, err := parse(ctx, conn, probe.sql)
		if err != nil {
			return err
		}
		c, err := readCatalog(ctx, conn, s.tree)
		if err != nil {
			return err
		}
		got := c.refuseCode(s)
		if got == "" {
			got = formatScans(findScans(c, s.tree))
		}
		reason, isRefused := strings.CutPrefix(probe.want, "refused ")
		if isRight := got == probe.want || (isRefused && strings.Contains(got, reason)); !isRight {
			return fmt.Errorf("cannot read the parse trees of this PostgreSQL version: the self-test query %q returned %q, expected %q; upgrade pgmemo", probe.sql, got, probe.want)
		}
	}
	return nil
}

func formatScans(scans []scan) string {
	var all []string
	for _, scan := range scans {
		var columns []string
		for _, number := range slices.Sorted(maps.Keys(scan.allowed)) {
			var values []string
			for _, v := range scan.allowed[number] {
				values = append(values, v.String())
			}
			columns = append(columns, fmt.Sprintf("%d=%s", number, strings.Join(values, ",")))
		}
		all = append(all, fmt.Sprintf("%v%v", columns, scan.used))
	}
	return strings.Join(all, " ")
}

func (v Value) String() string {
	switch {
	case v.IsArray:
		return fmt.Sprintf("$%d[]", v.Param)
	case v.Param > 0:
		return fmt.Sprintf("$%d", v.Param)
	}
	return v.Literal
}
