package objects_test

import (
	"archive/zip"
	"bytes"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
)

func TestAFileServerServesTheGroup(t *testing.T) {
	var b bucket
	data := b.put("css/site.css", "1", content(1, 5*chunk))
	server := http.FileServerFS(alone(t, b.config()).FS())
	for path, want := range map[string]int{"/css/site.css": 200, "/css/none.css": 404, "/css/": 404, "/": 200} {
		reply := httptest.NewRecorder()
		server.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, path, nil))
		if reply.Code != want || path == "/css/site.css" && !bytes.Equal(reply.Body.Bytes(), data) {
			t.Errorf("%s: status %d with %d bytes, want %d", path, reply.Code, reply.Body.Len(), want)
		}
	}
}

// A file server redirects a request for index.html to its directory.
func TestAFileServerServesTheIndexOfADirectory(t *testing.T) {
	var b bucket
	data := b.put("docs/index.html", "1", content(1, chunk))
	server := http.FileServerFS(alone(t, b.config()).FS())
	for path, want := range map[string]int{"/docs/index.html": 301, "/docs": 301, "/docs/": 200, "/other/": 404} {
		reply := httptest.NewRecorder()
		server.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, path, nil))
		if reply.Code != want || want == 200 && !bytes.Equal(reply.Body.Bytes(), data) {
			t.Errorf("%s: status %d with %d bytes, want %d", path, reply.Code, reply.Body.Len(), want)
		}
	}
}

func TestOneEntryOfAnArchiveIsReadWithoutTheRest(t *testing.T) {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for i := range 100 {
		entry, _ := w.Create(strconv.Itoa(i))
		entry.Write(content(byte(i), 10*chunk))
	}
	w.Close()
	var b bucket
	b.put("all.zip", "1", archive.Bytes())
	file, err := alone(t, b.config()).FS().Open("all.zip")
	if err != nil {
		t.Fatal(err)
	}
	info, _ := file.Stat()
	r, err := zip.NewReader(file.(io.ReaderAt), info.Size())
	if err != nil {
		t.Fatal(err)
	}
	got, err := fs.ReadFile(r, "42")
	file.Close()
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || !bytes.Equal(got, content(42, 10*chunk)) || b.bytes > 25*chunk {
		t.Errorf("%d bytes, %v, after %d of %d were loaded", len(got), err, b.bytes, archive.Len())
	}
}
