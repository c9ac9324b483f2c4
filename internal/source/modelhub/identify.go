package modelhub

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/traffic/pace"
)

// This file finds the sizes and checksums that a list of Hugging Face's API does not tell.
//
// huggingface_hub needs only paths from a list. It takes a file's size from the answer to a HEAD
// request, and compares no hash (file_download.py, get_hf_file_metadata and http_get). So other
// servers get away with any size, oid or ETag. Shoal takes an ID for a hash only on evidence.

const (
	// maxSamples is how many files are read to learn what a server's IDs mean, and maxSampleBytes
	// their size. With several, a damaged one is noticed.
	maxSamples, maxSampleBytes = 3, 1 << 20
	// parallelHeads is about how many files the server is asked at once.
	parallelHeads = 16
	// sha256Digits is also the length of a Xet hash.
	sha256Digits = 2 * sha256.Size
)

// evidence is what all entries of a list show about their server, also those that are left out.
type evidence struct {
	// marksLarge means that entries have lfs or xetHash. So the others are files in git, and no pointers.
	marksLarge bool
	// usesGit means that an oid is git's hash.
	usesGit bool
	samples []file
}

// offerSample keeps the files that cost least to read.
func (e *evidence) offerSample(f file) {
	isSmall := f.size > 0 && f.size <= maxSampleBytes || f.size == 0 && isText(f.path)
	if !isSmall || !f.inGit || isEmptyBlob(f.oid) {
		return
	}
	e.samples = append(e.samples, f)
	slices.SortStableFunc(e.samples, func(a, b file) int { return cmp.Compare(sampleCost(a), sampleCost(b)) })
	e.samples = e.samples[:min(len(e.samples), maxSamples)]
}

// sampleCost puts texts first, because the listed size of another file may be that of its pointer.
func sampleCost(f file) int64 {
	if isText(f.path) {
		return f.size
	}
	return maxSampleBytes + f.size
}

func isText(name string) bool {
	return slices.Contains([]string{".gitattributes", ".json", ".md", ".txt"}, path.Ext(name))
}

// meaning is what one sort of ID, the oids or the ETags of a server, has turned out to be.
type meaning struct {
	// kind is as in model.File.Checksum, and digits the length of such IDs. kind is "" if it is not known.
	kind   string
	digits int
	// isNoSHA256 means that IDs only look like a sha256.
	isNoSHA256 bool
}

// learn compares the ID of a sample with its content.
func (m *meaning) learn(id, name string, content []byte) {
	if m.kind != "" {
		return
	}
	if kind := kindOfID(id, content); kind != "" {
		*m = meaning{kind: kind, digits: len(id)}
	} else if isHex(id, sha256Digits) && isText(name) { // wrong weights must not excuse themselves
		m.isNoSHA256 = true
	}
}

// checksum returns an ID as in model.File, or "". For the rule about 64 digits, see REGEX_SHA256 in
// huggingface_hub's file_download.py.
func (m meaning) checksum(id string) string {
	switch {
	case m.kind != "" && isHex(id, m.digits):
		return m.kind + ":" + id
	case !m.isNoSHA256 && isHex(id, sha256Digits):
		return "sha256:" + id
	}
	return ""
}

// kindOfID returns the kind of checksum that id is for content, or "".
func kindOfID(id string, content []byte) string {
	size := int64(len(content))
	ofGit := clientcache.NewBlobHash(id, size)
	ofGit.Write(content)
	sum256, sum1, sum5 := sha256.Sum256(content), sha1.Sum(content), md5.Sum(content)
	switch sum := hex.EncodeToString(sum256[:]); id {
	case hex.EncodeToString(ofGit.Sum(nil)), clientcache.PointerHash(id, sum, size):
		return "git-blob"
	case sum:
		return "sha256"
	case hex.EncodeToString(sum1[:]):
		return "sha1"
	case hex.EncodeToString(sum5[:]):
		return "md5"
	}
	return ""
}

func isEmptyBlob(oid string) bool { return kindOfID(oid, nil) == "git-blob" }

func isHex(text string, digits int) bool {
	return len(text) == digits && strings.Trim(text, "0123456789abcdef") == ""
}

// meanings are those of all IDs of a server.
type meanings struct{ oid, etag meaning }

// checksum returns the best checksum of a file, or "". A sha256 is best, because a draft needs it.
func (m meanings) checksum(oid string, d description) string {
	byOID, byETag := m.oid.checksum(oid), m.etag.checksum(d.etag)
	isBelieved := d.isLinked || m.etag.kind != ""
	switch {
	case isHex(d.etag, sha256Digits) && oid == clientcache.PointerHash(oid, d.etag, d.size):
		return "sha256:" + d.etag
	case isBelieved && strings.HasPrefix(byETag, "sha256:") && d.etag != d.xetHash:
		return byETag
	case isHex(d.xetHash, sha256Digits):
		return "xet:" + d.xetHash
	case m.oid.kind == "" && m.etag.kind != "":
		return cmp.Or(byETag, byOID)
	}
	return cmp.Or(byOID, byETag)
}

