package folder

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/model/publish"
	"github.com/shoal-project/shoal/model/source"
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

// inLocalDir writes what huggingface_hub 2.9 leaves with --local-dir, and returns the model's folder.
func (d download) inLocalDir(t *testing.T, dir string) string {
	notes := dir + "/.cache/huggingface/"
	write(t, notes+"trees/c1.json", d.list())
	for file := range strings.FieldsSeq(d.finished + " " + d.begun) {
		write(t, notes+"download/"+file+".lock", "")
	}
	for file := range strings.FieldsSeq(d.finished) {
		write(t, notes+"download/"+file+".metadata", "c1")
		write(t, dir+"/"+file, "\x80\x02")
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
		write(t, dir+"/models--m/blobs/"+blobOf(file), "\x80\x02")
		write(t, dir+"/models--m/snapshots/c1/"+file, "\x80\x02")
	}
	return dir + "/models--m/snapshots/c1"
}

// verdict returns what publish.Check says about a folder.
func verdict(t *testing.T, dir string, exclude ...string) string {
	t.Helper()
	s, err := Open(dir, Config{Files: source.Globs{Exclude: exclude}})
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
		want, naming  string
	}{
		"complete":                    {download: download{finished: "config.json " + main}, want: "accepted"},
		"the weights have failed":     {download: download{"config.json", main, original}, want: "refused", naming: main},
		"stopped before the weights":  {download: download{"config.json", "", main}, want: "refused", naming: main},
		"only the original has come":  {download: download{"config.json " + original, main, ""}, want: "refused", naming: main},
		"only a projector has come":   {download: download{"README.md mmproj.bin", "", "m-Q4_0.gguf"}, want: "refused", naming: "m-Q4_0.gguf"},
		"the UNet has failed":         {download: download{pipeline, unet, ""}, want: "refused", naming: unet},
		"only the UNet is pushed":     {download: download{pipeline, unet, ""}, open: "unet", want: "refused", naming: " diffusion_pytorch_model"},
		"only the VAE is pushed":      {download: download{pipeline, unet, ""}, open: "vae", want: "accepted"},
		"the UNet is excluded":        {download: download{pipeline, unet, ""}, exclude: "unet/*", want: "accepted"},
		"the UNet was not begun":      {download: download{pipeline, "", unet}, want: "warning", naming: unet},
		"the tokenizer has failed":    {download: download{main, "tokenizer.json", ""}, want: "warning", naming: "tokenizer.json"},
		"a second format has failed":  {download: download{main, "model.safetensors", ""}, want: "warning", naming: "model.safetensors"},
		"the original is left out":    {download: download{main + " original/params.json", "", original}, want: "accepted"},
		"other formats are left out":  {download: download{main, "", "tf_model.h5 onnx/model.onnx Q8_0/m.gguf openvino/openvino_model.bin"}, want: "accepted"},
		"the push leaves out weights": {download: download{"config.json " + main, "", "tf_model.h5"}, exclude: "*.bin", want: "accepted"},
		"only a tokenizer is wanted":  {download: download{"tokenizer.json", "", main}, exclude: "*.bin", want: "accepted"},
		"no weights in the list":      {download: download{"tokenizer.json", "", "README.md training_args.bin"}, want: "accepted"},
	} {
		for layout, create := range map[string]func(*testing.T, string) string{"cache": c.inCache, "local-dir": c.inLocalDir} {
			got := verdict(t, filepath.Join(create(t, t.TempDir()), c.open), strings.Fields(c.exclude)...)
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
		"a cache without a list": {func(dir string) string {
			write(t, dir+"/models--m/snapshots/c1/config.json", "{}")
			write(t, dir+"/.locks/models--m/"+blobOf("weights")+".lock", "")
			return dir + "/models--m"
		}, "refused"},
	} {
		if got := verdict(t, c.create(t.TempDir())); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: want %s, got %s", name, c.want, got)
		}
	}
}
