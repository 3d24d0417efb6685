package examples_test

import (
	"encoding/json"
	"go/scanner"
	"go/token"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

var usersCaches = []string{"p2pcache", "goredis", "rueidisaside"}

// linesOfCode counts the lines of a program that are neither empty nor only a comment.
func linesOfCode(t *testing.T, program string) int {
	t.Helper()
	source := []byte(guide(t, filepath.Join("examples/users", program, "main.go")))
	file := token.NewFileSet().AddFile(program, -1, len(source))
	var s scanner.Scanner
	s.Init(file, source, nil, 0)
	lines := make(map[int]bool)
	for at, kind, _ := s.Scan(); kind != token.EOF; at, kind, _ = s.Scan() {
		lines[file.Line(at)] = true
	}
	return len(lines)
}

func TestTheUsersServiceIsShortestWithP2pcache(t *testing.T) {
	own := linesOfCode(t, usersCaches[0])
	for _, other := range usersCaches[1:] {
		lines := linesOfCode(t, other)
		t.Logf("%d lines with p2pcache, %d with %s", own, lines, other)
		if lines <= own {
			t.Errorf("it is no shorter than with %s", other)
		}
	}
}

func awaitPort(t *testing.T, port string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		conn, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err == nil {
			conn.Close()
			return
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// startUsers starts three processes of the users service, and returns their URLs.
func startUsers(t *testing.T, program string) (urls []string) {
	t.Helper()
	binary, db, p := build(t, ".", "users/"+program), filepath.Join(t.TempDir(), "users.db"), ports(t, 7)
	if program != "p2pcache" {
		run(t, exec.Command(testenv.Program(t, "redis-server", "redis-server"), "--bind", "127.0.0.1", "--port", p[6], "--save", ""))
		awaitPort(t, p[6])
	}
	for i := range 3 {
		cmd := exec.Command(binary, "-db", db, "-web", "127.0.0.1:"+p[i])
		cmd.Env = append(os.Environ(), "REDIS_ADDR=127.0.0.1:"+p[6], "P2PCACHE_GOSSIP=127.0.0.1:"+p[3+i], "P2PCACHE_JOIN=127.0.0.1:"+p[3])
		run(t, cmd)
		urls = append(urls, "http://127.0.0.1:"+p[i])
		awaitPort(t, p[i])
	}
	return urls
}

func TestTheUsersServiceCachesAndInvalidates(t *testing.T) {
	testenv.Program(t, "curl", "curl")
	for _, program := range usersCaches {
		t.Run(program, func(t *testing.T) {
			urls := startUsers(t, program)
			get := func(url string) string { return strings.TrimSpace(command(t, ".", "curl", "--silent", url)) }
			queries := func() (sum int) {
				for _, url := range urls {
					var count int
					if err := json.Unmarshal([]byte(get(url+"/queries")), &count); err != nil {
						t.Fatal(err)
					}
					sum += count
				}
				return sum
			}
			if got := get(urls[0] + "/users/1"); got != "404 page not found" {
				t.Errorf("a missing user is %s", got)
			}
			for _, user := range []string{`{"id":1,"name":"Tom","team":"red"}`, `{"id":1,"name":"Thomas","team":"red"}`} {
				command(t, ".", "curl", "--fail", "--silent", "-X", "PUT", "-d", user, urls[1]+"/users/1")
				before := queries()
				for _, url := range append(urls, urls...) {
					if got, team := get(url+"/users/1"), get(url+"/teams/red"); got != user || team != "["+user+"]" {
						t.Errorf("%s has %s and %s, want %s", url, got, team, user)
					}
				}
				if got := queries() - before; got > 2*len(urls) { // a busy member may read through
					t.Errorf("%d queries for a user and a team", got)
				}
			}
		})
	}
}
