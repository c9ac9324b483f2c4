package publish_test

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// zstdWindow returns a zstd frame of one raw block, with a window of 2^log bytes (RFC 8878, 3.1.1).
func zstdWindow(log byte, content []byte) []byte {
	block := binary.LittleEndian.AppendUint32(nil, uint32(len(content))<<3|1)
	return slices.Concat([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) << 3}, block[:3], content)
}

// tar755 returns a tar of one file with mode 755.
func tar755(t *testing.T, name, content string) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o755})
	_, written := w.Write([]byte(content))
	if err := errors.Join(err, written, w.Close()); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// TestOtherTools checks that an image has the same files when it is unpacked, as nodes do, and when
// it is packed again.
func TestOtherTools(t *testing.T) {
	t.Parallel()
	const (
		docker = "docker.container.image.v1+json"
		kit    = "kitops.modelkit."
		weight = "cncf.model.weight.v1."
		pack   = "cncf.model.config.v1+json"
	)
	repo := newServer(t, nil).open("tools")
	blob := func(mediaType string, content []byte) ocispec.Descriptor {
		return pushBlob(t, repo, "application/vnd."+mediaType, content)
	}
	text := func(mediaType, content string) ocispec.Descriptor { return blob(mediaType, []byte(content)) }
	one := func(name string) []byte { return tarOf(t, map[string][]byte{name: []byte("x")}) }
	raw := func(name, content, mode string) ocispec.Descriptor {
		return named(text(weight+"raw", content), model.AnnotationFilePath, name, model.AnnotationFileMetadata, `{"mode":`+mode+"}")
	}
	type blobs = []ocispec.Descriptor
	type tree = map[string]string
	for name, c := range map[string]struct {
		blobs            blobs // the config, then the layers
		want, repacked   tree  // repacked: if it differs
		byRules1         string
		refusal, warning string
		lacks            string // what Check names
	}{
		"ollama": {
			blobs: blobs{text(docker, "{}"), text("ollama.image.model", "w"), text("ollama.image.projector", "p"),
				text("ollama.image.license", "1"), text("ollama.image.license", "2")},
			want:     tree{"model.gguf": "w", "mmproj.gguf": "p", "LICENSE": "1", "LICENSE-2": "2"},
			byRules1: "copied",
		},
		"ollama with tensors": {blobs: blobs{text(docker, "{}"), text("ollama.image.tensor", "w")}, refusal: "only Ollama", byRules1: "copied"},
		"image without tars":  {blobs: blobs{text(docker, "{}"), text("acme.weights", "w")}, refusal: "acme.weights", byRules1: "copied"},
		"model runner": {
			blobs: blobs{text("docker.ai.model.config.v0.1+json", "{}"), text("docker.ai.gguf.v3", "1"), text("docker.ai.gguf.v3", "2"),
				text("docker.ai.license", "a"), named(text("docker.ai.license", "b"), ocispec.AnnotationTitle, "License")},
			want: tree{"model-00001-of-00002.gguf": "1", "model-00002-of-00002.gguf": "2", "LICENSE-2": "a", "License": "b"},
		},
		"old kit": {
			blobs: blobs{text(kit+"config.v1+json", `{"model":{"path":"./w/m"},"code":[{"path":"a/src/"},{"path":"b/c"}]}`),
				blob(kit+"model.v1.tar", one("m")), blob(kit+"code.v1.tar", one("src/f")), blob(kit+"code.v1.tar", one("c"))},
			want:     tree{"w/m": "x", "a/src/f": "x", "b/c": "x"},
			byRules1: "c m src/f",
		},
		"new kit": {
			blobs: blobs{text(kit+"config.v1+json", `{"model":{"path":"m/m","digest":"sha256:0"}}`), blob(kit+"model.v1.tar", one("m/m"))},
			want:  tree{"m/m": "x"},
		},
		"kit with a way out": {
			blobs:   blobs{text(kit+"config.v1+json", `{"model":{"path":"../m"}}`), blob(kit+"model.v1.tar", one("m"))},
			refusal: "leaves the model's folder", byRules1: "m",
		},
		"kit on another kit": {
			blobs: blobs{text(kit+"config.v1+json", `{"model":{"path":"r.example/base:v1"}}`), blob(kit+"code.v1.tar", one("c"))},
			want:  tree{"c": "x"}, lacks: "r.example/base:v1",
		},
		"wrong labels": {
			blobs: blobs{text(pack, "{}"), blob(weight+"tar+gzip", one("a")), blob(weight+"tar", gzipOf(t, one("b"))), blob(weight+"tar+gzip", zstdOf(t, one("c")))},
			want:  tree{"a": "x", "b": "x", "c": "x"},
		},
		"zstd --long":    {blobs: blobs{text(pack, "{}"), blob(weight+"tar+zstd", zstdWindow(27, one("a")))}, want: tree{"a": "x"}},
		"zstd --long=28": {blobs: blobs{text(docker, "{}"), blob("oci.image.layer.v1.tar+zstd", zstdWindow(28, one("a")))}, refusal: "--long=27"},
		"modes": {
			blobs: blobs{text(pack, "{}"), raw("a", script, "493"), raw("b", script, "420"), raw("c", "w", "493"),
				blob(weight+"tar", tar755(t, "d", script)), blob(weight+"tar", tar755(t, "e", "w"))},
			want:     tree{"a*": script, "b": script, "c": "w", "d*": script, "e*": "w"},
			repacked: tree{"a*": script, "b": script, "c": "w", "d*": script, "e": "w"},
			byRules1: "a b c d e",
		},
		"a clone": {
			blobs: blobs{text(pack, "{}"), blob(weight+"tar", one("a")), blob(weight+"tar", one(".git/config"))},
			want:  tree{"a": "x", ".git/config": "x"}, repacked: tree{"a": "x"},
			byRules1: ".git/config a", warning: ".git/config",
		},
		"empty folder": {
			blobs: blobs{text(pack, "{}"), blob(weight+"tar", one("e/a")),
				blob(weight+"tar", tarOf(t, nil, tar.Header{Typeflag: tar.TypeDir, Name: "e/"}, tar.Header{Typeflag: tar.TypeDir, Name: "e/1/"}))},
			want: tree{"e/a": "x"}, warning: "e/1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			image := pushManifest(t, repo, ocispec.MediaTypeImageManifest, ociManifest(c.blobs[0], nil, c.blobs[1:]...)).Digest.String()
			if c.byRules1 != "" {
				if got := listByRules1(t, repo, image); got != c.byRules1 {
					t.Errorf("by the first rules: %s, want %s", got, c.byRules1)
				}
			}
			source, err := publish.OpenImageSource(wait.Context(t), repo, image)
			if c.refusal != "" {
				_, pulled := publish.Pull(wait.Context(t), repo, image, t.TempDir(), publish.PullConfig{})
				for _, err := range []error{err, pulled} {
					if err == nil || !strings.Contains(err.Error(), c.refusal) {
						t.Errorf("%v, want %q", err, c.refusal)
					}
				}
				return
			}
			if err != nil || source == nil {
				t.Fatal(source, err)
			}
			defer source.Close()
			checkPulledModes(t, repo, image, c.want)
			if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: source, Target: repo, Tag: "packed", AllowIncomplete: true}); err != nil {
				t.Fatal(err)
			}
			if c.repacked == nil {
				c.repacked = c.want
			}
			checkPulledModes(t, repo, "packed", c.repacked)
			if c.lacks != "" {
				_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: source, Target: repo, Tag: "refused"})
				if _, ok := errors.AsType[*publish.IncompleteError](err); !ok || !strings.Contains(err.Error(), c.lacks) {
					t.Errorf("%v, want %q", err, c.lacks)
				}
			}
			if got := strings.Join(source.Warnings(), "\n"); !strings.Contains(got, c.warning) || c.warning == "" && got != "" {
				t.Errorf("warnings %q, want %q", got, c.warning)
			}
		})
	}
}

func listByRules1(t *testing.T, repo publish.ImageReader, image string) string {
	t.Helper()
	source, err := publish.OpenImageSourceByRules(wait.Context(t), repo, image, model.Rules1)
	if err != nil {
		t.Fatal(err)
	}
	if source == nil {
		return "copied"
	}
	defer source.Close()
	files, err := source.List(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range files {
		if f.Executable {
			f.Path += "*"
		}
		names = append(names, f.Path)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestImageWithUnfinishedDownload(t *testing.T) {
	t.Parallel()
	repo := newServer(t, nil).open("unfinished")
	layer := tarOf(t, map[string][]byte{"a": nil, "._____temp/w.bin": nil})
	pushArtifact(t, repo, "v1", noConfig, pushBlob(t, repo, ocispec.MediaTypeImageLayer, layer))
	source, err := publish.OpenImageSource(wait.Context(t), repo, "v1")
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	_, err = publish.Pack(wait.Context(t), publish.PackConfig{Source: source, Target: repo, Tag: "packed"})
	if _, ok := errors.AsType[*publish.IncompleteError](err); !ok {
		t.Errorf("packed with %v", err)
	}
}
