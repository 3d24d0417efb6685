package examples_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// container is the part of the shop's Deployment that a kubelet would act on.
type container struct {
	Args []string
	Env  []struct{ Name, Value string }

	Readiness struct {
		Get struct{ Path string } `yaml:"httpGet"`
	} `yaml:"readinessProbe"`
}

// deployment runs the shop's pods as processes, each with a loopback address of its own.
type deployment struct {
	t         *testing.T
	container container
	binary    string
	subnet    string
	started   int
	values    map[string]string // of the variables that depend on the cluster
	collector string

	spansMu sync.Mutex // guards spans
	spans   []byte

	mu    sync.RWMutex // guards ready, and is held for reading during a request
	ready []*pod
}

type pod struct {
	ip  string
	cmd *exec.Cmd
	log bytes.Buffer
}

func newDeployment(t *testing.T) *deployment {
	var manifest struct {
		Spec struct {
			Template struct {
				Spec struct{ Containers []container }
			}
		}
	}
	secret := filepath.Join(t.TempDir(), "secret")
	if err := errors.Join(
		yaml.Unmarshal([]byte(guide(t, "examples/shop/kubernetes.yaml")), &manifest),
		os.WriteFile(secret, []byte("0123456789abcdef\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	d := &deployment{
		t: t, container: manifest.Spec.Template.Spec.Containers[0], binary: build(t, ".", "shop"),
		subnet: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250)),
		values: map[string]string{
			"P2PCACHE_SECRET_FILE": secret,
			"DATABASE_URL":         fmt.Sprintf("postgres:///?user=postgres&host=%s&port=%d", pgtest.Start(t).Dir, pgtest.Port),
		},
	}
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		spans, _ := io.ReadAll(r.Body)
		d.spansMu.Lock()
		defer d.spansMu.Unlock()
		d.spans = append(d.spans, spans...)
	}))
	t.Cleanup(collector.Close)
	d.collector = collector.URL
	return d
}

// add starts a pod, and gives it traffic once its probe succeeds.
func (d *deployment) add() {
	d.started++
	p := &pod{ip: fmt.Sprint(d.subnet, d.started)}
	d.values["P2PCACHE_ADVERTISE"], d.values["P2PCACHE_JOIN"] = p.ip, p.ip
	for _, other := range d.ready { // as the headless Service resolves
		d.values["P2PCACHE_JOIN"] += "," + other.ip
	}
	// Other programs may have the example's ports on all addresses, so :9090 becomes :19090.
	args := strings.Join(append([]string{"-web :8080 -staff :9080"}, d.container.Args...), " ")
	p.cmd = exec.CommandContext(d.t.Context(), d.binary, strings.Fields(strings.ReplaceAll(args, ":", p.ip+":1"))...)
	p.cmd.Env = []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + d.collector, "OTEL_BSP_MAX_QUEUE_SIZE=100000"}
	for _, v := range d.container.Env {
		p.cmd.Env = append(p.cmd.Env, v.Name+"="+cmp.Or(d.values[v.Name], v.Value))
	}
	p.cmd.Stderr = &p.log
	if err := p.cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	patiently(d.t, "curl --fail http://"+p.ip+":19090"+d.container.Readiness.Get.Path)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ready = append(d.ready, p)
}

func (d *deployment) removeOldest() {
	d.mu.Lock()
	p := d.ready[0]
	d.ready = d.ready[1:]
	d.mu.Unlock()
	if err := errors.Join(p.cmd.Process.Signal(syscall.SIGTERM), p.cmd.Wait()); err != nil {
		d.t.Error(err)
	}
	d.t.Logf("the log of %s:\n%s", p.ip, &p.log)
}

// ask sends a request to any ready pod. Only the loads of a traced one leave spans.
func (d *deployment) ask(method, portAndPath, body string, isTraced bool) string {
	d.mu.RLock()
	defer d.mu.RUnlock()
	r, _ := http.NewRequest(method, "http://"+d.ready[rand.N(len(d.ready))].ip+portAndPath, strings.NewReader(body))
	if !isTraced {
		r.Header.Set("Traceparent", "00-11111111111111111111111111111111-1111111111111111-00")
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		d.t.Error(err)
		return ""
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode >= http.StatusMultipleChoices {
		d.t.Errorf("%s %s: %s, %s, %v", method, r.URL, reply.Status, text, err)
	}
	return string(text)
}

func (d *deployment) rename(id, name string) {
	d.ask("PUT", ":19080/products/"+id, fmt.Sprintf(`{"name":%q,"category":"tea"}`, name), false)
}

func (d *deployment) wantName(id, name string, isTraced bool) {
	if page := d.ask("GET", ":18080/products/"+id, "", isTraced); !strings.Contains(page, "<h1>"+name+"</h1>") {
		d.t.Errorf("product %s should have the name %s: %s", id, name, page)
	}
}

// The spans count the loads, because a pod's metrics end before it does. Those of the product that
// keeps changing are not sampled, which holds only if traces reach the member that loads.
func TestShopDeployCausesNoErrorsOrReloads(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "curl")
	const replicas, products = 3, 200
	d := newDeployment(t)
	for range replicas {
		d.add()
	}
	readAll := func() {
		for id := range products {
			d.wantName(strconv.Itoa(id), "Cup", true)
		}
	}
	for id := range products {
		d.rename(strconv.Itoa(id), "Cup")
	}
	readAll()

	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	var traffic sync.WaitGroup
	defer traffic.Wait()
	defer stop()
	traffic.Go(func() {
		for ctx.Err() == nil && !t.Failed() {
			readAll()
		}
	})
	traffic.Go(func() {
		for i := 0; ctx.Err() == nil && !t.Failed(); i++ {
			d.rename("changing", strconv.Itoa(i))
			for range replicas {
				d.wantName("changing", strconv.Itoa(i), false)
			}
		}
	})
	for range replicas {
		d.add()
		d.removeOldest()
	}
	stop()
	traffic.Wait()
	readAll()
	if list := d.ask("GET", ":18080/categories/tea", "", false); !strings.Contains(list, "Cup") {
		t.Errorf("got the list %s", list)
	}
	for range replicas {
		d.removeOldest()
	}
	d.spansMu.Lock()
	defer d.spansMu.Unlock()
	for _, name := range []string{"query", "render page"} {
		if loads := bytes.Count(d.spans, []byte(name)); loads != products {
			t.Errorf("%d spans %q for %d products", loads, name, products)
		}
	}
}
