package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// See analysis.Clock for why a result is valid within its windows.

var (
	errCostlyWindow = errors.New("finding the times nearest to the clock would read far more rows than the query; add an index on the compared column")
	errNoWindow     = errors.New("cannot determine from the arguments for how long the comparisons with the clock keep their outcomes")
)

// fixedOffset matches the name that the server gives a zone with seconds, and does not accept.
var fixedOffset = regexp.MustCompile(`^<([-+]\d+:\d\d:\d\d)>[-+]\d+:\d\d:[0-5]\d$`)

// windows returns one for each of the query's clocks: see tracking.Query.Times.
func (b *binding) windows(ctx context.Context, times []time.Time, zone string) ([]tracking.Window, error) {
	b.types, b.zone = typeMaps.Get().(*pgtype.Map), fixedOffset.ReplaceAllString(zone, "INTERVAL '$1'")
	defer typeMaps.Put(b.types)
	windows := make([]tracking.Window, len(times))
	for i, at := range times {
		if at.IsZero() {
			continue
		}
		var below, above int64
		for j, boundary := range b.query.Clocks[i].Boundaries {
			down, up, err := b.distances(ctx, boundary, at)
			if err != nil {
				return nil, err
			}
			if j == 0 {
				below, above = down, up
			}
			below, above = min(below, down), min(above, up)
		}
		windows[i] = tracking.Window{First: at.UnixMicro() - max(below-1, 0), Last: at.UnixMicro() + max(above-1, 0)}
	}
	return windows, nil
}

// distances runs a Boundary.
func (b *binding) distances(ctx context.Context, boundary analysis.Boundary, at time.Time) (below, above int64, _ error) {
	args, err := b.boundaryArguments(ctx, boundary, at)
	if err != nil {
		return 0, 0, err
	}
	q := addedQuery{added: tracking.Statement{SQL: boundary.SQL, Args: args}}
	if boundary.IsSkewed {
		q.skewedArgs = args[1:] // the first one has the time
	}
	rows, err := b.selectIfCheap(ctx, q, tagSet{})
	if errors.Is(err, tracking.ErrCostly) {
		return 0, 0, errCostlyWindow
	}
	if _, isRejected := errors.AsType[*pgconn.PgError](err); isRejected { // its text may have an argument
		return 0, 0, errNoWindow
	}
	if err != nil {
		return 0, 0, err
	}
	below, belowErr := strconv.ParseInt(rows[0][0].String, 10, 64)
	above, aboveErr := strconv.ParseInt(rows[0][1].String, 10, 64)
	return below, above, errors.Join(belowErr, aboveErr)
}

func (b *binding) boundaryArguments(ctx context.Context, boundary analysis.Boundary, at time.Time) ([]any, error) {
	texts := make([]*string, 1+len(b.args))
	texts[0] = new(at.UTC().Format("2006-01-02 15:04:05.000000Z")) // a timestamp ignores the zone
	for _, number := range boundary.Params {
		switch arg := b.args[number-1].(type) {
		case nil:
		case string, int64, float64:
			texts[number] = new(fmt.Sprint(arg))
		case time.Duration:
			texts[number] = new(fmt.Sprint(arg.Microseconds(), " microseconds"))
		default:
			return nil, errNoWindow
		}
	}
	array, err := b.types.Encode(pgtype.TextArrayOID, pgx.TextFormatCode, texts, nil)
	if err != nil {
		return nil, err
	}
	inputs, err := b.lookupArguments(ctx, boundary.Inputs)
	if inputs == nil { // no row can match, and none matches a null
		inputs = make([]any, len(boundary.Inputs))
	}
	return append([]any{string(array)}, inputs...), err
}
