package blog

import (
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

// As the specification demands, each write responds with what it has changed.

func (h *handler) setFavorite() error {
	a, err := h.findArticle(h.db.Preload("Author").Preload("Tags"))
	if err != nil {
		return err
	}
	if err := h.setRow(&favorite{ArticleID: a.ID, UserID: h.Viewer}, h.Action == Favorite); err != nil {
		return err
	}
	return h.addArticles(a)
}

func (h *handler) setFollow() error {
	author, err := h.findUser()
	if err != nil {
		return err
	}
	if err := h.setRow(&follow{FollowerID: h.Viewer, AuthorID: author.ID}, h.Action == Follow); err != nil {
		return err
	}
	return h.setProfile(author)
}

// setRow inserts or deletes a row, unless that has been done already.
func (h *handler) setRow(row any, exists bool) error {
	if exists {
		return h.wrote(h.db.Clauses(clause.OnConflict{DoNothing: true}).Create(row))
	}
	return h.wrote(h.db.Delete(row))
}

func (h *handler) wrote(result *gorm.DB) error {
	h.response.HasChanged = result.RowsAffected > 0
	return result.Error
}

func (h *handler) addComment() error {
	a, err := h.findArticle(h.db)
	if err != nil {
		return err
	}
	c := comment{Body: h.Text, ArticleID: a.ID, AuthorID: h.Viewer}
	if err := h.wrote(h.db.Create(&c)); err != nil {
		return err
	}
	c.Author = h.viewer
	return h.addComments(c)
}

func (h *handler) publish() error {
	a := article{Slug: h.Slug, Title: h.Slug, Body: h.Text, AuthorID: h.Viewer}
	if err := h.db.Where("name IN ?", h.Tags).Find(&a.Tags).Error; err != nil {
		return err
	}
	if err := h.wrote(h.db.Omit("Tags.*").Create(&a)); err != nil {
		return err
	}
	a.Author = h.viewer
	return h.addArticles(a)
}

func (h *handler) editArticle() error {
	a, err := h.findArticle(h.db.Where("author_id = ?", h.Viewer))
	if err != nil {
		return err
	}
	if err := h.edit(&a, "body"); err != nil {
		return err
	}
	return h.getArticle()
}

func (h *handler) editUser() error {
	if err := h.edit(&h.viewer, "bio"); err != nil {
		return err
	}
	if err := h.db.First(&h.viewer).Error; err != nil {
		return err
	}
	return h.getUser()
}

// edit sets a column of a row to the text of the request.
func (h *handler) edit(row any, column string) error {
	return h.wrote(h.db.Model(row).Updates(map[string]any{column: h.Text, "revision": gorm.Expr("revision + 1")}))
}
