package origin_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// signedURLs have placeholders for the file and for all that changes with the time of signing.
var signedURLs = map[string]string{
	"constant token": "/f?v={file}&token=fixed",
	"key":            "/f?key={file}&token={hex}",
	"S3": "/f?versionId={file}3HL4kqtJlcpXroDT&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=A{hex}%2Fs3&X-Amz-Date={basic}" +
		"&X-Amz-Expires={n}&X-Amz-Security-Token={base64}&X-Amz-SignedHeaders=host&X-Amz-Signature={hex}",
	"S3 version 2":     "/f?v={file}&AWSAccessKeyId=A{n}&Expires={next year}&Signature={base64}",
	"GCS":              "/f?generation={file}&X-Goog-Credential=a{n}&X-Goog-Date={basic}&X-Goog-Expires={n}&X-Goog-Signature={hex}",
	"GCS version 2":    "/f?v={file}&GoogleAccessId=a{n}&Expires={unix}&Signature={base64}",
	"Azure":            "/f?snapshot={file}&sp=r&st={iso}&se={iso}&skoid={n}&skt={iso}&ske={iso}&scid={hex}&sr=b&sig={base64}",
	"CloudFront":       "/f?v={file}&Policy={base64}&Signature={base64}&Key-Pair-Id=K{n}",
	"nginx":            "/f?v={file}&md5={base64}&expires={unix}",
	"long-lived token": "/f?v={file}&token={hex}&e={next year}&until={iso}",
	"signed path":      "/{base64}/{unix}/{file}/f",
	"signed segment":   "/exp={unix}~hmac={hex}/{file}",
	"signature last":   "/{file}/{unix}-{hex}",
	"time last":        "/{file}/{hex}/{unix}",
}

// signedAt returns a location that was signed some seconds from now.
func signedAt(format, file string, seconds int) func() string {
	expiry := time.Now().UTC().Add(time.Hour + time.Duration(seconds)*time.Second)
	sum := sha256.Sum256([]byte(strconv.Itoa(seconds)))
	return inTurn(strings.NewReplacer(
		"{file}", file, "{n}", strconv.Itoa(seconds),
		"{hex}", hex.EncodeToString(sum[:]), "{base64}", base64.RawURLEncoding.EncodeToString(sum[:16]),
		"{unix}", fmt.Sprint(expiry.Unix()), "{next year}", fmt.Sprint(expiry.AddDate(1, 0, 0).Unix()),
		"{iso}", expiry.Format(time.RFC3339), "{basic}", expiry.Format("20060102T150405Z"),
	).Replace(format))
}

func TestVersionIgnoresOnlyTargetSignature(t *testing.T) {
	for name, format := range signedURLs {
		t.Run(name, func(t *testing.T) {
			s, g := startStore(t, redirecting(signedAt(format, "old", 0)))
			got, err := g.readAround("k", func() { s.set(redirecting(signedAt(format, "old", 1))) })
			if got != oldContent {
				t.Fatalf("with another signature, got %d bytes, %v; want the object", len(got), err)
			}
			s.sent.Store(0)
			s.set(redirecting(signedAt(format, "old", 2)))
			g.want("k", oldContent)
			if sent := s.sent.Load(); sent >= chunkBytes {
				t.Errorf("with another signature, the origin sent %d bytes; want no chunk", sent)
			}

			s, g = startStore(t, redirecting(signedAt(format, "old", 0)))
			g.wantChanged("k", func() { s.set(redirecting(signedAt(format, "new", 0))) })
			g.want("k", newContent)
		})
	}
}

func TestAFileNameWithAFutureTimeIsPartOfTheVersion(t *testing.T) {
	s, g := startStore(t, redirecting(signedAt("/app-{unix}", "", 0)))
	before := g.want("k", oldContent)
	s.set(redirecting(signedAt("/app-{unix}", "", 100)))
	if after := g.want("k", oldContent); after.Version == before.Version {
		t.Errorf("both files have the version %q", after.Version)
	}
}
