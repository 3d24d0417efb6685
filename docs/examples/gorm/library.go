package main

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"strings"

	"gorm.io/gorm"
)

// Author has written some books.
type Author struct {
	ID    int64  `json:"id"`
	Name  string `json:"name"`
	Books []Book `json:"books"`
}

// Book has one author.
type Book struct {
	ID       int64  `json:"id"`
	AuthorID int64  `json:"-" gorm:"index"`
	Title    string `json:"title"`
}

// createTables is idempotent.
func createTables(db *gorm.DB) error {
	if err := db.AutoMigrate(&Author{}, &Book{}); err != nil {
		return err
	}
	sample := Author{Name: "Ada", Books: []Book{{Title: "Notes"}}}
	return db.FirstOrCreate(&sample).Error
}

// library is the application. It knows nothing of the cache.
type library struct {
	db *gorm.DB
}

func (l library) showAuthor(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	var author Author
	inOrder := func(db *gorm.DB) *gorm.DB { return db.Order("id") }
	err = l.db.WithContext(r.Context()).Preload("Books", inOrder).First(&author, id).Error
	reply(w, r, author, err)
}

func (l library) addBook(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	book := Book{AuthorID: id, Title: r.PostFormValue("title")}
	if book.Title == "" || strings.ContainsRune(book.Title, 0) { // PostgreSQL cannot store NUL
		http.Error(w, "a book needs a title, without the character NUL", http.StatusBadRequest)
		return
	}
	err = l.db.WithContext(r.Context()).Create(&book).Error
	reply(w, r, book, err)
}

// reply sends a value as JSON, unless there was an error.
func reply(w http.ResponseWriter, r *http.Request, value any, err error) {
	switch {
	case errors.Is(err, gorm.ErrRecordNotFound), errors.Is(err, gorm.ErrForeignKeyViolated):
		http.NotFound(w, r)
	case err != nil:
		slog.Error("a request failed", "error", err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	default:
		w.Header().Set("Content-Type", "application/json")
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		_ = encoder.Encode(value) // it fails if the client is gone
	}
}
