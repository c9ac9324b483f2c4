package weights

import "testing"

func TestUnfinished(t *testing.T) {
	for name, want := range map[string]string{
		"a.json.part":               "a.json",
		"d/a.gguf.crdownload":       "d/a.gguf",
		"d/a.safetensors_.gstmp":    "d/a.safetensors",
		"d/a.safetensors.temp":      "d/a.safetensors",
		"d/a.safetensors.1a2B3c4D":  "d/a.safetensors",
		"d/.a.safetensors.Ab3dE9":   "d/a.safetensors",
		"a.gguf.downloadInProgress": "a.gguf",
		"a.safetensors_0_167772159": "a.safetensors",
		"a.onnx_data_1":             "",
		"a.log_2026_01":             "",
		"a.safetensors":             "",
		"notes.tmp":                 "",
		"events.out.1a2B3c4D":       "",
		"a.safetensors.20260101":    "",
		".a.safetensors.backup":     "",
		".a.safetensors.sha256":     "",
		".a.safetensors.SHA256":     "",
		"a.safetensors.1a2b3c4d":    "",
		"a.safetensors.temp/a.json": "",
	} {
		if got, ok := Unfinished(name); got != want || ok != (want != "") {
			t.Errorf("%s: %q, %t, want %q", name, got, ok, want)
		}
	}
}
