package controlplane

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

var jwt = regexp.MustCompile(`eyJ[\w-]+\.([\w-]+)\.[\w-]+`)

// storedToken returns the kubeconfig that a hub has for the cluster a, the token in it, and the claims of the token.
func (s *server) storedToken(t *testing.T) (kubeconfig, token string, claims map[string]any) {
	t.Helper()
	kubeconfig = s.kubectl(t, "get", "secret", "a", "-n", shoalNS, "-o", "go-template={{base64decode .data.kubeconfig}}")
	found := jwt.FindStringSubmatch(kubeconfig)
	raw, err := base64.RawURLEncoding.DecodeString(found[1])
	succeed(t, err)
	succeed(t, json.Unmarshal(raw, &claims))
	return kubeconfig, found[0], claims
}

// TestTokensRenewThemselves: the hub replaces a token that has used a quarter of its life, with the rights of the chart.
// No token leads to one that outlives shoal cluster remove. A hub of an earlier release gets a token that lasts.
func TestTokensRenewThemselves(t *testing.T) {
	s := newSurroundings(t)
	a := newMemberServer(t)
	a.issueTokens(t)
	c := &commands{server: &server{kubeconfig: contexts(t, map[string]*server{"hub": s.server, "a": a})}, binary: s.binary}
	run := func(command string, flags ...string) string {
		t.Helper()
		out, stderr, code := c.run(t, "", append([]string{"cluster", command, "a", "--context=a", "--hub-context=hub"}, flags...)...)
		if code != 0 {
			t.Fatalf("shoal cluster %s: %s%s", command, out, stderr)
		}
		return out + stderr
	}
	engineIs := func(label string) {
		s.server.kubectl(t, "label", "--overwrite", "deployment/shoal-controller", "-n", shoalNS, "shoal.dev/engine"+label)
	}
	engineIs("-")
	if out := run("add"); !strings.Contains(out, "does not expire") {
		t.Errorf("with an earlier hub: %s", out)
	}
	if _, _, claims := s.server.storedToken(t); claims["exp"] != nil {
		t.Errorf("an earlier hub has got %v", claims)
	}
	engineIs("=karmada")
	c.fails(t, "", []string{"has its clusters from karmada"}, "cluster", "add", "a", "--context=a", "--hub-context=hub")
	engineIs("=direct")
	run("add", "--token-life=1h")

	kubeconfig, first, claims := s.server.storedToken(t)
	for _, name := range []string{"iat", "nbf", "exp"} { // as if twenty minutes had passed
		claims[name] = int64(claims[name].(float64)) - int64((20 * time.Minute).Seconds())
	}
	aged, err := a.control.SignToken(claims)
	succeed(t, err)
	s.server.kubectl(t, "patch", "secret", "a", "-n", shoalNS, "-p", `{"data":{"kubeconfig":"`+base64.StdEncoding.EncodeToString([]byte(strings.Replace(kubeconfig, first, aged, 1)))+`"}}`)
	hub := s.start("--cluster-name", "")
	var renewed string
	await(t, func() string {
		if kubeconfig, renewed, claims = s.server.storedToken(t); renewed == aged {
			return "the hub has not renewed the token"
		}
		return ""
	})
	if life := claims["exp"].(float64) - claims["iat"].(float64); life != time.Hour.Seconds() {
		t.Errorf("the new token is valid for %.0f s", life)
	}
	s.put(folder, modelFiles(1, 1<<10))
	s.server.create(t, theSample(t, "one"))
	s.server.until(t, "one", "Distributed", isTrue(v1alpha1.ConditionDistributed))
	if hub.end(syscall.SIGTERM); strings.Contains(hub.logs.String(), "eyJ") {
		t.Error("the log has a token")
	}

	thief := &server{kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
	writeFile(t, thief.kubeconfig, kubeconfig)
	anchor := "--bound-object-name=" + claims["kubernetes.io"].(map[string]any)["secret"].(map[string]any)["name"].(string)
	refused := func(want string, args ...string) {
		t.Helper()
		await(t, func() string { // a policy and a revocation take a moment
			if out, err := thief.try(t, append(args, "-n", shoalNS)...); err == nil || !strings.Contains(out, want) {
				return fmt.Sprintf("kubectl %v is not refused with %q: %s", args, want, jwt.ReplaceAllString(out, "a token"))
			}
			return ""
		})
	}
	refused("bound to its Secret", "create", "token", "shoal-hub")
	refused("up to 30 days", "create", "token", "shoal-hub", "--duration=721h", "--bound-object-kind=Secret", anchor)
	refused("forbidden", "create", "token", "shoal-controller", "--bound-object-kind=Secret", anchor)
	run("remove", "--force")
	refused("logged in", "get", "modelreplicas")
}
