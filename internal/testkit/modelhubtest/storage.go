package modelhubtest

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// storageURL returns a signed URL of a file in the object store.
func (s *Server) storageURL(model, commit, path string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Storage + "/lfs?" + url.Values{"model": {model}, "revision": {commit}, "filename": {path}, "Signature": {strconv.Itoa(s.signed)}}.Encode()
}

func (s *Server) serveStorage(w *faults.Writer, r *http.Request) {
	q := r.URL.Query()
	s.mu.Lock()
	signature := strconv.Itoa(s.signed)
	var e entry
	if m := s.models[q.Get("model")]; m != nil {
		e = m.commits[q.Get("revision")][q.Get("filename")]
	}
	s.mu.Unlock()
	refuse := func(status int, code string) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
	switch {
	case r.Header.Get("Authorization") != "" || r.Header.Get("Cookie") != "":
		refuse(http.StatusBadRequest, "InvalidArgument") // as S3: only one authentication mechanism is allowed
	case q.Get("Signature") != signature, q.Get("range") != "" && q.Get("range") != r.Header.Get("Range"):
		refuse(http.StatusForbidden, "AccessDenied")
	default:
		// huggingface_hub follows redirects within a host, and expects this header in the last answer.
		w.Header().Set("X-Repo-Commit", q.Get("revision"))
		s.sendFile(w, r, q.Get("filename"), e, `"`+e.sha256+`"`)
	}
}

// sendFile sends a file or a range of it.
func (s *Server) sendFile(w *faults.Writer, r *http.Request, path string, e entry, etag string) {
	w.Counter = s.counter(path)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("ETag", etag)
	http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(repeated(e.content), 0, e.size))
}

// repeated is a file that repeats these bytes without end.
type repeated []byte

// ReadAt implements io.ReaderAt.
func (r repeated) ReadAt(p []byte, at int64) (n int, _ error) {
	for n < len(p) {
		n += copy(p[n:], r[(at+int64(n))%int64(len(r)):])
	}
	return n, nil
}

func hexSHA256(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}
