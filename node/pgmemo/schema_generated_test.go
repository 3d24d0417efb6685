package pgmemo_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

var update = flag.Bool("update", false, "rewrite the generated schema and the golden files")

// include matches psql's command that includes a file.
var include = regexp.MustCompile(`(?m)^\\ir (.+)\n`)

// generateSchema returns sql/install.sql with the files that it includes, and with their checksum.
func generateSchema(t *testing.T) string {
	read := func(name string) string {
		return string(dbtest.Must(os.ReadFile(filepath.Join("sql", name)))(t))
	}
	script := include.ReplaceAllStringFunc(read("install.sql"), func(command string) string {
		return read(include.FindStringSubmatch(command)[1])
	})
	sum := sha256.Sum256([]byte(script))
	script = strings.Replace(script, ":'checksum'", fmt.Sprintf("'%x'", sum[:16]), 1)
	return "-- Code generated from the files in node/pgmemo/sql. DO NOT EDIT.\n--\n" + script
}

func TestSchemaIsGeneratedFromTheSQLFiles(t *testing.T) {
	script := generateSchema(t)
	const goFile = "// Code generated from the files in sql. DO NOT EDIT.\n\npackage pgmemo\n\nconst generatedSchema = `%s`\n"
	wantFile(t, "schema.sql", script)
	wantFile(t, "schema_generated.go", fmt.Sprintf(goFile, script))
}

func wantFile(t *testing.T, name, want string) {
	t.Helper()
	if *update {
		dbtest.Check(t, os.WriteFile(name, []byte(want), 0o644))
	}
	if got, err := os.ReadFile(name); string(got) != want {
		t.Errorf("%s is outdated (%v): run go test -run %s -update", name, err, t.Name())
	}
}
