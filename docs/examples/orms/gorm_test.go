package orms_test

import (
	"errors"
	"fmt"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"
)

type Company struct {
	ID   int
	Name string `gorm:"uniqueIndex"`
}

type User struct {
	gorm.Model
	Name      string `gorm:"size:50"`
	CompanyID int
	Company   Company
	Cards     []Card
	Languages []Language `gorm:"many2many:user_languages"`
}

type Card struct {
	gorm.Model
	UserID uint
	Number string
}

type Language struct {
	ID   int
	Name string
}

// nextUser is User after a migration.
type nextUser struct {
	ID   uint
	Name string `gorm:"size:100"`
	Age  int    `gorm:"default:18"`
}

func (nextUser) TableName() string { return "users" }

func testGORM(p *program) { useGORM(p, false) }

func testPreparedGORM(p *program) { useGORM(p, true) }

func useGORM(p *program, prepares bool) {
	t := p.t
	var handles []*gorm.DB
	for _, db := range p.dbs {
		config := &gorm.Config{PrepareStmt: prepares, TranslateError: true, Logger: logger.Discard}
		handle := must(gorm.Open(postgres.New(postgres.Config{Conn: db}), config))(t)
		handles = append(handles, handle.WithContext(t.Context()))
	}
	db := handles[0]
	check(t, db.AutoMigrate(&Company{}, &User{}, &Card{}, &Language{}))
	p.watchAll()

	show := func(db *gorm.DB, id uint) string {
		var user User
		err := db.Joins("Company").Preload("Cards").Preload("Languages").First(&user, id).Error
		if errors.Is(err, gorm.ErrRecordNotFound) {
			return "nobody"
		}
		check(t, err)
		text := user.Name + " at " + user.Company.Name
		for _, card := range user.Cards {
			text += ", card " + card.Number
		}
		for _, language := range user.Languages {
			text += ", speaks " + language.Name
		}
		return text
	}
	first := newView(p, handles, func(db *gorm.DB) string { return show(db, 1) })
	second := newView(p, handles, func(db *gorm.DB) string { return show(db, 2) })
	first.is("nobody")

	ada := User{Name: "Ada", Company: Company{Name: "Acme"}, Cards: []Card{{Number: "41"}}}
	check(t, db.Create(&ada).Error)
	first.is("Ada at Acme, card 41")
	check(t, db.Create(&User{Name: "Bob", Company: Company{Name: "Bolt"}}).Error)
	second.is("Bob at Bolt")

	check(t, db.Model(&ada.Company).Update("Name", "Apex").Error)
	second.isStill("Bob at Bolt")
	first.is("Ada at Apex, card 41")
	check(t, db.Model(&ada).Association("Languages").Append(&Language{Name: "Go"}))
	first.is("Ada at Apex, card 41, speaks Go")
	check(t, db.Delete(&ada.Cards[0]).Error) // a soft delete
	first.is("Ada at Apex, speaks Go")
	wantError(t, db.Create(&Company{Name: "Apex"}).Error, gorm.ErrDuplicatedKey)

	rename := func(tx *gorm.DB, name string) {
		check(t, tx.Model(&User{}).Where("id = ?", 1).Update("Name", name).Error)
	}
	check(t, db.Transaction(func(tx *gorm.DB) error {
		check(t, tx.Clauses(clause.Locking{Strength: "UPDATE"}).First(&User{}, 1).Error)
		rename(tx, "Grace")
		wantError(t, tx.Transaction(func(nested *gorm.DB) error {
			rename(nested, "Eve")
			return errUndo
		}), errUndo)
		if got := show(tx, 1); got != "Grace at Apex, speaks Go" {
			t.Errorf("the transaction sees %q", got)
		}
		first.isStill("Ada at Apex, speaks Go")
		return nil
	}))
	first.is("Grace at Apex, speaks Go")
	newView(p, handles, func(db *gorm.DB) (text string) {
		check(t, db.Transaction(func(tx *gorm.DB) error {
			text = show(tx, 1)
			return nil
		}))
		return text
	}).is("Grace at Apex, speaks Go")

	age := newView(p, handles, func(db *gorm.DB) string {
		user := must(gorm.G[nextUser](db).Where("id = ?", 1).First(t.Context()))(t)
		return fmt.Sprint(user.Name, " is ", user.Age)
	})
	age.is("Grace is 0")
	check(t, db.AutoMigrate(&nextUser{}))
	p.reconnect()
	age.is("Grace is 18")
	check(t, db.Save(&nextUser{ID: 1, Name: "Grace", Age: 85}).Error)
	age.is("Grace is 85")
}
