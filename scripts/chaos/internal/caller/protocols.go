package caller

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// connection speaks one of memcached's protocols. gomemcache has no meta commands.
type connection struct {
	net.Conn
	replies *bufio.Reader
	opaque  uint32 // of the last binary request
}

// outcomes are the replies of memcached's protocol that have no value.
var outcomes = map[string]history.Outcome{
	"STORED": history.OK, "DELETED": history.OK, "TOUCHED": history.OK, "OK": history.OK, "HD": history.OK,
	"END": history.NotFound, "NOT_FOUND": history.NotFound, "NF": history.NotFound,
	"NOT_STORED": history.NotStored, "NS": history.NotStored,
	"EXISTS": history.Conflict, "EX": history.Conflict,
	"CLIENT_ERROR cannot increment or decrement non-numeric value": history.NotNumber,
}

func dial(address string) (*connection, error) {
	network := "tcp"
	if strings.HasPrefix(address, "/") {
		network = "unix"
	}
	conn, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return nil, err
	}
	return &connection{Conn: conn, replies: bufio.NewReader(conn)}, nil
}

// connect opens one of the caller's connections, unless it is open.
func (c *caller) connect(conn **connection) (err error) {
	if *conn == nil {
		*conn, err = dial(c.server.Memcached)
	}
	return err
}

// disconnect closes both connections. If a server has ended one, the other would fail next.
func (c *caller) disconnect() {
	for _, conn := range []*connection{c.text, c.binary} {
		if conn != nil {
			conn.Close()
		}
	}
	c.text, c.binary = nil, nil
}

func (c *caller) exchangeMemcached(cmd command, call history.Call) (history.Outcome, string, error) {
	if err := c.connect(&c.text); err != nil {
		return history.Unknown, "", err
	}
	outcome, got, err := c.text.exchange(request(cmd, call, c.read[call.Key].cas))
	if err != nil {
		c.disconnect()
	} else if got.cas != 0 {
		c.read[call.Key] = got
	}
	return outcome, got.value, err
}

// request returns a command with its arguments and its value.
func request(cmd command, call history.Call, casNumber uint64) string {
	value := expand(call.Value)
	line := strings.NewReplacer(
		"KEY", call.Key, "SIZE", fmt.Sprint(len(value)), "CAS", fmt.Sprint(casNumber), "DELTA", fmt.Sprint(call.Delta),
	).Replace(cmd.line)
	if value == "" {
		return line + "\r\n"
	}
	return line + "\r\n" + value + "\r\n"
}

func (c *connection) exchange(request string) (history.Outcome, version, error) {
	_ = c.SetDeadline(time.Now().Add(timeout)) // if this fails, so does the write
	if _, err := io.WriteString(c, request); err != nil {
		return history.Unknown, version{}, err
	}
	line, err := c.replies.ReadString('\n')
	if err != nil {
		return history.Unknown, version{}, err
	}
	line = strings.TrimSpace(line)
	if outcome, ok := outcomes[line]; ok {
		return outcome, version{}, nil
	}
	if _, err := strconv.ParseUint(line, 10, 64); err == nil {
		return history.OK, version{value: line}, nil
	}
	got, err := c.readValue(line)
	return history.OK, got, err
}

// readValue reads the rest of a reply that begins with "VALUE KEY FLAGS SIZE [CAS]".
func (c *connection) readValue(line string) (got version, err error) {
	const end = "\r\nEND\r\n"
	var key string
	var flags, size uint32
	if n, _ := fmt.Sscanf(line, "VALUE %s %d %d %d", &key, &flags, &size, &got.cas); n < 3 {
		return version{}, fmt.Errorf("reply %.200q", line)
	}
	rest := make([]byte, int(size)+len(end))
	if _, err := io.ReadFull(c.replies, rest); err != nil {
		return version{}, err
	}
	if string(rest[size:]) != end {
		return version{}, fmt.Errorf("a value ends with %q", rest[size:])
	}
	got.value = abbreviate(rest[:size])
	return got, nil
}

func (c *caller) exchangeHTTP(cmd command, call history.Call) (history.Outcome, string, error) {
	req, err := c.httpRequest(cmd, call)
	if err != nil {
		return history.Unknown, "", err
	}
	reply, err := c.client.Do(req)
	if err != nil {
		return history.Unknown, "", err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	switch code := reply.Header.Get("Gocache-Error"); {
	case err != nil:
		return history.Unknown, "", err
	case reply.StatusCode == http.StatusOK, reply.StatusCode == http.StatusNoContent:
		return history.OK, abbreviate(body), nil
	case code == "not-found":
		return history.NotFound, "", nil
	case code == "exists":
		return history.NotStored, "", nil
	}
	return history.Unknown, "", fmt.Errorf("%s: %.200q", reply.Status, body)
}

func (c *caller) httpRequest(cmd command, call history.Call) (*http.Request, error) {
	url, body := c.server.Group+"/"+call.Key, expand(call.Value)
	switch cmd {
	case httpPurge:
		url = c.server.Group
	case httpPrefix:
		url = c.server.Group + "?prefix=" + call.Key
	case httpAdd:
		body = addMessage(body)
	}
	req, err := http.NewRequest(cmd.method, url, strings.NewReader(body))
	if err == nil && cmd == httpAdd {
		req.Header.Set("Content-Type", "application/x-protobuf")
	}
	return req, err
}

// addMessage returns the message Update with the operation ADD.
func addMessage(value string) string {
	const opField, idField, dataField, opAdd = 1, 2, 9, 2
	b := protowire.AppendVarint(protowire.AppendTag(nil, opField, protowire.VarintType), opAdd)
	b = protowire.AppendFixed64(protowire.AppendTag(b, idField, protowire.Fixed64Type), rand.Uint64()|1)
	return string(protowire.AppendString(protowire.AppendTag(b, dataField, protowire.BytesType), value))
}
