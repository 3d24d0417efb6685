package bench

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/scripts/bench/blog"
)

// blogFact names a number that responses show, such as the comments of an article. Writes only add
// to it, so their order does not matter.
type blogFact struct {
	kind   string
	of     string // a slug, a username or a tag
	viewer uint   // 0 if it is the same for all
}

// blogFacts has values, or changes of values.
type blogFacts map[blogFact]int64

const blogFactsSQL = `
SELECT 'articles', '', 0, count(*) FROM articles
UNION ALL SELECT 'exists', slug, 0, 1 FROM articles
UNION ALL SELECT 'author', slug, 0, author_id FROM articles
UNION ALL SELECT 'articles', username, 0, 1 FROM articles JOIN users u ON u.id = author_id
UNION ALL SELECT 'articles', name, 0, 1 FROM article_tags JOIN tags t ON t.id = tag_id
UNION ALL SELECT 'comments', slug, 0, 1 FROM comments JOIN articles a ON a.id = article_id
UNION ALL SELECT 'favorites', slug, 0, 1 FROM favorites JOIN articles a ON a.id = article_id
UNION ALL SELECT 'favorites', username, 0, 1 FROM favorites JOIN users u ON u.id = user_id
UNION ALL SELECT 'is favorite', slug, user_id, 1 FROM favorites JOIN articles a ON a.id = article_id
UNION ALL SELECT 'is followed', username, follower_id, 1 FROM follows JOIN users u ON u.id = author_id`

// readBlogFacts returns the facts of a blog that has served no request yet.
func readBlogFacts(t testing.TB, address string) blogFacts {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, address)
	must(t, err)
	defer conn.Close(ctx)
	facts := blogFacts{}
	var fact blogFact
	var summand int64
	rows, _ := conn.Query(ctx, blogFactsSQL) // rows has the error too
	_, err = pgx.ForEachRow(rows, []any{&fact.kind, &fact.of, &fact.viewer, &summand}, func() error {
		facts[fact] += summand
		return nil
	})
	must(t, err)
	return facts
}

// changesBy returns what a request changes, if it has an effect.
func changesBy(r blog.Request) blogFacts {
	sign := int64(1)
	if r.Action == blog.Unfavorite || r.Action == blog.Unfollow {
		sign = -1
	}
	viewer := usernameOf(r.Viewer)
	switch r.Action {
	case blog.Favorite, blog.Unfavorite:
		return blogFacts{
			{"is favorite", r.Slug, r.Viewer}: sign,
			{"favorites", r.Slug, 0}:          sign,
			{"favorites", viewer, 0}:          sign,
		}
	case blog.Follow, blog.Unfollow:
		return blogFacts{{"is followed", r.Username, r.Viewer}: sign}
	case blog.AddComment:
		return blogFacts{{"comments", r.Slug, 0}: 1}
	case blog.EditArticle:
		return blogFacts{{"revision", r.Slug, 0}: 1}
	case blog.EditUser:
		return blogFacts{{"revision", viewer, 0}: 1}
	case blog.Publish:
		changes := blogFacts{{"exists", r.Slug, 0}: 1, {"articles", "", 0}: 1, {"articles", viewer, 0}: 1}
		for _, tag := range r.Tags {
			changes[blogFact{"articles", tag, 0}] = 1
		}
		return changes
	}
	return nil
}

