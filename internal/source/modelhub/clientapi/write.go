package clientapi

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"iter"
	"net/http"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// declinedHeader marks an error that the hub itself might not give.
const declinedHeader = "Shoal-Declined"

// Decline is WriteError for a request that the caller could still send to the hub itself. See Forwarder.Try.
func Decline(w http.ResponseWriter, status int, message string) {
	w.Header().Set(declinedHeader, "1")
	WriteError(w, status, message)
}

// WriteNotFound answers with a code of Hugging Face, such as EntryNotFound.
func WriteNotFound(w http.ResponseWriter, code, message string) {
	w.Header().Set("X-Error-Code", code)
	WriteError(w, http.StatusNotFound, message)
}

// WriteError also puts the message into a header, because most failed requests are of the kind HEAD.
func WriteError(w http.ResponseWriter, status int, message string) {
	message = "Shoal: " + message
	w.Header().Set("X-Error-Message", strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, message))
	writeJSON(w, status, map[string]string{"error": message})
}

func writeJSON[T any](w http.ResponseWriter, status int, value T) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.MarshalWrite(w, value, jsontext.AllowInvalidUTF8(true), json.Deterministic(true)) // it fails only if the client has gone
}

// streamed is a JSON array that is made while it is sent. Eight whole lists of 20,000 files would exceed the
// sidecar's memory.
type streamed[T any] struct {
	files    iter.Seq[clientcache.File]
	describe func(clientcache.File) T
}

// MarshalJSONTo implements json.MarshalerTo.
func (s streamed[T]) MarshalJSONTo(to *jsontext.Encoder) error {
	if err := to.WriteToken(jsontext.BeginArray); err != nil {
		return err
	}
	for f := range s.files {
		if err := json.MarshalEncode(to, s.describe(f)); err != nil {
			return err
		}
	}
	return to.WriteToken(jsontext.EndArray)
}
