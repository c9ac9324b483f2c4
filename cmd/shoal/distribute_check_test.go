package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model/publish"
)

func TestOnlyAPackedVersionMayHoldLogins(t *testing.T) {
	source := t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "token"), []byte("hf_dummy"), 0o600); err != nil {
		t.Fatal(err)
	}
	md := &v1alpha1.ModelDistribution{}
	md.Namespace, md.Name = "default", "m-v1"
	for digest, refused := range map[string]bool{"": true, "sha256:0a": false} {
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"apiVersion":%q,"kind":"ModelDistribution","status":{"digest":%q}}`, v1alpha1.GroupVersion(), digest)
		}))
		var f distributeFlags
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		cmd.SetErr(io.Discard)
		f.uploader.Register(cmd)
		if err := cmd.ParseFlags([]string{"--allow-incomplete", "--state", t.TempDir()}); err != nil {
			t.Fatal(err)
		}
		err := f.checkUpload(cmd, source, &rest.Config{Host: api.URL}, md)
		if _, ok := errors.AsType[*publish.LoginError](err); ok != refused || err != nil && !ok {
			t.Errorf("with the digest %q: %v", digest, err)
		}
		api.Close()
	}
}
