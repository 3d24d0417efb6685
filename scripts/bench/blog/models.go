// Package blog is the data layer of a blog, written with GORM. Its requests are those of the
// RealWorld specification, without HTTP and passwords. It knows nothing of a cache.
package blog

import (
	"database/sql"
	"time"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

type user struct {
	gorm.Model
	Username string `gorm:"uniqueIndex"`
	Email    string `gorm:"uniqueIndex"`
	Bio      string
	Revision int64
}

type article struct {
	gorm.Model
	Slug     string `gorm:"uniqueIndex"`
	Title    string
	Body     string
	Revision int64
	AuthorID uint `gorm:"index"`
	Author   user
	Tags     []tag `gorm:"many2many:article_tags"`
}

type tag struct {
	ID   uint
	Name string `gorm:"uniqueIndex"`
}

type articleTag struct {
	ArticleID uint `gorm:"primaryKey"`
	TagID     uint `gorm:"primaryKey;index"`
}

type comment struct {
	gorm.Model
	Body      string
	ArticleID uint `gorm:"index"`
	AuthorID  uint
	Author    user
}

type favorite struct {
	ArticleID uint `gorm:"primaryKey"`
	UserID    uint `gorm:"primaryKey;index"`
	CreatedAt time.Time
}

type follow struct {
	FollowerID uint `gorm:"primaryKey"`
	AuthorID   uint `gorm:"primaryKey"`
	CreatedAt  time.Time
}

// Style says how a list reads what belongs to its rows. Programs with an ORM have both.
type Style string

// The styles.
const (
	Preload Style = "preload" // one query for all rows
	PerRow  Style = "per-row" // one query for each row: the N+1 pattern
)

// Blog serves requests. It is safe for concurrent use.
type Blog struct {
	db    *gorm.DB
	style Style
}

// New returns a blog with GORM's default settings, except that it logs nothing.
func New(pool *sql.DB, style Style) (*Blog, error) {
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{Logger: logger.Discard})
	if err != nil {
		return nil, err
	}
	return &Blog{db: db, style: style}, db.SetupJoinTable(&article{}, "Tags", &articleTag{})
}

// Migrate creates the tables.
func (b *Blog) Migrate() error {
	return b.db.AutoMigrate(&user{}, &tag{}, &article{}, &comment{}, &favorite{}, &follow{})
}
