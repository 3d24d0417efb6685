package origin

import (
	"context"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/rs/zerolog"
)

// URLOf returns the URL that the origin in c has for group and key, or "" if it refuses the key.
func URLOf(c Config, group, key string) (string, error) {
	from, err := parse(c, zerolog.Nop())
	if err != nil {
		return "", err
	}
	keyed, err := from.(service).url.withGroup(group)
	if err != nil {
		return "", err
	}
	target, _ := keyed.url(key)
	return target, nil
}

// Ask sends a request with more header fields to the origin in c, and returns the reply.
func Ask(ctx context.Context, c Config, key string, header http.Header) (status int, body string, err error) {
	from, err := parse(c, zerolog.Nop())
	if err != nil {
		return 0, "", err
	}
	g := groupService{service: from.(service)}
	target, _ := URLOf(c, "g", key)
	req, err := g.request(ctx, target)
	if err != nil {
		return 0, "", err
	}
	maps.Copy(req.Header, header)
	reply, err := g.client.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer reply.Body.Close()
	data, err := io.ReadAll(reply.Body)
	return reply.StatusCode, string(data), err
}

// Throttle is a throttle.
type Throttle struct{ t throttle }

// Wait is wait.
func (t *Throttle) Wait(path string) time.Duration { return t.t.wait(path) }

// Note is note.
func (t *Throttle) Note(path string, status int, sent time.Time) { t.t.note(path, status, sent) }

// AgeCredentials ends the pauses in which an S3 origin does not ask for credentials.
func AgeCredentials(from Origin) {
	c := from.(loggingOrigin).Origin.(service).client.Transport.(*s3Transport).credentials
	aged := *c.last.Load()
	aged.askAt, aged.startOverAt = time.Time{}, time.Time{}
	c.last.Store(&aged)
}
