package modelhubtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// script downloads a model with Hugging Face's JavaScript library, and prints the commit and the files.
const script = `
import { downloadFile, listFiles, modelInfo } from "@huggingface/hub";
const [hubUrl, token, name] = process.argv.slice(1);
const to = { hubUrl, accessToken: token || undefined };
const { sha } = await modelInfo({ ...to, name, additionalFields: ["sha"] });
const files = {};
for await (const { type, path } of listFiles({ ...to, repo: name, revision: sha, recursive: true })) {
	if (type === "file") {
		files[path] = await (await downloadFile({ ...to, repo: name, revision: sha, path })).text();
	}
}
console.log(JSON.stringify({ sha, files }));
`

// TestOfficialClient: Hugging Face's own client can download a model from this server.
func TestOfficialClient(t *testing.T) {
	dir := os.Getenv("SHOAL_HUB_CLIENT") // has the library in node_modules
	if dir == "" {
		t.Skip("run make test-thirdparty")
	}
	s := Start(Config{Page: 2})
	defer s.Close()
	const model = "Qwen/Qwen3-8B"
	files := map[string]string{
		"config.json": "{}", "a b+c%2F#1.txt": "one", "sub folder/模型.safetensors": "weights", "sub folder/deep/100%.json": "{}",
	}
	content := map[string][]byte{}
	for path, text := range files {
		content[path] = []byte(text)
	}
	commit := s.Commit(model, content)
	s.Restrict(model, Gated)
	type snapshot struct {
		SHA   string
		Files map[string]string
	}
	download := func(token string) (got snapshot, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, "node", "--input-type=module", "--eval", script, s.HuggingFace, token, model)
		cmd.Dir = dir
		out, err := cmd.Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			return got, fmt.Errorf("%w: %s", err, failed.Stderr)
		}
		return got, errors.Join(err, json.Unmarshal(out, &got))
	}
	got, err := download(Token)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(snapshot{commit, files}, got); diff != "" {
		t.Error(diff)
	}
	if _, err := download(""); err == nil || !strings.Contains(err.Error(), "is restricted") {
		t.Errorf("a gated model without a token: %v", err)
	}
}
