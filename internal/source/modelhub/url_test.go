package modelhub

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// emptyHome hides the settings of the user who runs the test.
func emptyHome(t *testing.T) string {
	t.Helper()
	for name := range strings.FieldsSeq(`HF_TOKEN HF_PROFILE HF_ENDPOINT HF_HOME HF_TOKEN_PATH XDG_CACHE_HOME
		HUGGING_FACE_HUB_TOKEN HF_HUB_DISABLE_IMPLICIT_TOKEN MODELSCOPE_ENDPOINT MODELSCOPE_API_TOKEN
		MODELSCOPE_HOME MODELSCOPE_CREDENTIALS_PATH`) {
		t.Setenv(name, "")
	}
	home := t.TempDir()
	t.Setenv("HOME", home)
	return home
}

func TestWebAddresses(t *testing.T) {
	emptyHome(t)
	const hf = " at https://huggingface.co "
	for address, want := range map[string]string{
		"https://huggingface.co/a/b/?library=vllm#use": "hf://a/b@main" + hf,
		"hf.co/a/b":                                          "hf://a/b@main" + hf,
		"http://huggingface.co/gpt2/tree/v1":                 "hf://gpt2@v1" + hf,
		"https://hf.co/a/b/tree/refs%2Fpr%2F1/Q4/x%20y":      "hf://a/b@refs/pr/1" + hf + "Q4/x y",
		"https://hf.co/a/b/blob/refs/pr/1/w.gguf":            "hf://a/b@refs/pr/1" + hf + "w.gguf",
		"https://hf.co/a/b/resolve/main/w?download=true":     "hf://a/b@main" + hf + "w",
		"https://www.modelscope.cn/models/a/b/files":         "modelscope://a/b@master at https://modelscope.cn ",
		"https://modelscope.ai/models/a/b/file/view/v/q%2Fw": "modelscope://a/b@v at https://modelscope.ai q/w",
		"https://huggingface.co/datasets/a/b":                "",
		"https://huggingface.co/":                            "",
		"https://huggingface.co.example.com/a/b":             "",
	} {
		s, err := FromURL(address, Config{})
		if want == "" {
			explained(t, err, "hf://owner/name")
		} else if err != nil || s.String()+" "+s.part != want {
			t.Errorf("%s: %v, %v", address, s, err)
		}
	}
}

func checkPage(t *testing.T, revision, part string) {
	t.Helper()
	_, _, _, _ = parsePage(part) // must not panic
	name, gotRevision, gotPart, err := parsePage("a/b/blob/" + url.PathEscape(revision) + "/" + url.PathEscape(part))
	if revision != "" && (name != "a/b" || gotRevision != revision || gotPart != part) {
		t.Errorf("%q and %q became %q and %q, %v", revision, part, gotRevision, gotPart, err)
	}
}

func TestRandomPages(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := range byte(200) {
		checkPage(t, string(noise(i, random.IntN(9))), string(noise(^i, random.IntN(30))))
	}
}

func FuzzParsePage(f *testing.F) {
	f.Add("refs/pr/1", "a/b/tree/main/c?d#e")
	f.Fuzz(checkPage)
}

func TestChoiceOfFiles(t *testing.T) {
	emptyHome(t)
	b := newBed(t, 0)
	b.Commit(name, texts(map[string]string{"q/.env": "", "q/w.bin": "right", "q2/w.bin": "wrong"}))
	t.Setenv("HF_ENDPOINT", b.HuggingFace)
	for _, tc := range []struct {
		page  string
		rules model.Rules
		want  string
	}{
		{"/tree/main/q", model.Rules1, "[.env w.bin]"},
		{"/tree/main/q", model.Rules2, "[w.bin]"},
		{"/blob/main/q/w.bin", model.Rules2, "[w.bin]"},
	} {
		s, err := FromURL(b.HuggingFace+"/"+name+tc.page, Config{Files: source.Globs{Exclude: []string{"typo"}, Rules: tc.rules}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		files, err := s.List(wait.Context(t))
		if fmt.Sprint(paths(files)) != tc.want || !strings.Contains(fmt.Sprint(s.Warnings()), "typo") {
			t.Errorf("%+v: %v, %v, %q", tc, files, err, s.Warnings())
		}
		if got, err := readAll(wait.Context(t), s, "w.bin", 0); string(got) != "right" {
			t.Errorf("%+v: read %q, %v", tc, got, err)
		}
	}
}

func TestStoredToken(t *testing.T) {
	for _, tc := range []struct{ variable, value, file, want string }{
		{"HF_HOME", "", ".cache/huggingface/token", "stored"},
		{"XDG_CACHE_HOME", "~/x", "x/huggingface/token", "stored"},
		{"HF_HOME", "~/x", "x/token", "stored"},
		{"HF_TOKEN_PATH", "~/x", "x", "stored"},
		{"HF_TOKEN", "given", ".cache/huggingface/token", "given"},
		{"HF_HUB_DISABLE_IMPLICIT_TOKEN", "1", ".cache/huggingface/token", ""},
	} {
		file := filepath.Join(emptyHome(t), tc.file)
		if os.MkdirAll(filepath.Dir(file), 0o700) != nil || os.WriteFile(file, []byte("stored\n"), 0o600) != nil {
			t.Fatal("cannot write", file)
		}
		t.Setenv(tc.variable, tc.value)
		if s, err := FromURL("hf://a/b", Config{}); err != nil || s.cfg.Token != tc.want {
			t.Errorf("%+v: another token, %v", tc, err)
		}
		if s, err := HuggingFace(Config{Model: name}); err != nil || s.cfg.Token != "" {
			t.Errorf("%+v: a ModelDistribution gets the token, %v", tc, err)
		}
	}
}

func TestTokenOfAnEditor(t *testing.T) {
	for _, token := range []string{"\ufeffab\r\n", "\xff\xfea\x00b\x00\r\x00\n\x00"} {
		if s, err := ModelScope(Config{Model: name, Token: token}); err != nil || s.cfg.Token != "ab" {
			t.Errorf("%q: %v", token, err)
		}
	}
	_, err := HuggingFace(Config{Model: name, Token: modelhubtest.Token + "\u200b"})
	explained(t, err, "character 13 of the token")
}

// TestLocationKeepsTheSite: the hub has to read the site whose address the user has pasted.
func TestLocationKeepsTheSite(t *testing.T) {
	t.Setenv("MODELSCOPE_ENDPOINT", "")
	for address, want := range map[string]string{"modelscope.ai/models/a/b": "https://modelscope.ai", "modelscope.cn/models/a/b": ""} {
		if s, err := FromURL(address, Config{}); err != nil || s.Location().Endpoint != want {
			t.Errorf("%s: %v, %v; want the endpoint %q", address, s, err, want)
		}
	}
}
