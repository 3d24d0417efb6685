package transport_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

type outcome struct {
	resp transport.Response
	err  error
}

// post posts a request, and returns where its outcome arrives. That is nil if it was not sent.
func post(c *transport.Client, r transport.Request) <-chan outcome {
	arrived := make(chan outcome, 2)
	if !c.Post(&r, func(resp transport.Response, err error) { arrived <- outcome{resp, err} }) {
		return nil
	}
	return arrived
}

// connectToKeeper returns a client that has a connection to a server which leaves Orders open.
func connectToKeeper(t *testing.T, rounds *transport.Rounds) (*transport.Client, chan transport.Replier) {
	t.Helper()
	h, open := keeping()
	s := transport.NewServer(transport.ServerConfig{Handler: h, Rounds: rounds})
	c := connect(t, transport.ClientConfig{Addr: start(t, s), Rounds: rounds})
	if post(c, orderOf("k")) != nil {
		t.Fatal("a request is posted without a connection")
	}
	for range 10 { // from then on, only callers read the connection
		if _, err := c.Do(t.Context(), transport.Request{Group: "g", Key: "k"}); err != nil {
			t.Fatal(err)
		}
	}
	return c, open
}

func TestAPostedRequestGetsOneOutcome(t *testing.T) {
	for name, test := range map[string]struct {
		timeout time.Duration
		end     func(*transport.Client, transport.Replier)
		value   string
		err     error
	}{
		"a reply":      {time.Hour, func(_ *transport.Client, r transport.Replier) { r.Reply(transport.Response{Value: []byte("v")}) }, "v", nil},
		"its deadline": {time.Second / 2, func(*transport.Client, transport.Replier) {}, "", context.DeadlineExceeded},
		"Close":        {time.Hour, func(c *transport.Client, _ transport.Replier) { c.Close() }, "", transport.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			c, open := connectToKeeper(t, nil)
			r := orderOf("k")
			r.Until = time.Now().Add(test.timeout)
			arrived := post(c, r)
			if arrived == nil {
				t.Fatal("the request was not sent")
			}
			replier := <-open
			defer replier.Reply(transport.Response{})
			test.end(c, replier)
			if got := <-arrived; string(got.resp.Value) != test.value || !errors.Is(got.err, test.err) {
				t.Errorf("got %q, %v; want %q, %v", got.resp.Value, got.err, test.value, test.err)
			}
			if c.Close(); len(arrived) > 0 {
				t.Error("there is a second outcome")
			}
		})
	}
}

func TestALargeRequestIsNotPosted(t *testing.T) {
	c, _ := connectToKeeper(t, nil)
	r := orderOf("k")
	if r.Change.Data = make([]byte, 100<<10); post(c, r) != nil {
		t.Error("it would delay the small requests behind it")
	}
}

// Calls that stay open make each frame wait for a round. No further frame comes to begin one.
func TestEachFrameIsWrittenWhileOtherCallsStayOpen(t *testing.T) {
	rounds := new(transport.Rounds)
	waiting, open := connectToKeeper(t, rounds)
	c, _ := connectToKeeper(t, rounds)
	for range 3 {
		post(waiting, orderOf("k"))
		defer (<-open).Reply(transport.Response{})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for range 1000 {
		if resp, err := c.Do(ctx, transport.Request{Group: "g", Key: "k"}); err != nil || string(resp.Value) != "served" {
			t.Fatalf("got %q, %v", resp.Value, err)
		}
	}
}
