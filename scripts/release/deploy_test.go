package release_test

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/linter"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
	strict "sigs.k8s.io/yaml"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

const root = "../.."

// defaultCluster is the default of --cluster. Members that were started without the flag would not
// join those with another label.
const defaultCluster = "p2pcache"

func read(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// settings are the variables that `p2pcache serve` reads.
func settings(t *testing.T) []string {
	t.Helper()
	build := exec.Command("go", "run", "./cmd/p2pcache", "serve", "--help")
	build.Dir = root
	help, err := build.Output()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, flag := range regexp.MustCompile(`(?m)^ +(?:-\w, |    )--([a-z-]+)`).FindAllStringSubmatch(string(help), -1) {
		names = append(names, "P2PCACHE_"+strings.ToUpper(strings.ReplaceAll(flag[1], "-", "_")))
	}
	if len(names) < 10 {
		t.Fatalf("only %v in:\n%s", names, help)
	}
	return names
}

func checkSettings(t *testing.T, env []string) {
	t.Helper()
	known := settings(t)
	for _, name := range env {
		if strings.HasPrefix(name, "P2PCACHE_") && !slices.Contains(known, name) {
			t.Errorf("%s is no setting", name)
		}
	}
	if slices.Contains(env, "P2PCACHE_SECRET_FILE") && !slices.Contains(env, "P2PCACHE_CLIENT_TOKEN_FILE") {
		t.Error("there is a secret and no token: clients can neither read nor write")
	}
}

// The Dockerfile is read by the parser and the linter of BuildKit itself.
func TestTheDockerfileIsClean(t *testing.T) {
	result, err := parser.Parse(bytes.NewReader(read(t, "Dockerfile")))
	if err != nil {
		t.Fatal(err)
	}
	lint := linter.New(&linter.Config{Warn: func(rule, description, _, message string, at []parser.Range) {
		t.Errorf("Dockerfile:%d: %s: %s (%s)", at[0].Start.Line, rule, message, description)
	}})
	stages, _, err := instructions.Parse(result.AST, lint)
	if err != nil {
		t.Fatal(err)
	}
	last := stages[len(stages)-1]
	if !slices.ContainsFunc(last.Commands, func(c instructions.Command) bool {
		user, ok := c.(*instructions.UserCommand)
		return ok && !strings.HasPrefix(user.User, "0") && user.User != "root"
	}) {
		t.Error("the image runs as root")
	}
}

func TestTheComposeFileIsValid(t *testing.T) {
	file := types.ConfigFile{Filename: "compose.yaml", Content: read(t, "docs/deploy/compose.yaml")}
	project, err := loader.LoadWithContext(t.Context(), types.ConfigDetails{WorkingDir: t.TempDir(), ConfigFiles: []types.ConfigFile{file}})
	if err != nil {
		t.Fatal(err)
	}
	var env []string
	for name := range project.Services["cache"].Environment {
		env = append(env, name)
	}
	checkSettings(t, env)
	if label := project.Services["cache"].Environment["P2PCACHE_CLUSTER"]; label == nil || *label != defaultCluster {
		t.Errorf("P2PCACHE_CLUSTER is not %q", defaultCluster)
	}
}

func TestTheSettingsOfTheUnitNameTheCluster(t *testing.T) {
	var file struct{ Cluster string }
	if err := strict.Unmarshal(read(t, "docs/deploy/systemd/p2pcache.yaml"), &file); err != nil || file.Cluster != defaultCluster {
		t.Errorf("got %q, %v; want %q", file.Cluster, err, defaultCluster)
	}
}

// Every document is decoded into its type of the Kubernetes API; a field that is none is an error.
func TestTheKubernetesManifestsAreValid(t *testing.T) {
	kinds := map[string]func() any{
		"Service":             func() any { return new(corev1.Service) },
		"StatefulSet":         func() any { return new(appsv1.StatefulSet) },
		"PodDisruptionBudget": func() any { return new(policyv1.PodDisruptionBudget) },
		"NetworkPolicy":       func() any { return new(networkingv1.NetworkPolicy) },
		"Kustomization":       func() any { return new(kustomization) },
	}
	files, err := filepath.Glob(filepath.Join(root, "docs/deploy/kubernetes/*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		for _, document := range documents(t, file) {
			var meta struct{ Kind string }
			if err := strict.Unmarshal(document, &meta); err != nil || kinds[meta.Kind] == nil {
				t.Fatalf("%s: kind %q, %v", file, meta.Kind, err)
			}
			object := kinds[meta.Kind]()
			if err := strict.UnmarshalStrict(document, object); err != nil {
				t.Errorf("%s: %v", file, err)
			}
			switch object := object.(type) {
			case *appsv1.StatefulSet:
				checkMember(t, object.Spec.Template.Spec)
			case *kustomization:
				object.check(t, files)
			}
		}
	}
}

// kustomization is as much of kustomize's file as is used: its own types are no module that others
// can have.
type kustomization struct {
	APIVersion      string   `json:"apiVersion"`
	Kind            string   `json:"kind"`
	Resources       []string `json:"resources"`
	Labels          []struct{ Pairs map[string]string }
	SecretGenerator []struct {
		Name  string
		Files []string
	} `json:"secretGenerator"`
	GeneratorOptions struct {
		DisableNameSuffixHash bool `json:"disableNameSuffixHash"`
	} `json:"generatorOptions"`
}

// check finds every manifest but the kustomization itself among its resources.
func (k *kustomization) check(t *testing.T, files []string) {
	t.Helper()
	if len(k.Resources) != len(files)-1 {
		t.Errorf("%d resources of %d manifests", len(k.Resources), len(files)-1)
	}
	for _, name := range k.Resources {
		if !slices.ContainsFunc(files, func(file string) bool { return filepath.Base(file) == name }) {
			t.Errorf("%s is no manifest", name)
		}
	}
}

func documents(t *testing.T, file string) [][]byte {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var list [][]byte
	reader := yaml.NewDocumentDecoder(io.NopCloser(bytes.NewReader(text)))
	for {
		buf := make([]byte, len(text))
		n, err := reader.Read(buf)
		if errors.Is(err, io.EOF) {
			return list
		}
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, buf[:n])
	}
}

