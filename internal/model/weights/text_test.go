package weights

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"
)

func utf16Of(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

func TestAnswersOfServersAreText(t *testing.T) {
	page := "<!DOCTYPE html>\n<html><body>" + strings.Repeat("<p>模型</p>\n", 500)
	for _, text := range []string{
		page, "\ufeff" + page, "\r\n\t           " + page, utf16Of("<html><body>Hello</body></html>"),
		"<html><title>\xc4\xa3\xd0\xcd</title>", `<?xml version="1.0"?>` + "\n<Error><Code>NoSuchKey</Code></Error>",
		`{"error":"x"}`, `{"Code":10010101,"Message":"模型不存在"}`, "Entry not found", "Unauthorized", "404",
	} {
		for name := range strings.FieldsSeq("a.safetensors a.GGUF a.bin yolo.pt a.pth a.onnx a.h5 a.pb a.npz a.engine") {
			if !read(t, name, []byte(text)).Text {
				t.Errorf("%s: %.60q", name, text)
			}
		}
	}
	for name := range strings.FieldsSeq("a.safetensors a.onnx pytorch_model-00001-of-00002.bin consolidated.00.pth") {
		for _, text := range []string{"Ask the authors for the file.\n", "请先登录", strings.Repeat("一行 text\n", 999), "[1, 2]"} {
			if !read(t, name, []byte(text)).Text {
				t.Errorf("%s: %.60q", name, text)
			}
		}
	}
}

func TestRealFilesAreNotText(t *testing.T) {
	for name, content := range map[string]string{
		"index.html":                        "<html></html>",
		"train.pt":                          "O modelo é pequeno.\n",
		"model_vocab.bin":                   "the\nerror\ninvalid\n404\n",
		"lib/site-packages/my_model-1.pth":  "/home/me/500/src\n",
		"saved_model.pb":                    "node {\n  name: \"x\"\n}\n",
		"model.llamafile":                   "MZqFpD='\n\x00\x00\x10\x00",
		"run-model.llamafile":               "#!/bin/sh\nexec llamafile -m a.gguf\n",
		"word2vec-model.bin":                "3000000 300\n</s> \x00\x00\x94\x3a",
		"model.onnx":                        "\x08\x07\x12\x07pytorch",
		"pytorch_model.bin":                 "PK\x03\x04\x00\x00\x08\x08",
		"placeholder.gguf":                  "weights\n",
		"filler.onnx":                       strings.Repeat("other weights ", 9),
		"empty.bin":                         "",
		"header-of-65279-bytes.safetensors": "\xff\xfe\x00\x00\x00\x00\x00\x00{\"a\"",
	} {
		if read(t, name, []byte(content)).Text {
			t.Errorf("%s is taken for text", name)
		}
	}
	random := rand.NewChaCha8([32]byte{})
	for range 2000 {
		file := make([]byte, 64)
		random.Read(file)
		if read(t, "model.bin", file).Text {
			t.Errorf("%q is taken for text", file)
		}
	}
}

func TestHostileTensors(t *testing.T) {
	for name, tensor := range map[string]string{
		"dimensions": `{"dtype":"F32","shape":[` + strings.Repeat("1,", 1000) + `1]}`,
		"nesting":    `{"dtype":"F32","x":` + strings.Repeat(`{"x":`, 200) + "0" + strings.Repeat("}", 201),
		"no type":    `{}`,
	} {
		file := safetensors(`{"t":`+tensor+`}`, 0)
		if _, ok, err := ReadContents("a.safetensors", bytes.NewReader(file), int64(len(file))); ok || err != nil {
			t.Errorf("%s: %t, %v", name, ok, err)
		}
	}
}

func FuzzReadContents(f *testing.F) {
	f.Add(safetensors(`{"t":{"dtype":"F32","shape":[2,3]}}`, 0))
	f.Add(whole["q4_k.gguf"])
	f.Fuzz(func(t *testing.T, file []byte) {
		for _, name := range []string{"a.gguf", "a.safetensors"} {
			c, _, err := ReadContents(name, bytes.NewReader(file), int64(len(file)))
			if err != nil || len(c.Elements) > maxTypes+len(blocks) {
				t.Errorf("%+v, %v", c, err)
			}
			for kind, n := range c.Elements {
				if n < 0 || len(kind) > maxTypeName {
					t.Errorf("%d elements of %q", n, kind)
				}
			}
		}
	})
}

func FuzzText(f *testing.F) {
	f.Add("model.bin", []byte("\ufeff <html>"))
	f.Add("a.onnx", []byte(utf16Of("Not found")))
	f.Fuzz(func(t *testing.T, name string, file []byte) {
		isUTF16 := bytes.HasPrefix(file, []byte("\xff\xfe")) || bytes.HasPrefix(file, []byte("\xfe\xff"))
		if read(t, name, file).Text && !isUTF16 && bytes.IndexByte(file[:min(len(file), textBytes)], 0) >= 0 {
			t.Errorf("%q is taken for text", file)
		}
	})
}

func TestFewBytesAreNoText(t *testing.T) {
	for _, content := range []string{"\xea", "#", "a;"} {
		if text, ok := asText([]byte(content)); ok && replacesWeights("weights.bin", text) {
			t.Errorf("%q counts as text", content)
		}
	}
}
