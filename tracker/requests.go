package tracker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/tracker/wire"
)

// refusal is an error that the caller receives: an HTTP status, and a text that says what to do.
type refusal struct {
	status int
	text   string
	reason string // see wire.ErrorReply
}

func (r *refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) error {
	return &refusal{status: status, text: fmt.Sprintf(format, args...)}
}

// caller is the sender of a request. If identities are not checked, the caller is the zero value, and may do
// everything.
type caller struct {
	id    certs.Identity
	known bool
}

// speakFor returns an error if the caller may not send messages for the node or mirror with this name.
func (c caller) speakFor(name string) error {
	if !c.known {
		return nil
	}
	isMirror := wire.IsMirror(name)
	switch c.id.Role {
	case certs.Node:
		if name == c.id.Name && !isMirror {
			return nil
		}
		if isMirror {
			return refuse(http.StatusForbidden, "the name %q is a mirror's: give the node another one", name)
		}
	case certs.Mirror:
		if isMirror {
			return nil
		}
	}
	return refuse(http.StatusForbidden, "certificate of %s may not speak for %q: use the certificate issued for that name", c.id, name)
}

// seesAllClusters reports whether the caller sees all clusters, and not only its own. This includes mirrors, which serve the
// whole region, and people whose certificate names no cluster.
func (c caller) seesAllClusters() bool {
	switch c.id.Role {
	case certs.Node, certs.Controller:
		return false
	case certs.Client:
		return c.id.Cluster == ""
	}
	return true
}

// seesLogins reports whether the caller may read the credentials for registries.
func (c caller) seesLogins() bool { return !c.known || c.id.Role == certs.Mirror }

// handle returns a handler that calls fn if the caller has one of the roles. Without roles, every identity may call. If fn
// returns a refusal, the handler sends it.
func (s *Server) handle(fn func(http.ResponseWriter, *http.Request, caller) error, roles ...certs.Role) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := s.identify(r, roles)
		if err == nil {
			err = fn(w, r, who)
		}
		if err == nil {
			return
		}
		no, ok := errors.AsType[*refusal](err)
		if !ok {
			// The answer was not sent, usually because the caller has hung up.
			s.log.DebugContext(r.Context(), "answer not sent", "path", r.URL.Path, "error", err)
			return
		}
		if no.status != http.StatusConflict { // every caller gets that once after a restart
			s.metrics.refused.WithLabelValues(strconv.Itoa(no.status)).Inc()
		}
		s.log.DebugContext(r.Context(), "request refused", "path", r.URL.Path, keyPeer, r.RemoteAddr, "status", no.status, "error", no)
		if err := writeJSON(w, no.status, wire.ErrorReply{Error: no.text, Reason: no.reason}); err != nil {
			s.log.DebugContext(r.Context(), "answer not sent", "path", r.URL.Path, "error", err)
		}
	})
}

func (s *Server) identify(r *http.Request, roles []certs.Role) (caller, error) {
	if s.cfg.Identify == nil {
		return caller{}, nil
	}
	id, ok := s.cfg.Identify(r)
	if !ok {
		return caller{}, refuse(http.StatusUnauthorized, "no Shoal certificate: connect with one made by `shoal certs issue`")
	}
	if len(roles) > 0 && !slices.Contains(roles, id.Role) {
		return caller{}, refuse(http.StatusForbidden, "certificate of %s may not do this: it needs a role of %v", id, roles)
	}
	return caller{id: id, known: true}, nil
}

// maxBodyTime is how long a client may take to send a body. Without a limit, slow clients could use up all connections.
const maxBodyTime = 20 * time.Second

func limitBodyTime(w http.ResponseWriter) error {
	err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(maxBodyTime))
	if errors.Is(err, http.ErrNotSupported) { // httptest.ResponseRecorder
		return nil
	}
	return err
}

// usualBody is how many bytes are allocated for a body before it arrives.
const usualBody = 128 << 10

// decode reads a body that consists of one JSON value of at most limit bytes.
func decode(w http.ResponseWriter, r *http.Request, limit int64, into any) error {
	if err := limitBodyTime(w); err != nil {
		return err
	}
	// A buffer that grows would leave three times the body as garbage.
	var body bytes.Buffer
	body.Grow(int(min(r.ContentLength, usualBody)) + bytes.MinRead)
	_, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, limit))
	if err == nil {
		err = json.Unmarshal(body.Bytes(), into)
	}
	if err != nil {
		return refuseBody(err, refuse(http.StatusBadRequest,
			"body is not the JSON that is wanted here (%v): send one value of the right form", err))
	}
	return nil
}

// refuseBody returns the refusal for a body that could not be read: status 413 if the body is too long, and `other` in
// all other cases.
func refuseBody(err, other error) error {
	if long, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return refuse(http.StatusRequestEntityTooLarge, "body is longer than %d bytes: send less", long.Limit)
	}
	return other
}

func writeJSON(w http.ResponseWriter, status int, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return writeBody(w, status, "application/json", body)
}

func writeBody(w http.ResponseWriter, status int, contentType string, body []byte) error {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, err := w.Write(body)
	return err
}

// Maximum lengths of texts. DNS names have at most 253 characters, and the values of node labels 63.
const (
	maxName  = 253
	maxLabel = 128
)

// checkText returns an error if a text is too long, or contains characters that could damage a log or terminal.
func checkText(what, s string, longest int) error {
	if len(s) > longest {
		return refuse(http.StatusBadRequest, "%s has %d bytes: send at most %d", what, len(s), longest)
	}
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return refuse(http.StatusBadRequest, "%s %q has characters that do not print: leave them out", what, s)
	}
	return nil
}

// checkName is checkText for required names.
func checkName(what, s string) error {
	if s == "" {
		return refuse(http.StatusBadRequest, "%s is missing", what)
	}
	return checkText(what, s, maxName)
}
