package signature_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

func listOf(t testing.TB, statement []byte) (*signature.FileList, error) {
	key := signaturetest.NewKey(t)
	verdict, err := ruleOf(t, key).Check(someImage, signature.Evidence{ModelSig: key.Bundle(t, statement)})
	return verdict.Files, err
}

func TestModelSigCoversEveryFile(t *testing.T) {
	key, repo := signaturetest.NewKey(t), newRepository(t)
	for name, tc := range map[string]struct{ path, content, cause string }{
		"attributes":       {".gitattributes", "x", ""},
		"added":            {"run.py", "x", `model.sig does not list the file "run.py"`},
		"nested model.sig": {"sub/model.sig", "x", "does not list"},
		"below .github":    {".github/run.py", "x", "does not list"},
		"below .gitignore": {".gitignore/run.py", "x", "does not list"},
		"long name":        {strings.Repeat("模", 80), "x", "does not list"},
		"missing":          {"config.json", "", `model.sig lists the file "config.json", which is missing`},
		"changed":          {"sub/weights.bin", "9876543210", `"sub/weights.bin" has other content than model.sig`},
	} {
		t.Run(name, func(t *testing.T) {
			content := someFiles()
			content["model.sig"] = key.ModelSig(t, content)
			if content[tc.path] = []byte(tc.content); tc.content == "" {
				delete(content, tc.path)
			}
			img := pack(t, repo, content)
			evidence := must(signature.Gather(t.Context(), repo, img.Digest(), img))
			list := must(ruleOf(t, key).Check(img.Digest(), evidence)).Files
			wantCause(t, list.CheckTable(img), tc.cause)
			wantCause(t, list.CheckImage(t.Context(), repo, img), tc.cause)
			wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, content)), tc.cause)
		})
	}
}

func TestOtherLayerBehindSignedTable(t *testing.T) {
	repo, content := newRepository(t), files{"weights.bin": []byte("right")}
	list, img := must(listOf(t, signaturetest.ModelStatement(content))), pack(t, repo, content)
	_, tar, err := oras.FetchBytes(t.Context(), repo.Blobs(), img.Layers[0].Digest.String(), oras.FetchBytesOptions{})
	wantCause(t, err, "")
	img.Index.Digest = "" // its manifests list the right layer
	for old, cause := range map[string]string{"right": "other content", "weigh": "other tar headers"} {
		forged := bytes.ReplaceAll(tar, []byte(old), []byte("wrong"))
		img.Layers[0].Digest = must(oras.PushBytes(t.Context(), repo, "", forged)).Digest
		wantCause(t, list.CheckTable(img), "")
		wantCause(t, list.CheckImage(t.Context(), repo, img), cause)
	}
}

func TestOtherLayersForOtherPlatform(t *testing.T) {
	repo := newRepository(t)
	other := pack(t, repo, files{"run.py": []byte("import os")}).Manifest
	other.Platform = &ocispec.Platform{OS: "linux", Architecture: "arm64"}
	var index ocispec.Index
	json.Unmarshal(must(repo.ReadManifest(t.Context(), pack(t, repo, someFiles()).Index)), &index)
	index.Manifests[1] = other
	must(oras.TagBytes(t.Context(), repo, index.MediaType, must(json.Marshal(index)), "mixed"))
	list := must(listOf(t, signaturetest.ModelStatement(someFiles())))
	wantCause(t, list.CheckImage(t.Context(), repo, must(model.Resolve(t.Context(), repo, "mixed"))), "other layers")
}

func TestModelSigRefusesLinks(t *testing.T) {
	content := files{"a": nil, "b": nil}
	list := must(listOf(t, signaturetest.ModelStatement(content)))
	for _, link := range []string{"b", ".gitignore", "model.sig"} {
		dir := writeFolder(t, content)
		os.Remove(filepath.Join(dir, link))
		wantCause(t, os.Symlink("a", filepath.Join(dir, link)), "")
		wantCause(t, list.CheckFolder(t.Context(), dir), "is a link")
	}
}

func TestStoppedHashingIsNoVerdict(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := must(listOf(t, signaturetest.ModelStatement(someFiles()))).CheckFolder(ctx, writeFolder(t, someFiles()))
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// shardStatement signs one file, whose name looks like that of a shard.
func shardStatement(content []byte, size int) []byte {
	var resources []string
	var sums []byte
	for start := 0; start < len(content); start += size {
		end := min(start+size, len(content))
		sum := sha256.Sum256(content[start:end])
		sums = append(sum[:], sums...)
		resources = slices.Insert(resources, 0,
			fmt.Sprintf(`{"name":"w:1:%d:%d","algorithm":"sha256","digest":"%x"}`, start, end, sum))
	}
	return signaturetest.Statement(digest.FromBytes(sums), "https://model_signing/signature/v1.0", fmt.Sprintf(
		`{"serialization":{"method":"shards","hash_type":"sha256","shard_size":%d},"resources":[%s]}`,
		size, strings.Join(resources, ",")))
}

func TestShardsCoverEveryByte(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	for range 40 {
		content := make([]byte, 1+random.IntN(60))
		source.Read(content)
		list := must(listOf(t, shardStatement(content, 1+random.IntN(30))))
		wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, files{"w:1": content})), "")
		changed := slices.Clone(content)
		changed[random.IntN(len(changed))]++
		for _, other := range [][]byte{changed, content[:len(content)-1], append(content, 0)} {
			wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, files{"w:1": other})), "other content")
		}
	}
}

