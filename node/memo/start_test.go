package memo_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestAnOperatorFindsAStartedMemberAndGetsItsValues(t *testing.T) {
	var log logBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	t.Setenv("P2PCACHE_GOSSIP", "127.0.0.1:0")
	ctx := t.Context()
	tags := must(memo.Start(ctx))(t)
	defer tags.Leave()
	names := must(memo.New(tags, "names", memo.Config[int, []string]{}))(t)
	must(names.GetOrLoad(ctx, 1, func(context.Context) ([]string, error) { return []string{"Tom"}, nil }))(t)

	log.mu.Lock()
	_, rest, _ := strings.Cut(log.buf.String(), "p2pcache members --server ")
	log.mu.Unlock()
	address, _, _ := strings.Cut(rest, `"`)
	members := must(http.Get("http://" + address + "/debug/cluster"))(t)
	if members.Body.Close(); members.StatusCode != http.StatusOK {
		t.Errorf("the list of members: %s", members.Status)
	}
	client := must(node.NewClient(node.ClientConfig{Server: address}))(t)
	defer client.Close()
	if v, err := client.Get(ctx, "names", "1"); v.String() != `["Tom"]` || err != nil {
		t.Errorf("the client gets %q, %v", v, err)
	}
	if _, err := client.Get(ctx, "names", "one"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("a text that is no key: %v", err)
	}
	if err := names.Purge(ctx); err != nil {
		t.Fatal(err)
	}
	if v, err := client.Get(ctx, "names", "1"); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("after an invalidation, the client gets %q, %v", v, err)
	}
}

func TestStartFailsOnAWrongSetting(t *testing.T) {
	t.Setenv("P2PCACHE_LISTEN", "0.0.0.0:0")
	if _, err := memo.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "P2PCACHE_SECRET_FILE") {
		t.Errorf("an open port without a secret: %v", err)
	}
}
