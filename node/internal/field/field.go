// Package field names the fields of a configuration in messages.
package field

import (
	"cmp"
	"strings"
)

// Names is FieldNames of package node's Config and GroupConfig.
type Names map[string]string

// Of returns the name by which the program's users know a field, which may be written as
// Config.Field. If they have no other name for it, Of returns it as it is written.
func (n Names) Of(field string) string {
	return cmp.Or(n[strings.TrimPrefix(field, "Config.")], field)
}
