package folder

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source"
)

// download describes a run of hf download. Each field has paths, separated by spaces.
type download struct{ finished, begun, others string }

func (d download) list() string {
	var entries []string
	for file := range strings.FieldsSeq(d.finished + " " + d.begun + " " + d.others) {
		entries = append(entries, fmt.Sprintf(`%q: {"size": 1, "blob_id": "0a", "lfs_sha256": %q}`, file, blobOf(file)))
	}
	return `{"format_version": 1, "files": {` + strings.Join(entries, ", ") + "}}"
}

func blobOf(file string) string { return digest.FromString(file).Encoded() }

// contentOf returns a whole file of the format that the name has.
func contentOf(file string) string {
	switch filepath.Ext(file) {
	case ".safetensors":
		return "\x02\x00\x00\x00\x00\x00\x00\x00{}"
	case ".gguf":
		return "GGUF\x03" + strings.Repeat("\x00", 19)
	}
	return "\x80\x02"
}

// inLocalDir writes what huggingface_hub 2.9 leaves with --local-dir, and returns the model's folder.
func (d download) inLocalDir(t *testing.T, dir string) string {
	notes := dir + "/.cache/huggingface/"
	write(t, notes+"trees/c1.json", d.list())
	for file := range strings.FieldsSeq(d.finished + " " + d.begun) {
		write(t, notes+"download/"+file+".lock", "")
	}
	for file := range strings.FieldsSeq(d.finished) {
		write(t, notes+"download/"+file+".metadata", "c1\n"+blobOf(file)+"\n1800000000.5\n")
		write(t, dir+"/"+file, contentOf(file))
	}
	return dir
}

// inCache is inLocalDir for the client's cache.
func (d download) inCache(t *testing.T, dir string) string {
	write(t, dir+"/models--m/trees/c1.json", d.list())
	for file := range strings.FieldsSeq(d.finished + " " + d.begun) {
		write(t, dir+"/.locks/models--m/"+blobOf(file)+".lock", "")
	}
	for file := range strings.FieldsSeq(d.finished) {
		write(t, dir+"/models--m/blobs/"+blobOf(file), contentOf(file))
		write(t, dir+"/models--m/snapshots/c1/"+file, contentOf(file))
	}
	return dir + "/models--m/snapshots/c1"
}

// verdict returns what publish.Check says about a folder.
func verdict(t *testing.T, dir string, cfg Config) string {
	t.Helper()
	s, err := Open(dir, cfg)
	if err != nil {
		t.Fatal(err)
	}
	files, err := s.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	warnings, err := publish.Check(t.Context(), s, files)
	if incomplete, ok := errors.AsType[*publish.IncompleteError](err); ok {
		return "refused: " + strings.Join(incomplete.Problems, "\n")
	} else if err != nil {
		t.Fatal(err)
	}
	if len(warnings) > 0 {
		return "warning: " + strings.Join(warnings, "\n")
	}
	return "accepted"
}

func TestFailedDownload(t *testing.T) {
	const (
		main, original = "pytorch_model.bin", "original/consolidated.00.pth"
		unet           = "unet/diffusion_pytorch_model.safetensors"
		pipeline       = "model_index.json unet/config.json vae/diffusion_pytorch_model.bin"
	)
	for name, c := range map[string]struct {
		download
		open, exclude string
		oneCopy       bool
		quantization  string
		want, naming  string
	}{
		"complete":                      {download: download{finished: "config.json " + main}, want: "accepted"},
		"the weights have failed":       {download: download{"config.json", main, original}, want: "refused", naming: main},
		"stopped before the weights":    {download: download{"config.json", "", main}, want: "refused", naming: main},
		"only the original has come":    {download: download{"config.json " + original, main, ""}, want: "refused", naming: main},
		"only a projector has come":     {download: download{"README.md mmproj.bin", "", "m-Q4_0.gguf"}, want: "refused", naming: "m-Q4_0.gguf"},
		"the UNet has failed":           {download: download{pipeline, unet, ""}, want: "refused", naming: unet},
		"only the UNet is pushed":       {download: download{pipeline, unet, ""}, open: "unet", want: "refused", naming: " diffusion_pytorch_model"},
		"only the VAE is pushed":        {download: download{pipeline, unet, ""}, open: "vae", want: "accepted"},
		"the UNet is excluded":          {download: download{pipeline, unet, ""}, exclude: "unet/*", want: "accepted"},
		"the UNet was not begun":        {download: download{pipeline, "", unet}, want: "refused", naming: unet},
		"all of the UNet is left out":   {download: download{"vae/diffusion_pytorch_model.bin", "", unet}, want: "warning", naming: unet},
		"the tokenizer has failed":      {download: download{main, "tokenizer.json", ""}, want: "refused", naming: "tokenizer.json"},
		"only ONNX is wanted":           {download: download{"config.json onnx/m.onnx", "", main}, want: "warning", naming: main},
		"only one checkpoint is wanted": {download: download{"unet/config.json all.ckpt", "", unet}, want: "warning", naming: unet},
		"the tokenizer is excluded":     {download: download{main, "tokenizer.json", ""}, exclude: "tokenizer.json", want: "accepted"},
		"an unwanted copy has failed":   {download: download{"model.safetensors", main, ""}, oneCopy: true, want: "accepted"},
		"an unwanted GGUF has failed":   {download: download{"m-Q4_0.gguf", "m-Q8_0.gguf", ""}, quantization: "Q4_0", want: "accepted"},
		"the projector has failed":      {download: download{"m-Q4_0.gguf", "mmproj-F16.gguf", ""}, quantization: "Q4_0", want: "refused", naming: "mmproj"},
		"a second format has failed":    {download: download{main, "model.safetensors", ""}, want: "refused", naming: "model.safetensors"},
		"the original is left out":      {download: download{main + " original/params.json", "", original}, want: "accepted"},
		"other formats are left out":    {download: download{main, "", "tf_model.h5 onnx/model.onnx Q8_0/m.gguf openvino/openvino_model.bin"}, want: "accepted"},
		"the push leaves out weights":   {download: download{"config.json " + main, "", "tf_model.h5"}, exclude: "*.bin", want: "accepted"},
		"only a tokenizer is wanted":    {download: download{"tokenizer.json", "", main}, exclude: "*.bin", want: "accepted"},
		"no weights in the list":        {download: download{"tokenizer.json", "", "README.md training_args.bin"}, want: "accepted"},
	} {
		for layout, create := range map[string]func(*testing.T, string) string{"cache": c.inCache, "local-dir": c.inLocalDir} {
			files := source.Globs{Exclude: strings.Fields(c.exclude), OneCopy: c.oneCopy, Quantization: c.quantization}
			got := verdict(t, filepath.Join(create(t, t.TempDir()), c.open), Config{Files: files})
			if !strings.HasPrefix(got, c.want) || !strings.Contains(got, c.naming) {
				t.Errorf("%s, in a %s: want %s with %q, got %s", name, layout, c.want, c.naming, got)
			}
		}
	}
}

