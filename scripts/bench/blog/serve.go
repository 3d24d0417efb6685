package blog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"gorm.io/gorm"
)

// Action is an endpoint.
type Action int

// The actions. Those from Favorite on write.
const (
	ListAll Action = iota
	ListByTag
	ListByAuthor
	ListFavorites
	ListFeed
	ListTags
	GetArticle
	GetComments
	GetProfile
	GetUser

	Favorite
	Unfavorite
	Follow
	Unfollow
	AddComment
	Publish
	EditArticle
	EditUser
)

// Writes reports whether an action changes the database.
func (a Action) Writes() bool { return a >= Favorite }

// Request has the fields that its action needs. Others are ignored.
type Request struct {
	Action   Action
	Viewer   uint   // the ID of the user who is signed in, or 0
	Slug     string // of an article
	Username string // of a profile
	Tags     []string
	Page     int // from 0
	Text     string
}

// Response has the fields that its action returns.
type Response struct {
	IsNotFound bool
	HasChanged bool // false if a write had no effect, such as a second Favorite

	Articles []Article
	Total    int64 // of the articles on all pages
	Comments []Comment
	Profile  *Profile
	Tags     []string
}

// Article is an article as a viewer sees it.
type Article struct {
	Slug, Title, Body    string
	CreatedAt, UpdatedAt time.Time
	Revision             int64
	Tags                 []string
	Author               Profile
	Favorites            int64
	IsFavorite           bool
}

// Comment is a comment as a viewer sees it.
type Comment struct {
	Body      string
	CreatedAt time.Time
	Author    Profile
}

// Profile is a user as a viewer sees them.
type Profile struct {
	Username, Bio string
	Revision      int64
	IsFollowed    bool
}

// handler serves one request.
type handler struct {
	Request
	db       *gorm.DB
	style    Style
	viewer   user
	response Response
}

var handlers = map[Action]func(*handler) error{
	ListAll:       (*handler).listAll,
	ListByTag:     (*handler).listByTag,
	ListByAuthor:  (*handler).listByAuthor,
	ListFavorites: (*handler).listFavorites,
	ListFeed:      (*handler).listFeed,
	ListTags:      (*handler).listTags,
	GetArticle:    (*handler).getArticle,
	GetComments:   (*handler).getComments,
	GetProfile:    (*handler).getProfile,
	GetUser:       (*handler).getUser,
	Favorite:      (*handler).setFavorite,
	Unfavorite:    (*handler).setFavorite,
	Follow:        (*handler).setFollow,
	Unfollow:      (*handler).setFollow,
	AddComment:    (*handler).addComment,
	Publish:       (*handler).publish,
	EditArticle:   (*handler).editArticle,
	EditUser:      (*handler).editUser,
}

// Serve answers a request. Like a middleware, it first reads the user who is signed in.
func (b *Blog) Serve(ctx context.Context, r Request) (Response, error) {
	handle, ok := handlers[r.Action]
	if !ok {
		return Response{}, fmt.Errorf("blog: unknown action %d", r.Action)
	}
	h := &handler{Request: r, db: b.db.WithContext(ctx), style: b.style}
	if r.Viewer != 0 {
		if err := h.db.First(&h.viewer, r.Viewer).Error; err != nil {
			return Response{}, fmt.Errorf("blog: sign in: %w", err)
		}
	}
	err := handle(h)
	if errors.Is(err, gorm.ErrRecordNotFound) {
		h.response.IsNotFound = true
		return h.response, nil
	}
	return h.response, err
}
