package main_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

func TestPromtoolFindsTheMetricsAndTheRulesClean(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	promtool := testenv.Program(t, "promtool", "prometheus")
	p := serve(t)
	p.want(value("scores", "Tom"), reply{http.StatusOK, "630"})
	check := exec.Command(promtool, "check", "metrics")
	check.Stdin = strings.NewReader(p.ask(http.MethodGet, "/metrics", "").body)
	if out, err := check.CombinedOutput(); err != nil || len(bytes.TrimSpace(out)) > 0 {
		t.Errorf("promtool check metrics: %v\n%s", err, out)
	}
	for _, args := range [][]string{
		{"check", "config", "prometheus.yml"}, {"check", "rules", "alerts.yml"}, {"test", "rules", "alerts_test.yml"},
	} {
		cmd := exec.Command(promtool, args...)
		cmd.Dir = filepath.Join("..", "..", "docs", "prometheus")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}

// clusterLabels returns the labels that identify a cluster, from the comment at the top of rules.
func clusterLabels(t testing.TB, rules string) []string {
	t.Helper()
	list := regexp.MustCompile(`(?m)(^#   \w.*\n)+`).FindString(rules)
	labels := regexp.MustCompile(`\w+`).FindAllString(list, -1)
	if len(labels) == 0 {
		t.Fatal("the rules do not list the labels of a cluster")
	}
	return labels
}

// PromQL cannot name a list of labels, so each rule repeats it.
func TestRulesAndDashboardShareClusterLabels(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile(filepath.Join("..", "..", "docs", "prometheus", "alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	labels := strings.Join(clusterLabels(t, string(rules)), ", ")
	d := readDashboard(t)
	clauses := regexp.MustCompile(`\b(?:by|on) \(([^)]*)\)`)
	for _, clause := range clauses.FindAllStringSubmatch(string(rules)+d.clusterVariable(t).Definition, -1) {
		if !strings.HasPrefix(clause[1], labels) {
			t.Errorf("%s does not start with %s", clause[0], labels)
		}
	}
	selectors := regexp.MustCompile(`\b(?:p2pcache|process)_\w+(\{[^}]*\})?`)
	for name, expr := range d.queries(t) {
		for _, selector := range selectors.FindAllString(expr, -1) {
			if !strings.Contains(selector, clusterMatchers) {
				t.Errorf("%s: %s selects no cluster", name, selector)
			}
		}
	}
}

// prometheus is a running Prometheus.
type prometheus struct {
	t    testing.TB
	addr string
}

// startPrometheus starts a Prometheus that scrapes the nodes every second and uses the alert rules
// in docs. The address embedded is a second cluster in the same job, with the label app.
func startPrometheus(t testing.TB, nodes []*process, embedded string) prometheus {
	t.Helper()
	path := testenv.Program(t, "prometheus", "prometheus")
	rules, err := filepath.Abs(filepath.Join("..", "..", "docs", "prometheus", "alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	var targets []string
	for _, p := range nodes {
		targets = append(targets, p.listen)
	}
	job := map[string]any{"job_name": "pods", "static_configs": []any{
		map[string]any{"targets": targets, "labels": map[string]string{"cluster": "west"}},
		map[string]any{"targets": []string{embedded}, "labels": map[string]string{"cluster": "west", "app": "shop"}},
	}}
	config, err := json.Marshal(map[string]any{ // valid YAML as well
		"global":         map[string]any{"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
		"rule_files":     []string{rules},
		"scrape_configs": []any{job},
	})
	if err != nil {
		t.Fatal(err)
	}
	p := prometheus{t, freePorts(t, 1)[0]}
	logs := &output{}
	cmd := exec.Command(path, "--config.file", file(t, "prometheus.yml", string(config)), "--storage.tsdb.path", t.TempDir(), "--web.listen-address", p.addr)
	cmd.Stderr = logs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // returns an error because it was killed
		if t.Failed() {
			t.Logf("logs of Prometheus:\n%s", logs)
		}
	})
	return p
}

// sample is one series in an answer.
type sample struct {
	Metric map[string]string
	Value  [2]any
}

// query evaluates an expression.
func (p prometheus) query(expr string) ([]sample, error) {
	reply, err := httpClient.Get("http://" + p.addr + "/api/v1/query?" + url.Values{"query": {expr}}.Encode())
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return nil, err
	}
	var doc struct {
		Status, Error string
		Data          struct{ Result []sample }
	}
	if err := json.Unmarshal(body, &doc); err != nil || doc.Status != "success" {
		return nil, fmt.Errorf("%s: %w", body, err)
	}
	return doc.Data.Result, nil
}

// embeddedOnly matches the queries for which a healthy "p2pcache serve" has no values.
var embeddedOnly = regexp.MustCompile(`p2pcache_(database_|memo_|problems)`)

// startEmbedded returns the admin address of a member that has a database and a problem.
func startEmbedded(t testing.TB) string {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	node.AddStats(n, func(s *node.Stats) {
		s.Problems = append(s.Problems, node.Problem{Kind: node.ProblemTriggersLost})
		hook.AddDatabase(s, hook.DatabaseStats{Name: "shop"})
		s.Groups = append(s.Groups, node.GroupStats{Name: "prices", Misses: map[node.MissCause]uint64{node.MissInvalidation: 1}})
	})
	admin := httptest.NewServer(nodeadmin.Handler(n))
	t.Cleanup(admin.Close)
	return admin.Listener.Addr().String()
}

// clusterMatchers stands for the label matchers of the selected cluster in the dashboard's queries.
const clusterMatchers = "${cluster:raw}"

// grafanaDashboard is as much of Grafana's format as the tests read.
type grafanaDashboard struct {
	Panels []struct {
		Title   string
		Targets []struct{ Expr string }
	}
	Templating struct{ List []grafanaVariable }
}

type grafanaVariable struct{ Name, Definition, Regex string }

func readDashboard(t testing.TB) grafanaDashboard {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "grafana", "p2pcache.json"))
	if err != nil {
		t.Fatal(err)
	}
	var d grafanaDashboard
	if err := json.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d grafanaDashboard) clusterVariable(t testing.TB) grafanaVariable {
	t.Helper()
	i := slices.IndexFunc(d.Templating.List, func(v grafanaVariable) bool { return v.Name == "cluster" })
	if i < 0 {
		t.Fatal("the dashboard has no variable for the cluster")
	}
	return d.Templating.List[i]
}

// queries returns the queries of all panels, with all variables but clusterMatchers replaced.
func (d grafanaDashboard) queries(t testing.TB) map[string]string {
	t.Helper()
	fill := strings.NewReplacer("$__rate_interval", "10s", "$instance", ".*", "$group", ".*")
	queries := map[string]string{}
	for _, panel := range d.Panels {
		for i, target := range panel.Targets {
			queries[fmt.Sprint(panel.Title, " ", i)] = fill.Replace(target.Expr)
		}
	}
	if len(queries) < 15 {
		t.Fatalf("%d queries in the dashboard, want all", len(queries))
	}
	return queries
}

// options returns the values of a query_result variable by their texts. Like Grafana, it prints
// each series as a line, and applies the variable's regular expression to that.
func (p prometheus) options(v grafanaVariable) map[string]string {
	expr := strings.ReplaceAll(strings.TrimPrefix(v.Definition, "query_result"), "$__range", "1h")
	got, err := p.query(expr)
	if err != nil {
		return nil // Prometheus may still be starting
	}
	re := regexp.MustCompile(strings.Trim(v.Regex, "/"))
	options := map[string]string{}
	for _, series := range got {
		var labels []string
		for _, name := range slices.Sorted(maps.Keys(series.Metric)) {
			labels = append(labels, name+`="`+series.Metric[name]+`"`)
		}
		if match := re.FindStringSubmatch("{" + strings.Join(labels, ",") + "} 1 0"); match != nil {
			options[match[re.SubexpIndex("text")]] = match[re.SubexpIndex("value")]
		}
	}
	return options
}

func TestARealPrometheusFillsTheDashboardAndLoadsTheAlerts(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	d := readDashboard(t)
	nodes := cluster(t, 3, "--group", "pages=1MiB", "--group", "files=8MiB,chunk=1MiB", "--origin", "http://"+echoOrigin(t)+"/{key}")
	p := startPrometheus(t, nodes, startEmbedded(t))
	asked := 0
	call := func() {
		for range 20 {
			asked++
			nodes[asked%3].ask(http.MethodGet, value("pages", fmt.Sprint(asked/2)), "")
		}
		nodes[asked%3].ask(http.MethodPut, value("pages", "written"), "v")
	}
	var clusters map[string]string
	eventually(t, waitTimeout, "the dashboard offers both clusters", func() bool {
		clusters = p.options(d.clusterVariable(t))
		return len(clusters) == 2
	})
	served, embedded := clusters[`cluster="west",job="pods"`], clusters[`app="shop",cluster="west",job="pods"`]
	if served == "" || embedded == "" {
		t.Fatalf("the dashboard offers %q", clusters)
	}
	for panel, expr := range d.queries(t) {
		matchers := served
		if embeddedOnly.MatchString(expr) {
			matchers = embedded
		}
		expr = strings.ReplaceAll(expr, clusterMatchers, matchers)
		var got []sample
		eventually(t, waitTimeout, panel+" has values: "+expr, func() bool {
			call()
			var err error
			got, err = p.query(expr)
			return err == nil && len(got) > 0 && got[0].Value[1] != "NaN"
		})
	}
	for expr, want := range map[string]string{
		`sum(p2pcache:up{` + served + `})`:                                "3",
		`sum(p2pcache:up{` + embedded + `})`:                              "1",
		`min(p2pcache_members{` + served + `})`:                           "3",
		`count(count_values("ring", p2pcache_ring_hash{` + served + `}))`: "1",
		`count(p2pcache_build_info{` + served + `})`:                      "3",
		`count(go_goroutines{` + served + `})`:                            "3",
	} {
		// A scrape may have taken too long, so this can take several tries.
		eventually(t, waitTimeout, expr+" is "+want, func() bool {
			got, err := p.query(expr)
			return err == nil && len(got) == 1 && got[0].Value[1] == want
		})
	}
	p.wantRules(t)
	// Kill one member. The others must notice.
	nodes[2].signal(os.Kill)
	eventually(t, waitTimeout, "the alert P2pcacheDown is pending", func() bool {
		got, err := p.query(`ALERTS{alertname="P2pcacheDown", alertstate="pending"}`)
		return err == nil && len(got) == 1 && got[0].Metric["instance"] == nodes[2].listen
	})
}

// wantRules requires that all rules in docs are loaded and can be evaluated.
func (p prometheus) wantRules(t testing.TB) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "prometheus", "alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	var written struct{ Groups []struct{ Rules []any } }
	if err := yaml.Unmarshal(text, &written); err != nil {
		t.Fatal(err)
	}
	eventually(t, waitTimeout, "all rules are evaluated", func() bool {
		reply, err := httpClient.Get("http://" + p.addr + "/api/v1/rules")
		if err != nil {
			return false
		}
		defer reply.Body.Close()
		var doc struct {
			Data struct {
				Groups []struct {
					Rules []struct{ Health, LastError, Name string }
				}
			}
		}
		if err := json.NewDecoder(reply.Body).Decode(&doc); err != nil || len(doc.Data.Groups) != 1 {
			return false
		}
		good := 0
		for _, r := range doc.Data.Groups[0].Rules {
			if r.LastError != "" {
				t.Fatalf("rule %s: %s", r.Name, r.LastError)
			}
			if r.Health == "ok" {
				good++
			}
		}
		return good == len(written.Groups[0].Rules)
	})
}
