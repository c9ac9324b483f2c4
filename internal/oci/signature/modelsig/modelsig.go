// Package modelsig reads the list of files in the model.sig of OpenSSF Model Signing, and compares it
// with the names in a model. It verifies nothing. Package signature calls it after it has checked
// the signer, and package publish to warn of an image that nodes would refuse.
package modelsig

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// Name is the path of the signature in a model.
	Name = "model.sig"
	// MaxBytes limits its size. It is enough for about 30,000 files.
	MaxBytes = 8 << 20

	predicateType = "https://model_signing/signature/v1.0"
	// maxResources is more than fit into MaxBytes, unless they are malformed.
	maxResources = 100_000
)

// Files has the shards of each path, in order and without gaps.
type Files map[string][]Shard

// manifest is the predicate of model.sig (model-signing-spec, section 5.2). Its ignore_paths are not read:
// anybody could put code at such a path.
type manifest struct {
	Resources []struct {
		Name      string `json:"name"`
		Algorithm string `json:"algorithm"`
		Digest    string `json:"digest"`
	} `json:"resources"`
	Serialization struct {
		Method   string `json:"method"`
		HashType string `json:"hash_type"`
	} `json:"serialization"`
}

// Shard is a signed range of a file.
type Shard struct {
	Start, End int64 // both are 0 for a whole file
	Sum        digest.Digest
}

var errMalformed = errors.New(Name + " is malformed: download it again, or sign the folder again")

// Parse reads a whole model.sig.
func Parse(raw []byte) (Files, error) {
	var bundle struct{ DSSEEnvelope struct{ Payload []byte } }
	if stream.UnmarshalJSON(raw, &bundle, maxResources) != nil {
		return nil, errMalformed
	}
	return ParseStatement(bundle.DSSEEnvelope.Payload)
}

// ParseStatement reads the signed part of a model.sig, which is an in-toto statement.
func ParseStatement(payload []byte) (Files, error) {
	var claim struct {
		Subject []struct {
			Name   string
			Digest map[digest.Algorithm]string
		}
		PredicateType string
		Predicate     json.RawMessage
	}
	var m manifest
	switch {
	case stream.UnmarshalJSON(payload, &claim, maxResources) != nil:
		return nil, errMalformed
	case claim.PredicateType != predicateType:
		return nil, unusable("the unsupported predicate", claim.PredicateType)
	case json.Unmarshal(claim.Predicate, &m) != nil || len(m.Resources) == 0 || len(claim.Subject) == 0:
		return nil, errMalformed
	}
	subject := claim.Subject[0] // model_signing takes only one
	files, root, err := m.listFiles(subject.Name)
	if err == nil && subject.Digest[digest.SHA256] != root.Encoded() {
		return nil, unusable("another subject than its files, which give", root.String())
	}
	return files, err
}

func unusable(what, value string) error {
	return fmt.Errorf("%s has %s %s: sign the folder again with model_signing 1.0 or later, and sha256",
		Name, what, Quote(value, 120))
}

// isSHA256 also accepts the name that model_signing gives to the hash of a shard.
func isSHA256(name string) bool { return name == "sha256" || strings.HasPrefix(name, "sha256-sharded") }

// listFiles also returns the digest of all hashes (model-signing-spec, section 6.5.1).
// If the model is one file, model_signing lists it as ".", and single is its name.
func (m manifest) listFiles(single string) (Files, digest.Digest, error) {
	switch s := m.Serialization; {
	case s.Method != "files" && s.Method != "shards":
		return nil, "", unusable("the unsupported method", s.Method)
	case !isSHA256(s.HashType):
		return nil, "", unusable("the unsupported hash", s.HashType)
	}
	files, root := Files{}, digest.SHA256.Digester()
	var paths []string
	for _, resource := range m.Resources {
		path, s := resource.Name, Shard{}
		if m.Serialization.Method == "shards" {
			path, s = parseShardName(resource.Name)
		}
		if path == "." {
			path = single
		}
		sum, err := hex.DecodeString(resource.Digest)
		s.Sum = digest.NewDigestFromBytes(digest.SHA256, sum)
		if err != nil || s.Sum.Validate() != nil || !isSHA256(resource.Algorithm) ||
			!fs.ValidPath(path) || path == "." {
			return nil, "", unusable("the invalid entry", resource.Name)
		}
		root.Hash().Write(sum)
		if files[path] = append(files[path], s); len(files[path]) == 1 {
			paths = append(paths, path)
		}
	}
	for _, path := range paths {
		if !sortShards(files[path]) {
			return nil, "", unusable("repeated or missing entries for", path)
		}
	}
	return files, root.Digest(), nil
}

var shardName = regexp.MustCompile(`^(.+):([0-9]+):([0-9]+)$`)

// parseShardName reads "PATH:START:END". The path is "" if name has another form.
func parseShardName(name string) (path string, s Shard) {
	match := shardName.FindStringSubmatch(name)
	if match == nil {
		return "", Shard{}
	}
	start, startErr := strconv.ParseInt(match[2], 10, 64)
	end, endErr := strconv.ParseInt(match[3], 10, 64)
	if startErr != nil || endErr != nil || end <= start {
		return "", Shard{}
	}
	return match[1], Shard{Start: start, End: end}
}

// sortShards reports whether the shards cover each byte once, from the start of the file.
func sortShards(shards []Shard) bool {
	slices.SortFunc(shards, func(a, b Shard) int { return cmp.Compare(a.Start, b.Start) })
	var next int64
	for _, s := range shards {
		if s.Start != next {
			return false
		}
		next = s.End
	}
	return next > 0 || len(shards) == 1
}
