//go:build unix

// Package pgtest starts PostgreSQL servers and PgBouncer for tests. They listen only on Unix
// sockets in a directory of their own, and trust every role.
//
// The programs are those in the directory that TEST_POSTGRES_BIN names. Without it, they are those
// in PATH, or else Debian's newest.
package pgtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// The ports name the sockets.
const (
	Port        = 5432
	BouncerPort = 6432
)

const startWithin = 2 * time.Minute

// Server is a PostgreSQL server whose superuser is postgres. It is not safe for concurrent use.
type Server struct {
	Dir string // of the socket, and so the host in a connection string

	bin      string
	user     *syscall.Credential // nil: the test's own
	settings []string
	running  *exec.Cmd
}

// Start starts a server until the test ends. Each setting is "name=value".
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	s := newServer(t, settings)
	s.initData(t)
	s.Resume(t)
	return s
}

// Standby starts a hot standby of a server.
func (s *Server) Standby(t testing.TB) *Server {
	t.Helper()
	standby := newServer(t, s.settings)
	standby.run(t, "pg_basebackup", "--pgdata=data", "--host="+s.Dir, "--port="+strconv.Itoa(Port), "--username=postgres",
		"--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	standby.Resume(t)
	return standby
}

// Promote makes a standby a primary, and returns once it accepts writes. It lacks the commits that
// it has not received by then.
func (s *Server) Promote(t testing.TB) {
	t.Helper()
	s.run(t, "pg_ctl", "promote", "--pgdata=data", "--timeout="+strconv.Itoa(int(startWithin.Seconds())))
}

func newServer(t testing.TB, settings []string) *Server {
	t.Helper()
	s := &Server{bin: Programs(t), settings: settings}
	// Others may not enter t.TempDir, and the path of a socket must be short.
	dir, err := os.MkdirTemp("", "postgres") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	s.Dir = dir
	t.Cleanup(func() {
		s.Crash()
		_ = os.RemoveAll(dir)
	})
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		s.user = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// Programs returns the directory of initdb and psql.
func Programs(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("TEST_POSTGRES_BIN"); dir != "" {
		return dir
	}
	if path, err := exec.LookPath("initdb"); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil {
			return filepath.Dir(path)
		}
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(found) == 0 {
		testenv.Missing(t, "initdb (Debian's package postgresql)")
	}
	return filepath.Dir(found[len(found)-1])
}

func (s *Server) command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.SysProcAttr = s.Dir, &syscall.SysProcAttr{Credential: s.user}
	return cmd
}

func (s *Server) run(t testing.TB, program string, args ...string) {
	t.Helper()
	if out, err := s.command(filepath.Join(s.bin, program), args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
}

// start starts a program, and waits until it is ready.
func (s *Server) start(t testing.TB, cmd *exec.Cmd, isReady func() bool) {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(s.Dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); !isReady(); {
		if time.Since(began) > startWithin {
			t.Fatalf("%s does not answer:\n%s", cmd.Path, s.Log(t))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// acceptsConnections reads the status in postmaster.pid, as pg_ctl does. pg_isready would start two
// processes for each attempt.
func (s *Server) acceptsConnections() bool {
	const statusLine = 7
	text, _ := os.ReadFile(filepath.Join(s.Dir, "data", "postmaster.pid")) // it may not exist yet
	lines := strings.Split(string(text), "\n")
	if len(lines) <= statusLine || lines[0] != strconv.Itoa(s.running.Process.Pid) {
		return false
	}
	return strings.TrimSpace(lines[statusLine]) == "ready"
}

func (s *Server) bouncerAnswers() bool {
	args := []string{"--host=" + s.Dir, "--port=" + strconv.Itoa(BouncerPort), "--username=postgres"}
	return s.command(filepath.Join(s.bin, "pg_isready"), args...).Run() == nil
}

// Resume starts a server that has stopped or crashed.
func (s *Server) Resume(t testing.TB) {
	t.Helper()
	args := []string{"-D", "data", "-k", s.Dir, "-p", strconv.Itoa(Port), "--listen_addresses=", "--fsync=off"}
	for _, setting := range s.settings {
		args = append(args, "-c", setting)
	}
	s.running = s.command(filepath.Join(s.bin, "postgres"), args...)
	s.start(t, s.running, s.acceptsConnections)
}

// Stop shuts the server down in order.
func (s *Server) Stop() { s.signal(syscall.SIGINT) }

// Crash ends all processes of the server at once, so that its next start is a crash recovery.
// Unlike SIGKILL, that frees the shared memory.
func (s *Server) Crash() { s.signal(syscall.SIGQUIT) }

func (s *Server) signal(signal os.Signal) {
	if s.running == nil || s.running.Process == nil {
		return
	}
	_ = s.running.Process.Signal(signal)
	_ = s.running.Wait()
	s.running = nil
}

// Log returns what the server and PgBouncer have logged.
func (s *Server) Log(t testing.TB) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(s.Dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// BouncerPoolSize is the number of PgBouncer's server connections for each role and database.
const BouncerPoolSize = 6

// StartBouncer starts PgBouncer in transaction mode at BouncerPort, for some roles.
func (s *Server) StartBouncer(t testing.TB, roles ...string) {
	t.Helper()
	s.StartBouncerIn(t, "transaction", roles...)
}

// StartBouncerIn is StartBouncer with any pool_mode.
func (s *Server) StartBouncerIn(t testing.TB, mode string, roles ...string) {
	t.Helper()
	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		path = testenv.Program(t, "/usr/sbin/pgbouncer", "pgbouncer")
	}
	var users strings.Builder
	for _, role := range roles {
		fmt.Fprintf(&users, "%q \"\"\n", role)
	}
	config := fmt.Sprintf(`[databases]
* = host=%[1]s port=%[2]d
[pgbouncer]
unix_socket_dir = %[1]s
listen_port = %[3]d
auth_type = trust
auth_file = users.txt
pool_mode = %[4]s
default_pool_size = %[5]d
server_round_robin = 1
server_login_retry = 1
`, s.Dir, Port, BouncerPort, mode, BouncerPoolSize)
	for name, text := range map[string]string{"users.txt": users.String(), "pgbouncer.ini": config} {
		if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := s.command(path, "pgbouncer.ini")
	t.Cleanup(func() {
		if cmd.Process != nil {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
	})
	s.start(t, cmd, s.bouncerAnswers)
}

// Address returns a connection string.
func (s *Server) Address(port int, role, database string) string {
	return fmt.Sprintf("host='%s' port=%d user=%s dbname=%s", s.Dir, port, role, database)
}
