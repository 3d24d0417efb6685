package plainhttp

import "net/http"

// replyStep is how many bytes of a reply a client must read within WriteTimeout.
const replyStep = 256 << 10

// pacedWriter renews the write deadline after each replyStep. So a client that keeps reading gets a
// reply of any length. A shorter reply sets no deadline of its own.
type pacedWriter struct {
	http.ResponseWriter
	stepped int // the bytes that were written in this step
}

// Write implements http.ResponseWriter.
func (w *pacedWriter) Write(b []byte) (written int, err error) {
	for {
		if w.stepped == replyStep {
			w.stepped = 0
			giveReplyTime(w.ResponseWriter)
		}
		n, err := w.ResponseWriter.Write(b[written:min(written+replyStep-w.stepped, len(b))])
		written, w.stepped = written+n, w.stepped+n
		if err != nil || written == len(b) {
			return written, err
		}
	}
}

// Unwrap is for http.ResponseController.
func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// streamWriter renews the write deadline before each write. A stream waits for its origin between
// them, and that time must not count against the client.
type streamWriter struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w streamWriter) WriteHeader(status int) {
	giveReplyTime(w.ResponseWriter)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w streamWriter) Write(b []byte) (int, error) {
	giveReplyTime(w.ResponseWriter)
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w streamWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
