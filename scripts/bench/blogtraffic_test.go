package bench

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"

	"github.com/p2pcache/p2pcache/scripts/bench/blog"
)

const (
	blogUsers    = 200
	blogArticles = 500 // at the start
	blogTags     = 20
	blogPages    = 10 // of the list of all articles, that anybody reads
)

// blogRows fills the tables. An article has three tags, and up to 6 comments and 10 favorites. A
// user follows five others.
var blogRows = fmt.Sprintf(`
INSERT INTO users (created_at, updated_at, username, email, bio, revision)
SELECT now(), now(), 'user-' || u, u || '@example.com', repeat(md5(u::text), 3), 0 FROM generate_series(1, %[1]d) u;
INSERT INTO tags (name) SELECT 'tag-' || t FROM generate_series(1, %[3]d) t;
INSERT INTO articles (created_at, updated_at, slug, title, body, revision, author_id)
SELECT now(), now(), 'article-' || a, md5(a::text), repeat(md5(a::text), 32), 0, 1 + a * 37 %% %[1]d
FROM generate_series(1, %[2]d) a;
INSERT INTO article_tags (article_id, tag_id)
SELECT id, 1 + (id + 7 * n) %% %[3]d FROM articles, generate_series(1, 3) n;
INSERT INTO comments (created_at, updated_at, body, article_id, author_id)
SELECT now(), now(), repeat(md5(n::text), 4), id, 1 + (id * 11 + n * 29) %% %[1]d
FROM articles, generate_series(1, id %% 7) n;
INSERT INTO favorites (created_at, article_id, user_id)
SELECT now(), id, 1 + (id * 13 + n * 17) %% %[1]d FROM articles, generate_series(1, id %% 11) n;
INSERT INTO follows (created_at, follower_id, author_id)
SELECT now(), id, 1 + (id + n * 31) %% %[1]d FROM users, generate_series(1, 5) n`,
	blogUsers, blogArticles, blogTags)

func usernameOf(id uint) string { return fmt.Sprint("user-", id) }
func slugOf(number int) string  { return fmt.Sprint("article-", number) }

// blogMix has the percentage of each action.
type blogMix []struct {
	action  blog.Action
	percent int
}

// RealWorld specifies no mix. This one follows the requests of its front ends: the home page gets a
// list and the tags, an article comes with its comments, and a profile with a list.
var (
	blogReads = blogMix{
		{blog.ListAll, 14}, {blog.ListByTag, 5}, {blog.ListFeed, 7}, {blog.ListTags, 15},
		{blog.GetArticle, 20}, {blog.GetComments, 20},
		{blog.GetProfile, 8}, {blog.ListByAuthor, 6}, {blog.ListFavorites, 2}, {blog.GetUser, 3},
	}
	blogWrites = blogMix{
		{blog.Favorite, 45}, {blog.AddComment, 25}, {blog.Follow, 12},
		{blog.Publish, 8}, {blog.EditArticle, 6}, {blog.EditUser, 4},
	}
)

func (m blogMix) choose(random *rand.Rand) blog.Action {
	left := random.IntN(100)
	for _, share := range m {
		left -= share.percent
		if left < 0 {
			return share.action
		}
	}
	panic("the percentages of a mix add up to less than 100")
}

// blogTraffic makes the same requests for all systems.
type blogTraffic struct {
	random  *rand.Rand
	writes  int       // percent
	facts   blogFacts // after the requests so far
	authors []uint    // of each article, the oldest first
}

func newBlogTraffic(writes int, initial blogFacts) *blogTraffic {
	t := &blogTraffic{random: rand.New(rand.NewPCG(9, 10)), writes: writes, facts: maps.Clone(initial)}
	for number := 1; number <= blogArticles; number++ {
		t.authors = append(t.authors, uint(initial[blogFact{kind: "author", of: slugOf(number)}]))
	}
	return t
}

// rank returns a number below count by Zipf's law.
func (t *blogTraffic) rank(count int) int {
	return int(rand.NewZipf(t.random, 1.01, 1, uint64(count-1)).Uint64())
}

func (t *blogTraffic) user() uint  { return uint(1 + t.rank(blogUsers)) }
func (t *blogTraffic) tag() string { return fmt.Sprint("tag-", 1+t.rank(blogTags)) }

// article returns a number. The newest article is the most popular one.
func (t *blogTraffic) article() int { return len(t.authors) - t.rank(len(t.authors)) }

func (t *blogTraffic) take(count int) []blog.Request {
	requests := make([]blog.Request, count)
	for i := range requests {
		if t.random.IntN(100) < t.writes {
			requests[i] = t.write()
		} else {
			requests[i] = t.read()
		}
	}
	return requests
}

func (t *blogTraffic) read() blog.Request {
	r := blog.Request{Action: blogReads.choose(t.random)}
	needsViewer := r.Action == blog.ListFeed || r.Action == blog.GetUser
	if needsViewer || t.random.IntN(2) == 0 {
		r.Viewer = t.user()
	}
	switch r.Action {
	case blog.ListAll:
		r.Page = t.rank(blogPages)
	case blog.ListByTag:
		r.Tags = []string{t.tag()}
	case blog.GetArticle, blog.GetComments:
		r.Slug = slugOf(t.article())
	case blog.GetProfile, blog.ListByAuthor, blog.ListFavorites:
		r.Username = usernameOf(t.user())
	}
	return r
}

// write undoes a favorite or a follow that exists, so that each write changes a row.
func (t *blogTraffic) write() blog.Request {
	r := blog.Request{Action: blogWrites.choose(t.random), Viewer: t.user()}
	switch r.Action {
	case blog.Favorite:
		r.Slug = slugOf(t.article())
		if t.facts[blogFact{"is favorite", r.Slug, r.Viewer}] > 0 {
			r.Action = blog.Unfavorite
		}
	case blog.Follow:
		r.Username = usernameOf(t.user())
		if t.facts[blogFact{"is followed", r.Username, r.Viewer}] > 0 {
			r.Action = blog.Unfollow
		}
	case blog.AddComment:
		r.Slug = slugOf(t.article())
		r.Text = t.text(128)
	case blog.Publish:
		t.authors = append(t.authors, r.Viewer)
		r.Slug = slugOf(len(t.authors))
		r.Tags = []string{t.tag(), t.tag(), t.tag()}
		r.Text = t.text(1024)
	case blog.EditArticle:
		number := t.article()
		r.Viewer = t.authors[number-1]
		r.Slug = slugOf(number)
		r.Text = t.text(1024)
	case blog.EditUser:
		r.Text = t.text(96)
	}
	for fact, change := range changesBy(r) {
		t.facts[fact] += change
	}
	return r
}

func (t *blogTraffic) text(length int) string {
	return strings.Repeat(fmt.Sprintf("%016x", t.random.Uint64()), length/16)
}

// publicPages returns the requests of a visitor who reads each article and each profile.
func publicPages() (requests []blog.Request) {
	for number := 1; number <= blogArticles; number++ {
		for _, action := range []blog.Action{blog.GetArticle, blog.GetComments} {
			requests = append(requests, blog.Request{Action: action, Slug: slugOf(number)})
		}
	}
	for id := uint(1); id <= blogUsers; id++ {
		requests = append(requests, blog.Request{Action: blog.ListByAuthor, Username: usernameOf(id)})
	}
	return requests
}