// shownFact is a value in a response. One response may show a fact several times.
type shownFact struct {
	blogFact
	value int64
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

func shownBy(r blog.Request, response blog.Response) (shown []shownFact) {
	show := func(kind, of string, viewer uint, value int64) {
		shown = append(shown, shownFact{blogFact{kind, of, viewer}, value})
	}
	if r.Slug != "" {
		show("exists", r.Slug, 0, oneIf(!response.IsNotFound))
	}
	var profiles []blog.Profile
	if response.Profile != nil {
		profiles = append(profiles, *response.Profile)
	}
	for _, c := range response.Comments {
		profiles = append(profiles, c.Author)
	}
	for _, a := range response.Articles {
		profiles = append(profiles, a.Author)
		show("revision", a.Slug, 0, a.Revision)
		show("favorites", a.Slug, 0, a.Favorites)
		show("is favorite", a.Slug, r.Viewer, oneIf(a.IsFavorite))
	}
	for _, p := range profiles {
		show("revision", p.Username, 0, p.Revision)
		if r.Action != blog.GetUser && r.Action != blog.EditUser {
			show("is followed", p.Username, r.Viewer, oneIf(p.IsFollowed))
		}
	}
	switch r.Action {
	case blog.ListAll, blog.ListByAuthor:
		show("articles", r.Username, 0, response.Total)
	case blog.ListByTag:
		show("articles", r.Tags[0], 0, response.Total)
	case blog.ListFavorites:
		show("favorites", r.Username, 0, response.Total)
	case blog.GetComments:
		show("comments", r.Slug, 0, int64(len(response.Comments)))
	}
	return shown
}

// blogLedger checks each response against the writes that have returned before its request, on any
// instance, and against its own write. It skips the facts that other writes were changing
// meanwhile. It is safe for concurrent use.
type blogLedger struct {
	mu      sync.Mutex // guards following
	values  blogFacts
	writers blogFacts // how many running requests may change a fact
	endedAt blogFacts // the clock after the last write of a fact
	clock   int64     // counts the requests that have ended
	checks  int       // of facts that a write has changed
}

func newBlogLedger(initial blogFacts) *blogLedger {
	return &blogLedger{values: initial, writers: blogFacts{}, endedAt: blogFacts{}}
}

// begin must precede a request. Call end with its response.
func (l *blogLedger) begin(r blog.Request) (end func(blog.Response) error) {
	changes := changesBy(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	for fact := range changes {
		l.writers[fact]++
	}
	began := l.clock
	return func(response blog.Response) error {
		shown := shownBy(r, response)
		l.mu.Lock()
		defer l.mu.Unlock()
		for fact, change := range changes {
			l.writers[fact]--
			l.values[fact] += change * oneIf(response.HasChanged)
		}
		err := l.checkLocked(shown, began)
		l.clock++
		for fact := range changes {
			l.endedAt[fact] = l.clock
		}
		return err
	}
}

func (l *blogLedger) checkLocked(shown []shownFact, began int64) error {
	for _, s := range shown {
		endedAt := l.endedAt[s.blogFact]
		if l.writers[s.blogFact] > 0 || endedAt > began {
			continue
		}
		if want := l.values[s.blogFact]; s.value != want {
			return fmt.Errorf("stale read of %+v: got %d, want %d", s.blogFact, s.value, want)
		}
		if endedAt > 0 {
			l.checks++
		}
	}
	return nil
}

func TestBlogLedgerAllowsStaleOnlyDuringWrite(t *testing.T) {
	read := blog.Request{Action: blog.GetArticle, Slug: slugOf(1)}
	edit := blog.Request{Action: blog.EditArticle, Slug: slugOf(1), Viewer: 1}
	withRevision := func(revision int64) blog.Response {
		return blog.Response{HasChanged: true, Articles: []blog.Article{{Slug: slugOf(1), Revision: revision}}}
	}
	l := newBlogLedger(blogFacts{{"exists", slugOf(1), 0}: 1})

	endRead := l.begin(read)
	endEdit := l.begin(edit)
	must(t, l.begin(read)(withRevision(1)))
	must(t, endEdit(withRevision(1)))
	must(t, endRead(withRevision(0)))
	must(t, l.begin(read)(withRevision(1)))

	if l.begin(read)(withRevision(0)) == nil {
		t.Error("a stale read after a write is accepted")
	}
	if l.begin(edit)(withRevision(1)) == nil {
		t.Error("a response without the request's own write is accepted")
	}
}
