//go:build unix

package check_test

import (
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	provenSource = "package p\nconst n = 1\n"
	proofFormat  = `promise: n is 1.
defect: It is not.
check: go test -vet=off -run %s ./lru
finding: n is 2

--- a/lru/p.go
+++ b/lru/p.go
@@ -2 +2 @@
-const n = 1
+const n = %s
`
)

func TestAProofHoldsOnlyIfItsPatchCausesItsFinding(t *testing.T) {
	testenv.Program(t, "patch", "patch")
	c := newClone(t)
	c.copy("scripts/proof.sh")
	c.write("lru/p.go", provenSource)
	c.writeTests("lru", `if n != 1 || t.Name() == "TestBroken" { t.Error("n is", n) }`, "TestN", "TestBroken")
	run(t, c.dir, "git", "init").want(t, 0)

	for _, proof := range []struct {
		test, value string
		code        int
		want        string
	}{
		{"TestN", "2", 0, "detected: n is 2"},
		{"TestN", "2 - 1", 1, "passes with the patch"},
		{"TestN", "3", 1, "without the expected finding"},
		{"TestN", "undefined", 1, "does not compile"},
		{"TestMissing", "2", 1, "./lru has no TestMissing"},
		{"TestBroken", "2", 1, "fails without the patch"},
	} {
		c.write("scripts/proofs/n.patch", fmt.Sprintf(proofFormat, proof.test, proof.value))
		c.run("scripts/proof.sh", "n").want(t, proof.code, proof.want)
	}
	run(t, c.dir, "cat", "lru/p.go").want(t, 0, provenSource)
	c.run("scripts/proof.sh", "--check", "n").want(t, 0, "applies and compiles")
	c.run("scripts/proof.sh", "--list", "n").want(t, 0, "n is 1.")
	c.run("scripts/proof.sh", "other").want(t, 2, "unknown proof")
}
