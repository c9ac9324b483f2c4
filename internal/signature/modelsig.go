package signature

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
)

const (
	modelSigName   = "model.sig"
	modelPredicate = "https://model_signing/signature/v1.0"
	// maxResources is more than fit into maxModelSig, unless they are malformed.
	maxResources = 100_000
)

// modelManifest is the predicate of model.sig (model-signing-spec, section 5.2). Its ignore_paths are not read:
// anybody could put code at such a path.
type modelManifest struct {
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

// shard is a signed range of a file.
type shard struct {
	start, end int64 // both are 0 for a whole file
	sum        digest.Digest
}

func (r *Rule) checkModelSig(raw []byte) (Verdict, error) {
	if len(raw) > maxModelSig {
		return Verdict{}, errOversized
	}
	s, err := parseBundle(modelSigName, raw)
	if err != nil {
		return Verdict{}, err
	}
	signer, err := r.findSigner(s)
	if err != nil {
		return Verdict{}, err
	}
	files, err := parseModelStatement(s.bundle.GetDsseEnvelope().GetPayload())
	if err != nil {
		return Verdict{}, err
	}
	list := &FileList{digest: digest.FromBytes(raw), files: files}
	return Verdict{Signer: signer, Evidence: Evidence{ModelSig: raw}, Files: list}, nil
}

// parseModelStatement returns the shards of each file, in order and without gaps.
func parseModelStatement(payload []byte) (map[string][]shard, error) {
	var claim statement
	var manifest modelManifest
	switch {
	case jsonlimit.Unmarshal(payload, &claim, maxResources) != nil:
		return nil, malformed(modelSigName)
	case claim.PredicateType != modelPredicate:
		return nil, unusable("the unsupported predicate", claim.PredicateType)
	case json.Unmarshal(claim.Predicate, &manifest) != nil || len(manifest.Resources) == 0:
		return nil, malformed(modelSigName)
	}
	files, root, err := manifest.listFiles()
	if err != nil {
		return nil, err
	}
	if !claim.isAbout(root) {
		return nil, unusable("another subject than its files, which give", root.String())
	}
	return files, nil
}

func unusable(what, value string) error {
	return fail(almostRight, "%s has %s %s: sign the folder again with model_signing 1.0 or later, and sha256",
		modelSigName, what, quote(value, 120))
}

// isSHA256 also accepts the name that model_signing gives to the hash of a shard.
func isSHA256(name string) bool { return name == "sha256" || strings.HasPrefix(name, "sha256-sharded") }

// listFiles also returns the digest of all hashes (model-signing-spec, section 6.5.1).
func (m modelManifest) listFiles() (map[string][]shard, digest.Digest, error) {
	switch s := m.Serialization; {
	case s.Method != "files" && s.Method != "shards":
		return nil, "", unusable("the unsupported method", s.Method)
	case !isSHA256(s.HashType):
		return nil, "", unusable("the unsupported hash", s.HashType)
	}
	files, root := map[string][]shard{}, digest.SHA256.Digester()
	var paths []string
	for _, resource := range m.Resources {
		path, s := resource.Name, shard{}
		if m.Serialization.Method == "shards" {
			path, s = parseShardName(resource.Name)
		}
		sum, err := hex.DecodeString(resource.Digest)
		s.sum = digest.NewDigestFromBytes(digest.SHA256, sum)
		if err != nil || s.sum.Validate() != nil || !isSHA256(resource.Algorithm) ||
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
func parseShardName(name string) (path string, s shard) {
	match := shardName.FindStringSubmatch(name)
	if match == nil {
		return "", shard{}
	}
	start, startErr := strconv.ParseInt(match[2], 10, 64)
	end, endErr := strconv.ParseInt(match[3], 10, 64)
	if startErr != nil || endErr != nil || end <= start {
		return "", shard{}
	}
	return match[1], shard{start: start, end: end}
}

// sortShards reports whether the shards cover each byte once, from the start of the file.
func sortShards(shards []shard) bool {
	slices.SortFunc(shards, func(a, b shard) int { return cmp.Compare(a.start, b.start) })
	var next int64
	for _, s := range shards {
		if s.start != next {
			return false
		}
		next = s.end
	}
	return next > 0 || len(shards) == 1
}
