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