func TestOtherNotesOfDownloads(t *testing.T) {
	whole, failed := download{finished: "config.json new.bin"}, download{"config.json", "pytorch_model.bin", ""}
	for name, c := range map[string]struct {
		create func(dir string) string
		want   string
	}{
		"one of two downloads in a folder": {func(dir string) string {
			whole.inLocalDir(t, dir+"/a")
			failed.inLocalDir(t, dir+"/b")
			return dir
		}, "refused: the download from Hugging Face lacks its weights: b/pytorch_model.bin"},
		"the list of an earlier commit": {func(dir string) string {
			write(t, dir+"/.cache/huggingface/trees/c0.json", download{others: "old/pytorch_model.bin"}.list())
			return whole.inLocalDir(t, dir)
		}, "accepted"},
		"a list of another format": {func(dir string) string {
			write(t, whole.inLocalDir(t, dir)+"/.cache/huggingface/trees/c1.json", `{"format_version": 2}`)
			return dir
		}, "warning: a download is not compared with its list trees/c1.json"},
		"a local-dir without a list": {func(dir string) string {
			write(t, dir+"/config.json", "{}")
			write(t, dir+"/.cache/huggingface/download/m.gguf.lock", "")
			return dir
		}, "refused"},
		"a copy of a cache without its locks": {func(dir string) string {
			write(t, dir+"/models--m/blobs/"+blobOf("tokenizer.json")+".1a2b.incomplete", "")
			return download{"new.bin", "", "tokenizer.json"}.inCache(t, dir)
		}, "refused: the download from Hugging Face has begun files that are missing: tokenizer.json"},
		"leftovers of finished files and other commits": {func(dir string) string {
			for _, file := range []string{"new.bin", "old.bin", "README.md"} {
				write(t, dir+"/models--m/blobs/"+blobOf(file)+".incomplete", "")
				write(t, dir+"/.locks/models--m/"+blobOf(file)+".lock", "")
			}
			write(t, dir+"/models--m/blobs/"+blobOf("README.md"), "")
			return download{"new.bin", "", "README.md"}.inCache(t, dir)
		}, "accepted"},
		"the lock of a file that a later commit lacks": {func(dir string) string {
			download{begun: "old.json"}.inLocalDir(t, dir)
			write(t, dir+"/.cache/huggingface/trees/c0.json", download{begun: "old.json"}.list())
			return whole.inLocalDir(t, dir)
		}, "accepted"},
		"an earlier commit lacks the failed file": {func(dir string) string {
			write(t, dir+"/.cache/huggingface/trees/c0.json", whole.list())
			return download{whole.finished, "chat_template.jinja", ""}.inLocalDir(t, dir)
		}, "refused"},
		"an update has deleted the outdated file, and failed": {func(dir string) string {
			write(t, dir+"/.cache/huggingface/download/a.json.metadata", "c0\n0b\n1700000000.5\n")
			return download{whole.finished, "a.json", ""}.inLocalDir(t, dir)
		}, "refused"},
		"the user has deleted a file": {func(dir string) string {
			write(t, dir+"/.cache/huggingface/download/a.json.metadata", "c0\n"+blobOf("a.json")+"\n1700000000.5\n")
			return download{whole.finished, "a.json", ""}.inLocalDir(t, dir)
		}, "accepted"},
		"a cache without a list": {func(dir string) string {
			write(t, dir+"/models--m/snapshots/c1/config.json", "{}")
			write(t, dir+"/.locks/models--m/"+blobOf("weights")+".lock", "")
			return dir + "/models--m"
		}, "refused"},
	} {
		if got := verdict(t, c.create(t.TempDir()), Config{}); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: want %s, got %s", name, c.want, got)
		}
	}
}