// identifyFiles completes the files of l that lack a size or a checksum.
func (s *Source) identifyFiles(ctx context.Context, l *listing, commit string, e evidence) error {
	var open []file
	for _, name := range l.names {
		if f := l.files[name]; f.checksum == "" || !f.hasSize {
			open = append(open, f)
		}
	}
	m := e.meanings(commit)
	lacksProof := func(f file) bool { return f.checksum == "" && (m.oid.kind == "" || f.oid == "") }
	if slices.ContainsFunc(open, lacksProof) {
		if err := s.readSamples(ctx, commit, e.samples, &m); err != nil {
			return err
		}
	}
	err := concurrent.Times(ctx, len(open), parallelHeads, func(ctx context.Context, i int) error {
		f := &open[i]
		if listed := m.oid.checksum(f.oid); e.marksLarge && f.inGit && f.hasSize && listed != "" {
			f.checksum = listed
			return nil
		}
		d, err := s.describe(ctx, commit, *f)
		f.size, f.etag, f.checksum = d.size, d.etag, cmp.Or(f.checksum, m.checksum(f.oid, d))
		f.inGit = f.inGit && f.size <= maxKept
		return err
	})
	for _, f := range open {
		name, _ := s.pathOf(f)
		l.files[name] = f
	}
	return cmp.Or(err, ctx.Err())
}

// meanings returns what is known without a sample.
func (e evidence) meanings(commit string) (m meanings) {
	if len(commit) == sha256Digits { // git's hashes have this length, too
		m.oid.isNoSHA256, m.etag.isNoSHA256 = true, true
	}
	if e.usesGit && isCommit(commit) {
		m.oid = meaning{kind: "git-blob", digits: len(commit)}
	}
	return m
}

// readSamples reads small files until m has all that they can tell.
func (s *Source) readSamples(ctx context.Context, commit string, samples []file, m *meanings) error {
	for _, f := range samples {
		d, err := s.head(ctx, commit, f.path)
		var content []byte
		if err == nil && d.size <= maxSampleBytes {
			content, err = s.readSample(ctx, commit, f.path)
		}
		if err != nil && !IsDenied(err) { // an outage must not weaken the check
			return err
		}
		if len(content) == 0 || len(content) > maxSampleBytes {
			continue
		}
		m.oid.learn(f.oid, f.path, content)
		m.etag.learn(d.etag, f.path, content)
		if (m.oid.kind != "" || f.oid == "") && (m.etag.kind != "" || d.etag == "") {
			break
		}
	}
	return nil
}

// readSample returns at most maxSampleBytes + 1 bytes.
func (s *Source) readSample(ctx context.Context, commit, name string) (content []byte, err error) {
	read := func(watch *pace.Watch, answer *http.Response) (err error) {
		content, err = io.ReadAll(io.LimitReader(watch.Answer(answer, s.client), maxSampleBytes+1))
		return err
	}
	err = s.getFile(ctx, &s.cfg.Options, commit, name, "", read)
	return content, err
}

// description is what a server says about one file.
type description struct {
	size          int64 // 0 also if it is not known
	etag, xetHash string
	// isLinked means that etag is from X-Linked-Etag, where Hugging Face has the sha256 of a large file.
	isLinked bool
}

// maxETag limits the bytes of an ETag that are kept.
const maxETag = 128

// parseDescription reads the header of a file, or of the redirect to it.
func parseDescription(header http.Header, isRedirect bool) (d description) {
	linked, size := header.Get("X-Linked-Etag"), header.Get("X-Linked-Size")
	if !isRedirect {
		size = cmp.Or(size, header.Get("Content-Length"))
	}
	if n, err := strconv.ParseInt(size, 10, 64); err == nil && n > 0 {
		d.size = n
	}
	etag := strings.Trim(strings.TrimPrefix(cmp.Or(linked, header.Get("ETag")), "W/"), `"`)
	d.etag, d.isLinked = cleanID(etag[:min(len(etag), maxETag)]), linked != ""
	d.xetHash = cleanID(header.Get("X-Xet-Hash"))
	return d
}

// cleanID removes what differs between the servers' ways to write a hash.
func cleanID(id string) string { return strings.TrimPrefix(strings.ToLower(id), "sha256:") }

// head asks about a file. The result is zero if the server refuses: a GET may work, or has a better error.
func (s *Source) head(ctx context.Context, commit, name string) (d description, _ error) {
	at, err := s.locateAtHub(commit, name)
	if err != nil {
		return d, err
	}
	errs := s.errorsOf(http.MethodHead, at)
	err = s.cfg.Repeat(ctx, name, errs, func(ctx context.Context, _ *pace.Watch) error {
		// A URL of the storage is signed only for GET, and has the storage's own ETag.
		isLast := func(redirect http.Header, to *url.URL) bool {
			d = parseDescription(redirect, true)
			return isStorage(to) && (d.isLinked || !s.isHub(to))
		}
		answer, _, err := s.sendRequest(ctx, http.MethodHead, at, "", isLast)
		if answer != nil {
			answer.Body.Close()
			d = parseDescription(answer.Header, false)
		}
		_, isRefused := errors.AsType[*refusal](err)
		if _, mayPass := errs.IsTemporary(err); isRefused && !mayPass {
			return nil
		}
		return err
	})
	return d, err
}

// maxPointerBytes is the size of the longest pointer (git-lfs/docs/spec.md).
const maxPointerBytes = 1024

// describe is head, but always finds the size. If no answer and no list has it, it reads the file.
func (s *Source) describe(ctx context.Context, commit string, f file) (description, error) {
	d, err := s.head(ctx, commit, f.path)
	if err != nil || d.size > 0 {
		return d, err
	}
	read := func(watch *pace.Watch, answer *http.Response) (err error) {
		switch {
		case answer.ContentLength >= 0:
			d.size = answer.ContentLength
		case f.size > maxPointerBytes:
			d.size = f.size
		default:
			d.size, err = io.Copy(io.Discard, watch.Answer(answer, s.client))
		}
		return err
	}
	err = s.getFile(ctx, &s.cfg.Options, commit, f.path, "", read)
	return d, err
}