// checkMember compares what must agree within a pod.
func checkMember(t *testing.T, pod corev1.PodSpec) {
	t.Helper()
	member := pod.Containers[0]
	ports := make(map[string]bool)
	for _, port := range member.Ports {
		ports[port.Name] = true
	}
	for _, probe := range []*corev1.Probe{member.StartupProbe, member.LivenessProbe, member.ReadinessProbe} {
		if probe == nil || probe.HTTPGet == nil || !ports[probe.HTTPGet.Port.StrVal] {
			t.Errorf("a probe asks no port of the container: %+v", probe)
		}
	}
	var env []string
	for _, variable := range member.Env {
		env = append(env, variable.Name)
	}
	checkSettings(t, env)
	if want := (corev1.EnvVar{Name: "P2PCACHE_CLUSTER", Value: defaultCluster}); !slices.Contains(member.Env, want) {
		t.Errorf("%s is not %q", want.Name, want.Value)
	}
	if grace := *pod.TerminationGracePeriodSeconds; grace < 5+40+5 {
		t.Errorf("%d s do not suffice for preStop and the drain", grace)
	}
}

// The unit is read by systemd's own tools.
func TestTheUnitIsValidAndHardened(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has systemd")
	}
	tool := testenv.Program(t, "systemd-analyze", "systemd")
	dir := t.TempDir()
	unit := bytes.ReplaceAll(read(t, "docs/deploy/systemd/p2pcache.service"), []byte("/usr/bin/p2pcache"), []byte("/bin/true"))
	path := filepath.Join(dir, "p2pcache.service")
	if err := os.WriteFile(path, unit, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(tool, "verify", "--man=no", path).CombinedOutput(); err != nil {
		t.Errorf("verify: %v\n%s", err, out)
	}
	const wanted = "15" // of 100; 20 and less is what systemd calls OK
	if out, err := exec.Command(tool, "security", "--offline=true", "--threshold="+wanted, path).CombinedOutput(); err != nil {
		t.Errorf("security: %v\n%s", err, out)
	}
}

