package blog

import (
	"slices"

	"gorm.io/gorm"
)

// pageSize is that of RealWorld's front ends.
const pageSize = 10

func (h *handler) listAll() error { return h.list(h.db) }

func (h *handler) listByTag() error {
	return h.list(h.db.
		Joins("JOIN article_tags ON article_tags.article_id = articles.id").
		Joins("JOIN tags ON tags.id = article_tags.tag_id").
		Where("tags.name = ?", h.Tags[0]))
}

func (h *handler) listByAuthor() error {
	author, err := h.findUser()
	if err != nil {
		return err
	}
	return h.list(h.db.Where("author_id = ?", author.ID))
}

func (h *handler) listFavorites() error {
	reader, err := h.findUser()
	if err != nil {
		return err
	}
	return h.list(h.db.
		Joins("JOIN favorites ON favorites.article_id = articles.id").
		Where("favorites.user_id = ?", reader.ID))
}

func (h *handler) listFeed() error {
	followed := h.db.Model(&follow{}).Select("author_id").Where("follower_id = ?", h.Viewer)
	return h.list(h.db.Where("author_id IN (?)", followed))
}

// list responds with a page of some articles, the newest first.
func (h *handler) list(filter *gorm.DB) error {
	matching := filter.Model(&article{}).Session(&gorm.Session{})
	if err := matching.Count(&h.response.Total).Error; err != nil {
		return err
	}
	page := matching.Order("articles.id DESC").Limit(pageSize).Offset(h.Page * pageSize)
	if h.style == Preload {
		page = page.Preload("Author").Preload("Tags")
	}
	var articles []article
	if err := page.Find(&articles).Error; err != nil {
		return err
	}
	if h.style == Preload {
		return h.addArticles(articles...)
	}
	for _, a := range articles {
		if err := h.db.First(&a.Author, a.AuthorID).Error; err != nil {
			return err
		}
		if err := h.db.Model(&a).Association("Tags").Find(&a.Tags); err != nil {
			return err
		}
		if err := h.addArticles(a); err != nil {
			return err
		}
	}
	return nil
}

func (h *handler) listTags() error {
	return h.db.Model(&tag{}).Order("name").Pluck("name", &h.response.Tags).Error
}

func (h *handler) getArticle() error {
	a, err := h.findArticle(h.db.Preload("Author").Preload("Tags"))
	if err != nil {
		return err
	}
	return h.addArticles(a)
}

func (h *handler) getComments() error {
	a, err := h.findArticle(h.db)
	if err != nil {
		return err
	}
	thread := h.db.Where("article_id = ?", a.ID).Order("id")
	if h.style == Preload {
		thread = thread.Preload("Author")
	}
	var comments []comment
	if err := thread.Find(&comments).Error; err != nil {
		return err
	}
	if h.style == Preload {
		return h.addComments(comments...)
	}
	for _, c := range comments {
		if err := h.db.First(&c.Author, c.AuthorID).Error; err != nil {
			return err
		}
		if err := h.addComments(c); err != nil {
			return err
		}
	}
	return nil
}

func (h *handler) getProfile() error {
	u, err := h.findUser()
	if err != nil {
		return err
	}
	return h.setProfile(u)
}

func (h *handler) getUser() error {
	h.response.Profile = new(profileOf(h.viewer, nil))
	return nil
}

func (h *handler) findUser() (u user, err error) {
	err = h.db.Where("username = ?", h.Username).First(&u).Error
	return u, err
}

func (h *handler) findArticle(db *gorm.DB) (a article, err error) {
	err = db.Where("slug = ?", h.Slug).First(&a).Error
	return a, err
}

// addArticles adds articles, which have their authors and tags, to the response.
func (h *handler) addArticles(articles ...article) error {
	if len(articles) == 0 {
		return nil
	}
	var ids, authors []uint
	for _, a := range articles {
		ids = append(ids, a.ID)
		authors = append(authors, a.AuthorID)
	}
	counts, err := h.countFavorites(ids)
	if err != nil {
		return err
	}
	favorites, err := h.favoritesAmong(ids)
	if err != nil {
		return err
	}
	followed, err := h.followedAmong(authors)
	if err != nil {
		return err
	}
	for _, a := range articles {
		h.response.Articles = append(h.response.Articles, Article{
			Slug: a.Slug, Title: a.Title, Body: a.Body, CreatedAt: a.CreatedAt, UpdatedAt: a.UpdatedAt,
			Revision: a.Revision, Tags: namesOf(a.Tags), Author: profileOf(a.Author, followed),
			Favorites: counts[a.ID], IsFavorite: slices.Contains(favorites, a.ID),
		})
	}
	return nil
}

// addComments adds comments, which have their authors, to the response.
func (h *handler) addComments(comments ...comment) error {
	var authors []uint
	for _, c := range comments {
		authors = append(authors, c.AuthorID)
	}
	followed, err := h.followedAmong(authors)
	if err != nil {
		return err
	}
	for _, c := range comments {
		shown := Comment{Body: c.Body, CreatedAt: c.CreatedAt, Author: profileOf(c.Author, followed)}
		h.response.Comments = append(h.response.Comments, shown)
	}
	return nil
}

func (h *handler) setProfile(u user) error {
	followed, err := h.followedAmong([]uint{u.ID})
	h.response.Profile = new(profileOf(u, followed))
	return err
}

func (h *handler) countFavorites(articles []uint) (map[uint]int64, error) {
	var rows []struct {
		ArticleID uint
		Count     int64
	}
	err := h.db.Model(&favorite{}).Select("article_id, count(*) AS count").
		Where("article_id IN ?", articles).Group("article_id").Scan(&rows).Error
	counts := make(map[uint]int64)
	for _, row := range rows {
		counts[row.ArticleID] = row.Count
	}
	return counts, err
}

func (h *handler) favoritesAmong(articles []uint) (favorites []uint, err error) {
	if h.Viewer == 0 {
		return nil, nil
	}
	err = h.db.Model(&favorite{}).Where("user_id = ? AND article_id IN ?", h.Viewer, articles).
		Pluck("article_id", &favorites).Error
	return favorites, err
}

func (h *handler) followedAmong(authors []uint) (followed []uint, err error) {
	if h.Viewer == 0 || len(authors) == 0 {
		return nil, nil
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(authors)))
	err = h.db.Model(&follow{}).Where("follower_id = ? AND author_id IN ?", h.Viewer, distinct).
		Pluck("author_id", &followed).Error
	return followed, err
}

func profileOf(u user, followed []uint) Profile {
	return Profile{Username: u.Username, Bio: u.Bio, Revision: u.Revision, IsFollowed: slices.Contains(followed, u.ID)}
}

func namesOf(tags []tag) (names []string) {
	for _, t := range tags {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	return names
}
