//go:build !go1.27

package sqlcache

import "database/sql/driver"

// scannable has nothing to do before Go 1.27: see scan.go.
func (*conn) scannable(rows driver.Rows, err error) (driver.Rows, error) { return rows, err }
