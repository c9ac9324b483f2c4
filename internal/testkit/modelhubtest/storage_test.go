package modelhubtest

import (
	"io"
	"net/http"
	"testing"
)

// TestStretch: a stretched file has its new size, and repeats its content beyond 4 GiB.
func TestStretch(t *testing.T) {
	s := Start(Config{})
	defer s.Close()
	s.Commit("Acme/Large", map[string][]byte{"model.bin": []byte("abc")})
	s.Stretch("Acme/Large", "model.bin", 6e9)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.HuggingFace+"/Acme/Large/resolve/main/model.bin", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Range", "bytes=5999999992-")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || string(got) != "bcabcabc" {
		t.Errorf("the file ends with %q, want bcabcabc: %v", got, err)
	}
}