func TestTheUnitAllowsTheSocketOfTheGuide(t *testing.T) {
	socket := regexp.MustCompile(`--memcached /run/([^/ ]+)/`).FindSubmatch(read(t, "docs/memcached.md"))
	if socket == nil {
		t.Fatal("the guide has no socket below /run")
	}
	unit := read(t, "docs/deploy/systemd/p2pcache.service")
	for _, line := range []string{"RuntimeDirectory=" + string(socket[1]), `RestrictAddressFamilies=.*\bAF_UNIX\b.*`} {
		if !regexp.MustCompile("(?m)^" + line + "$").Match(unit) {
			t.Errorf("the unit lacks %s", line)
		}
	}
}

func TestTheUnitLearnsOfReadinessAndOfAFailedReload(t *testing.T) {
	unit := read(t, "docs/deploy/systemd/p2pcache.service")
	for _, line := range []string{
		"Type=notify",
		`TimeoutStartSec=\d\d+min`, // for a snapshot
		"RuntimeDirectory=p2pcache",
		`Environment=P2PCACHE_RELOAD_SOCKET=/run/p2pcache/[\w.]+`, // survives an override of ExecStart
		"ExecReload=/usr/bin/p2pcache config reload",
	} {
		if !regexp.MustCompile("(?m)^" + line + "$").Match(unit) {
			t.Errorf("the unit lacks %s", line)
		}
	}
	if regexp.MustCompile(`(?m)^ExecReload=.*CREDENTIALS_DIRECTORY`).Match(unit) {
		t.Error("ExecReload uses credentials, which systemd gives only to the commands that start a service")
	}
}

// isIgnoredEverywhere reports whether .dockerignore keeps out files with a name in all folders. A
// pattern without "**/" applies only to the top one.
func isIgnoredEverywhere(t *testing.T, name string) bool {
	t.Helper()
	for line := range strings.Lines(string(read(t, ".dockerignore"))) {
		pattern, everywhere := strings.CutPrefix(strings.TrimSpace(line), "**/")
		matches, _ := filepath.Match(pattern, name)
		if everywhere && matches {
			return true
		}
	}
	return false
}

func TestImageContextHasSourceButNoSecrets(t *testing.T) {
	tracked, err := exec.Command("git", "-C", root, "ls-files").Output()
	if err != nil {
		t.Skipf("not in a clone: %v", err)
	}
	makesSecret := regexp.MustCompile(`openssl rand [^>\n]*> *([\w./-]+)`)
	secrets := 0
	for line := range strings.Lines(string(tracked)) {
		file := strings.TrimSpace(line)
		if isIgnoredEverywhere(t, filepath.Base(file)) {
			t.Errorf("%s is ignored, so the image's version says that the tree was modified", file)
		}
		if !strings.HasPrefix(file, "docs/") && filepath.Ext(file) != ".md" {
			continue
		}
		for _, made := range makesSecret.FindAllSubmatch(read(t, file), -1) {
			secrets++
			if !isIgnoredEverywhere(t, filepath.Base(string(made[1]))) {
				t.Errorf("%s creates %s, which .dockerignore lets in", file, made[1])
			}
		}
	}
	if secrets == 0 {
		t.Error("found no guide that creates a secret")
	}
}

func TestTheShopsManifestIsValid(t *testing.T) {
	var deployment appsv1.Deployment
	var seed, web corev1.Service
	all := documents(t, filepath.Join(root, "docs/examples/shop/kubernetes.yaml"))
	for i, object := range []any{&deployment, &seed, &web} {
		if err := strict.UnmarshalStrict(all[i], object); err != nil {
			t.Fatal(err)
		}
	}
	pod := deployment.Spec.Template
	shop := pod.Spec.Containers[0]
	listsAllPods := seed.Spec.ClusterIP == corev1.ClusterIPNone && seed.Spec.PublishNotReadyAddresses && maps.Equal(seed.Spec.Selector, pod.Labels)
	if !listsAllPods || !slices.Contains(shop.Env, corev1.EnvVar{Name: "P2PCACHE_JOIN", Value: seed.Name}) {
		t.Error("the seed must be a headless Service that also lists the pods that are not ready")
	}
	const requestsAndSpans = 15 // seconds: the shop's shutdownTimeout and flushTimeout
	needed := shop.Lifecycle.PreStop.Sleep.Seconds + requestsAndSpans + int64(node.DefaultDrainTimeout.Seconds())
	if grace := *pod.Spec.TerminationGracePeriodSeconds; grace <= needed {
		t.Errorf("the grace period is %d s, and a shutdown may take %d s", grace, needed)
	}
}