func TestShardsOmitEmptyFiles(t *testing.T) {
	list := must(listOf(t, shardStatement([]byte("abc"), 2)))
	dir := writeFolder(t, files{"w:1": []byte("abc"), strings.Repeat("_", 200): nil, "b": nil})
	wantCause(t, list.CheckFolder(t.Context(), dir), "sign whole files, because shards omit empty ones")
}

func TestModelSigOfOneFile(t *testing.T) {
	statement := signaturetest.ModelStatement(files{".": []byte("abc")})
	list := must(listOf(t, bytes.Replace(statement, []byte(`[{"digest"`), []byte(`[{"name":"a.gguf","digest"`), 1)))
	wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, files{"a.gguf": []byte("abc")})), "")
	wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, files{"a.gguf": []byte("abd")})), "other content")
	wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, files{"a.py": []byte("abc")})), "does not list")
}

func TestOnlySourcesSkipFilesOfTools(t *testing.T) {
	content := files{"a": {1}, ".cache/listed": {2}}
	list := must(listOf(t, signaturetest.ModelStatement(content)))
	content[".git/HEAD"], content[".cache/other"], content["sub/.DS_Store"] = nil, nil, nil
	wantCause(t, list.CheckSource(t.Context(), writeFolder(t, content)), "")
	wantCause(t, list.CheckFolder(t.Context(), writeFolder(t, content)), "does not list")
	content[".cache/listed"] = []byte{3}
	wantCause(t, list.CheckSource(t.Context(), writeFolder(t, content)), "other content")
	content[".github/run.py"] = nil
	wantCause(t, list.CheckSource(t.Context(), writeFolder(t, content)), "--no-ignore-git-paths")
}

func TestUnusableModelSig(t *testing.T) {
	whole, shards := string(signaturetest.ModelStatement(someFiles())), string(shardStatement([]byte("abcdef"), 2))
	for _, tc := range []struct{ statement, old, new, cause string }{
		{whole, "signature/v1.0", "Digests/v0.1", "unsupported predicate"},
		{whole, `"files"`, `"tree"`, "unsupported method"},
		{whole, `"hash_type":"sha256"`, `"hash_type":"blake3"`, `unsupported hash "blake3"`},
		{whole, "config.json", "../config.json", "invalid entry"},
		{whole, "config.json", "sub/weights.bin", "repeated or missing"},
		{whole, `{"sha256"`, `{"sha512"`, "another subject"},
		{whole, "resources", "other", "malformed"},
		{shards, ":2:4", ":3:4", "repeated or missing"},
		{shards, ":2:4", ":4:2", "invalid entry"},
	} {
		_, err := listOf(t, []byte(strings.Replace(tc.statement, tc.old, tc.new, 1)))
		wantCause(t, err, tc.cause)
	}
}

func TestVectorsOfModelSigning(t *testing.T) {
	keyed := must(signature.KeyRule(must(os.ReadFile("testdata/elliptic-key.pub"))))
	keyless := keylessRule(string(must(os.ReadFile("testdata/public-good.json"))),
		`issuer: 'https://sigstore.verify.ibm.com/oauth2', subjectPattern: '.+@us\.ibm\.com'`)
	for name, tc := range map[string]struct {
		rule  *signature.Rule
		first string
	}{
		"v1.0.1-elliptic-key": {keyed, "signme-1\n"},
		"v1.1.0-elliptic-key": {keyed, "signme-1\n"},
		"v1.0.0-sigstore":     {keyless, "signme-1"},
	} {
		t.Run(name, func(t *testing.T) {
			content := files{
				"signme-1": []byte(tc.first), "signme-2": []byte("signme-2"),
				"model.sig": must(os.ReadFile("testdata/" + name + ".sig")),
			}
			dir := writeFolder(t, content)
			verdict, err := tc.rule.Check("", must(signature.GatherFolder(dir)))
			wantCause(t, err, "")
			wantCause(t, verdict.Files.CheckFolder(t.Context(), dir), "")
			content["ignore-me"] = []byte("import os") // v1.1.0 has it in ignore_paths
			wantCause(t, verdict.Files.CheckFolder(t.Context(), writeFolder(t, content)), "does not list")
		})
	}
}

// FuzzModelSig signs each input, to reach the parser. No input has the hashes of the folder.
func FuzzModelSig(f *testing.F) {
	f.Add(signaturetest.ModelStatement(files{"w:1": []byte("abcdef")}))
	f.Add(shardStatement([]byte("abcdef"), 2))
	dir := writeFolder(f, files{"w:1": []byte("abcdeX")})
	f.Fuzz(func(t *testing.T, statement []byte) {
		list, err := listOf(t, statement)
		if err == nil {
			err = list.CheckFolder(t.Context(), dir)
		}
		wantCause(t, err, "model.sig")
	})
}

func BenchmarkCheckFolder(b *testing.B) {
	weights := make([]byte, 64<<20)
	content := files{"a": weights, "b": weights, "c": weights, "d": weights}
	list, dir := must(listOf(b, signaturetest.ModelStatement(content))), writeFolder(b, content)
	b.SetBytes(int64(len(content) * len(weights)))
	for b.Loop() {
		wantCause(b, list.CheckFolder(b.Context(), dir), "")
	}
}
