package bench

import (
	"context"
	"encoding/binary"
	"fmt"
	"html"
	"math/rand/v2"
)

const (
	shopCategories = 200
	listLength     = 50 // at the start: products move
	moveEvery      = 10 // updates
)

type product struct {
	ID, Version, Category, Cents int
	Name                         string
}

type list struct {
	Category int
	Version  int // counts the products that have moved here
	Products []product
}

// page is HTML after a head that says what it was made of. The head is the number of sources, and
// the id and version of each: the category, then the products. Each of these numbers has 4 bytes.
// It is a string, so that no system has to decode a hit.
type page string

func (l list) render() page {
	b := make([]byte, 0, 128*(1+len(l.Products)))
	put := func(n int) { b = binary.LittleEndian.AppendUint32(b, uint32(n)) }
	put(1 + len(l.Products))
	put(l.Category)
	put(l.Version)
	for _, p := range l.Products {
		put(p.ID)
		put(p.Version)
	}
	for _, p := range l.Products {
		if p.Category == l.Category { // it may have moved since the query of the list
			b = fmt.Appendf(b, "<li><a href=\"/products/%d\">%s</a> %d.%02d</li>\n", p.ID, html.EscapeString(p.Name), p.Cents/100, p.Cents%100)
		}
	}
	return page(b)
}

func (p page) number(i int) uint32               { return binary.LittleEndian.Uint32([]byte(p[4*i : 4*i+4])) }
func (p page) sources() int                      { return int(p.number(0)) }
func (p page) source(i int) (id, version uint32) { return p.number(1 + 2*i), p.number(2 + 2*i) }

// shopCache caches the products, lists and pages of a shop.
type shopCache interface {
	page(ctx context.Context, category int) (page, error)
	// remove is called when the database has a change.
	remove(ctx context.Context, c change) error
}

// replica is one process of a shop.
type replica struct {
	db     database
	cache  shopCache
	ledger *ledger
}

// ShopSetup says what the replicas of a shop share.
type ShopSetup struct {
	System, IP      string
	Database, Redis string // addresses
	Ledger          string // a file
}

// OpenShop is Open for an App that is a replica of a shop. The keys of its Traffic are categories,
// a Get asks for a page, and a Set updates a product.
func (a *App) OpenShop(s ShopSetup, address *string) (err error) {
	if s.Redis != "" {
		if err := await(Setup{Servers: []string{s.Redis}}.checkServers); err != nil {
			return err
		}
	}
	r := &replica{}
	if r.ledger, err = mapLedger(s.Ledger); err != nil {
		return err
	}
	if r.db, err = openDatabase(s.Database, &r.ledger.reads); err != nil {
		return err
	}
	switch a.replica = r; s.System {
	case p2pcache, memoByTags:
		if err = a.Open(Setup{Client: p2pcache, IP: s.IP}, address); err == nil {
			r.cache, err = newMemoShop(a.client.(*nodeClient).node, r.db, s.System)
		}
	case pgmemoPolling, pgmemoByRows, pgmemoSyncing:
		if err = a.Open(Setup{Client: p2pcache, IP: s.IP}, address); err == nil {
			r.cache, err = newPgmemoShop(a.client.(*nodeClient).node, r.db, s.System)
		}
	case "rueidis":
		r.cache, err = newRueidisShop(s.Redis, r.db)
	default:
		r.cache = newGoRedisShop(s.Redis, r.db, s.System == goRedisTinyLFU)
	}
	return err
}

// GetPages gets the page of each category.
func (a *App) GetPages(_ struct{}, _ *struct{}) error {
	for category := range a.generator.Load().Keys {
		if err := a.replica.get(category); err != nil {
			return err
		}
	}
	return nil
}

// PeerRequests counts the requests that the replica's node has sent for all groups. It is 0 if
// there is no node.
func (a *App) PeerRequests(_ struct{}, count *uint64) error {
	c, ok := a.client.(*nodeClient)
	if !ok {
		return nil
	}
	for _, g := range c.node.Stats().Groups {
		for _, r := range g.PeerRequests {
			*count += r.Count
		}
	}
	return nil
}

// Update makes one update.
func (a *App) Update(u Update, _ *struct{}) error { return a.replica.update(u) }

// get gets a page, and counts it if it is older than an update that had finished before.
func (r *replica) get(category int) error {
	finished := r.ledger.finished.Load()
	p, err := r.cache.page(context.Background(), category)
	if err != nil {
		return err
	}
	if id, _ := p.source(0); int(id) != category {
		return fmt.Errorf("category %d has the page of %d", category, id)
	}
	if r.ledger.isOld(p, finished) {
		r.ledger.oldPages.Add(1)
	}
	return nil
}

func (r *replica) update(u Update) error {
	ctx := context.Background()
	c, err := r.db.update(ctx, u)
	if err != nil {
		return err
	}
	if err := r.cache.remove(ctx, c); err != nil {
		return err
	}
	r.ledger.finish(c)
	return nil
}

// visitor makes one request of a shop at a time.
type visitor struct {
	*generator
	replica  *replica
	requests int
}

func (v *visitor) request() error {
	if v.requests++; rand.IntN(v.Get+v.Set) < v.Get {
		return v.replica.get(v.draw())
	}
	return v.replica.update(Update{Product: rand.IntN(v.Keys * listLength), Moves: rand.IntN(moveEvery) == 0, To: rand.IntN(v.Keys)})
}

func (v *visitor) counts() Tally { return Tally{Operations: v.requests} }
