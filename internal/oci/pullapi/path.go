// Package pullapi has what a server needs for the read side of the OCI distribution API: it parses paths and ranges,
// and writes answers and errors. The mirror uses it for nodes, and package peer/endpoint for containerd. They decide
// what to send.
//
// It also defines the headers that nodes and mirrors use between each other, such as AccessHeader.
package pullapi

import (
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/digests"
)

// Kind says what a path of the API names.
type Kind int

// The kinds.
const (
	Base        Kind = iota // GET /v2/
	Blobs                   // a blob, by digest
	Manifests               // a manifest, by digest or tag
	Referrers               // the manifests that refer to a digest
	Tags                    // the tags of a repository
	PieceHashes             // piece hashes of a blob; an extension of Shoal (distribution-spec: _<extension>/<component>)
)

// Target is a parsed path.
type Target struct {
	Kind       Kind
	Repository string
	Reference  string // a digest, or a tag for Manifests
}

// Digest returns the reference if it is a sha256 digest.
func (t Target) Digest() (digest.Digest, bool) {
	d := digest.Digest(t.Reference)
	return d, digests.IsSHA256(d)
}

// Errors of Parse.
var (
	ErrNoRoute   = errors.New("only GET and HEAD of /v2/, blobs, manifests, tags and referrers are answered")
	ErrName      = errors.New("repository name is not valid")
	ErrReference = errors.New("reference is not a tag or a sha256 digest")
)

// The patterns are the distribution-spec's ("Pulling manifests").
const (
	namePattern = `^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*$`
	tagPattern  = `^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`
	maxName     = 255 // bytes; the limit of most registries
)

// Parser parses paths of the API.
type Parser struct{ name, tag *regexp.Regexp }

// NewParser returns a Parser.
func NewParser() Parser {
	return Parser{name: regexp.MustCompile(namePattern), tag: regexp.MustCompile(tagPattern)}
}

// Parse parses a path of the API, such as /v2/ns/model/manifests/v1. A repository's name may contain "blobs" or
// "manifests", so the last such word in the path counts.
func (p Parser) Parse(path string) (Target, error) {
	rest, ok := strings.CutPrefix(path, "/v2/")
	if !ok {
		if path == "/v2" {
			return Target{}, nil
		}
		return Target{}, ErrNoRoute
	}
	if rest == "" {
		return Target{}, nil
	}
	head, reference, ok := strings.CutLast(rest, "/")
	if !ok {
		return Target{}, ErrNoRoute
	}
	name, word, ok := strings.CutLast(head, "/")
	if !ok {
		return Target{}, ErrNoRoute
	}
	t := Target{Repository: name, Reference: reference}
	if ext, ok := strings.CutSuffix(name, "/_shoal"); ok && word == "segments" {
		t.Repository, name, word = ext, ext, "_shoal/segments"
	}
	switch word {
	case "blobs":
		t.Kind = Blobs
	case "manifests":
		t.Kind = Manifests
	case "referrers":
		t.Kind = Referrers
	case "tags":
		if reference != "list" {
			return Target{}, ErrNoRoute
		}
		t.Kind, t.Reference = Tags, ""
	case "_shoal/segments":
		t.Kind = PieceHashes
	default:
		return Target{}, ErrNoRoute
	}
	if len(name) > maxName || !p.name.MatchString(name) {
		return Target{}, ErrName
	}
	if t.Kind == Tags {
		return t, nil
	}
	if _, isDigest := t.Digest(); !isDigest && (t.Kind != Manifests || !p.tag.MatchString(reference)) {
		return Target{}, ErrReference
	}
	return t, nil
}

// ErrRange means that a range is outside the blob (status 416, RFC 9110).
var ErrRange = errors.New("range lies outside the blob")

// ParseRange parses the Range header of a request for a blob of size bytes. "bytes=10-19" returns off 10 and n 10.
// partial is false if the header has to be ignored (RFC 9110, section 14.2): it is missing or malformed, has another
// unit, or several ranges.
func ParseRange(header string, size int64) (off, n int64, partial bool, err error) {
	spec, ok := strings.CutPrefix(header, "bytes=")
	if !ok || strings.Contains(spec, ",") {
		return 0, size, false, nil
	}
	first, last, ok := strings.Cut(strings.TrimSpace(spec), "-")
	if !ok {
		return 0, size, false, nil
	}
	if first == "" { // the last bytes of the blob
		suffix, ok := ParseOffset(last)
		switch {
		case !ok:
			return 0, size, false, nil
		case suffix == 0 || size == 0:
			return 0, 0, false, ErrRange
		}
		suffix = min(suffix, size)
		return size - suffix, suffix, true, nil
	}
	off, ok = ParseOffset(first)
	if !ok {
		return 0, size, false, nil
	}
	end := size
	if last != "" {
		to, ok := ParseOffset(last)
		if !ok || to < off {
			return 0, size, false, nil
		}
		if to < size-1 {
			end = to + 1
		}
	}
	if off >= size {
		return 0, 0, false, ErrRange
	}
	return off, end - off, true, nil
}

// ParseOffset parses a number that has only digits. Unlike strconv.ParseInt, it rejects a sign.
func ParseOffset(s string) (int64, bool) {
	if s == "" || strings.Trim(s, "0123456789") != "" {
		return 0, false
	}
	n, err := strconv.ParseInt(s, 10, 64)
	return n, err == nil
}

// Namespace returns the registry that a request names by containerd's parameter ns, or "".
func Namespace(r *http.Request) string { return r.URL.Query().Get("ns") }
