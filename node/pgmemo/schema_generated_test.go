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
)

var update = flag.Bool("update", false, "generate schema.sql and schema_generated.go")

// include matches psql's command that includes a file.
var include = regexp.MustCompile(`(?m)^\\ir (.+)\n`)

// generateSchema returns sql/install.sql with the files that it includes, and with their checksum.
func generateSchema(t *testing.T) string {
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join("sql", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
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
	for name, want := range map[string]string{"schema.sql": script, "schema_generated.go": fmt.Sprintf(goFile, script)} {
		if *update {
			if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(name); string(got) != want {
			t.Errorf("%s is outdated (%v): run go generate", name, err)
		}
	}
}
