package modelhub

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// storedLogins is as Python's configparser writes it. The second login expires in 2100.
const storedLogins = `[oauth-old]
hf_token = hf_old
refresh_token = r
expires_at = 1000000000

[oauth-work]
hf_token = ` + modelhubtest.Token + `
refresh_token = r
expires_at = 4102444800

[oauth-old.home]
hf_token = hf_home

`

func storeLogins(t *testing.T, active, all string) {
	t.Helper()
	dir := filepath.Join(emptyHome(t), ".cache/huggingface")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"token": active, "stored_tokens": all} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLoginOfHuggingFace(t *testing.T) {
	hub := modelhubtest.Start(modelhubtest.Config{})
	defer hub.Close()
	for _, name := range []string{"a/public", "a/private"} {
		hub.Commit(name, map[string][]byte{"config.json": []byte("{}")})
	}
	hub.Restrict("a/private", modelhubtest.Private)
	const expired = `has expired at 2001-09-09T01:46:40Z: "hf auth whoami" renews it`
	windows := "\ufeff" + strings.ReplaceAll(storedLogins, "\n", "\r\n")
	for name, tc := range map[string]struct{ profile, variable, active, all, refusal string }{
		"a profile":                     {"work", "", "hf_other", storedLogins, ""},
		"it overrules HF_TOKEN":         {"work", "hf_given", "hf_other", storedLogins, ""},
		"a file from Windows":           {"work", "", "hf_other", windows, ""},
		"the active login":              {"", "", modelhubtest.Token + "\n", storedLogins, ""},
		"HF_TOKEN and an expired login": {"", modelhubtest.Token, "hf_old", storedLogins, ""},
		"a damaged list":                {"", "", modelhubtest.Token, "hf_secret", ""},
		"an expired profile":            {"old", "", modelhubtest.Token, storedLogins, expired},
		"an expired active login":       {"", "", "hf_old\n", storedLogins, expired},
		"an unknown profile":            {"play", modelhubtest.Token, modelhubtest.Token, storedLogins, "HF_PROFILE=play names no stored login"},
		"a profile in a damaged list":   {"work", "", modelhubtest.Token, "hf_secret", "HF_PROFILE=work names no stored login"},
	} {
		t.Run(name, func(t *testing.T) {
			storeLogins(t, tc.active, tc.all)
			t.Setenv("HF_PROFILE", tc.profile)
			t.Setenv("HF_TOKEN", tc.variable)
			var log bytes.Buffer
			for model, want := range map[string]string{"a/public": "", "a/private": tc.refusal} {
				cfg := Config{Endpoint: hub.HuggingFace, Options: remote.Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
				s, err := FromURL("hf://"+model, cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				_, err = s.List(t.Context())
				if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("%s: %v", model, err)
				}
			}
			if isWarned := strings.Contains(log.String(), "only public models"); isWarned != (tc.refusal != "") || strings.Contains(log.String(), "hf_") {
				t.Errorf("the log is:\n%s", &log)
			}
		})
	}
}

// FuzzLogins: a login keeps its own token and expiry, whatever follows it.
func FuzzLogins(f *testing.F) {
	random, lines := rand.New(rand.NewPCG(1, 2)), strings.SplitAfter(storedLogins+"# a\n; b\n\\\n= c\n[\n", "\n")
	for range 100 {
		f.Add(lines[random.IntN(len(lines))] + lines[random.IntN(len(lines))])
	}
	f.Fuzz(func(t *testing.T, rest string) {
		all, err := parseLogins([]byte(storedLogins + "[last]\n" + rest))
		if err != nil || strings.Contains(rest, "oauth-old.home") {
			return
		}
		if got := all["oauth-old.home"]; got != (login{token: "hf_home"}) {
			t.Errorf("%+v", got)
		}
	})
}
