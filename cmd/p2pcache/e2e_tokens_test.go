package main_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"
)

const oldToken, newToken = "the-old-token-0123456789", "the-new-token-of-another-length"

func (p *process) expectToken(status int, token string) {
	p.t.Helper()
	p.expect(status, value("scores", "Tom"), "Authorization: Bearer "+token)
}

func (p *process) loggedInClient(token string) memcachedClient {
	p.t.Helper()
	c := p.memcachedClient()
	login := "app " + token
	if err := c.ask(fmt.Sprintf("set login 0 0 %d\r\n%s\r\n", len(login), login), "STORED\r\n"); err != nil {
		p.t.Fatal(err)
	}
	return c
}

func TestHUPRotatesTheClientToken(t *testing.T) {
	t.Parallel()
	path := file(t, "token", oldToken)
	p := serve(t, "--client-token-file", path, "--require-auth", memcached)
	old := p.loggedInClient(oldToken)
	p.expectToken(http.StatusUnauthorized, newToken)

	p.reloadWith(path, oldToken+"\r\n"+newToken+"\r\n", `reloaded=["client-token"]`)
	p.expectToken(http.StatusOK, oldToken)
	p.expectToken(http.StatusOK, newToken)
	fresh := p.loggedInClient(newToken)
	must(t, old.ask("mn\r\n", "MN\r\n"))

	p.reloadWith(path, newToken, `reloaded=["client-token"]`)
	p.expectToken(http.StatusUnauthorized, oldToken)
	p.expectToken(http.StatusOK, newToken)
	must(t, fresh.ask("mn\r\n", "MN\r\n"))
	if _, err := io.ReadAll(old); err != nil {
		t.Errorf("the connection of the old token stays open: %v", err)
	}
}

func TestANodeStartsWithTwoTokens(t *testing.T) {
	t.Parallel()
	p := serve(t, "--client-token-file", file(t, "token", oldToken+"\n"+newToken), "--require-auth", memcached)
	for _, token := range []string{oldToken, newToken} {
		p.expectToken(http.StatusOK, token)
		p.loggedInClient(token)
	}
}

func TestHUPReplacesButCannotAddOrRemoveTokenFile(t *testing.T) {
	t.Parallel()
	with := func(token string) string { return "client-token-file: " + file(t, "token", token) + "\n" }
	path := file(t, "conf.yaml", with(oldToken))
	p := serve(t, "--config", path, "--origin", "demo")
	p.reloadWith(path, with(newToken), `needs_restart=[] reloaded=["client-token"]`)
	p.reloadWith(path, "", `needs_restart=["client-token-file"]`)
	p.expectToken(http.StatusUnauthorized, oldToken)
	p.expectToken(http.StatusOK, newToken)

	serve(t, "--config", path, "--origin", "demo").reloadWith(path, with(newToken), `needs_restart=["client-token-file"]`)
}
