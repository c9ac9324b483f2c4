package builtin

import (
	"math/rand/v2"
	"net/url"
	"path"
	"strings"
	"testing"
)

func TestLoginPath(t *testing.T) {
	for user, want := range map[string]string{
		UploadUser("team-a", "qwen3-0.6b-v1"): "/v1/uploads/team-a/qwen3-0.6b-v1",
		JobUser("6f1c-22", "a0-1"):            "/v1/packings/6f1c-22/registry?attempt=a0-1",
		"":                                    "",
		"mirror":                              "",
		"upload/a":                            "",
		"upload/../certificates":              "",
		"upload/a/..":                         "",
		"job/a/b&attempt=c":                   "",
		"upload/a/b\n":                        "",
	} {
		if got, ok := LoginPath(user); got != want || ok != (want != "") {
			t.Errorf("%q: %q, want %q", user, got, want)
		}
	}
}

// checkLoginPath: no user name leads to another route of the hub.
func checkLoginPath(t *testing.T, user string) {
	text, ok := LoginPath(user)
	if !ok {
		return
	}
	u, err := url.Parse(text)
	if err != nil || path.Clean(u.Path) != u.Path || strings.Count(u.Path, "/") != 4 || len(u.Query()) > 1 ||
		!strings.HasPrefix(u.Path, UploadsPath) && !strings.HasSuffix(u.Path, "/registry") {
		t.Errorf("%q leads to %q", user, text)
	}
}

func FuzzLoginPath(f *testing.F) {
	f.Add(UploadUser("a", "b"))
	f.Add(JobUser("a", "b"))
	f.Fuzz(checkLoginPath)
}

func TestRandomUsers(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"a", "a", "/", "/", ".", "..", "?", "&", "%2f", "#", "-"}
	for range 20000 {
		user := []string{"upload/", "job/"}[random.IntN(2)]
		for range random.IntN(6) {
			user += parts[random.IntN(len(parts))]
		}
		checkLoginPath(t, user)
	}
}

func TestParseAddress(t *testing.T) {
	for address, want := range map[string]string{
		"https://registry:7077": "registry:7077", "https://[fd00::1]:7077/": "[fd00::1]:7077",
		"": "", "registry:7077": "", "http://registry:7077": "", "https://registry": "", "https://a:b@registry:1": "", "https://registry:1/v2": "",
	} {
		if got, err := ParseAddress(address); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", address, got, err)
		}
	}
}

func TestInNamespace(t *testing.T) {
	if !InNamespace("team/model", "team") || InNamespace("team-b/model", "team") || InNamespace("team", "team") {
		t.Error("a repository belongs to the namespace before its first slash")
	}
}
