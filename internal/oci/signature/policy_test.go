package signature_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

func TestParseSignaturePolicy(t *testing.T) {
	key := signaturetest.NewKey(t)
	fill := strings.NewReplacer("PUB", strconv.Quote(key.Public), "SECRET", strconv.Quote(key.Private),
		"CUT", strconv.Quote(key.Public+key.Public[:60]), "ROOT", strconv.Quote(newAuthority().trustedRoot("log")),
		"TIMELESS", strconv.Quote(newAuthority().trustedRoot()))
	const identity = "trustedRoot: ROOT\nrules:\n- namespaces: [a]\n  identities:\n  - "
	for _, tc := range []struct{ text, want string }{
		{"rules: []", ""},
		{"rules: [{namespaces: [a, 010], keys: [PUB]}]", ""},
		{"peer: {a: 1}\nsignatures: {signing: {sources: [upload]}, rules: [{namespaces: [a], keys: [PUB]}]}", ""},
		{"", `lacks "rules"`},
		{"rules:", `lacks "rules"`},
		{"signatures:", `lacks "rules"`},
		{"signatures: {rules: []}\nrules: []", "line 2: indent"},
		{"rules: []\n---\nrules: []", "2 YAML documents"},
		{"rules: [{namespace: [a]}]", `unknown field "namespace"`},
		{"rules: [{keys: [PUB]}]", "no namespaces"},
		{"rules: [{namespaces: [a]}]", "trusts nobody"},
		{"rules: [{namespaces: [a], keys: [PUB], mode: audit}]", "enforce or warn"},
		{"rules: [{namespaces: ['*-prod'], keys: [PUB]}]", "PREFIX*"},
		{"rules: [{namespaces: [Prod], keys: [PUB]}]", "lower case"},
		{"rules: [&a {namespaces: [a], keys: [PUB]}, *a]", `rules[1]: namespace "a" is in two rules`},
		{"rules: [{namespaces: [a], keys: [cosign.pub]}]", "keys[0]: want the whole text"},
		{"rules: [{namespaces: [a], keys: [CUT]}]", "want the whole text"},
		{"rules: [{namespaces: [a], keys: [SECRET]}]", "this is a private key"},
		{"rules: [{namespaces: [a], identities: [{issuer: a, subject: b}]}]", "need trustedRoot"},
		{"rules: []\ntrustedRoot: trusted_root.json", "want the text"},
		{"rules: []\ntrustedRoot: TIMELESS", "neither a transparency log"},
		{identity + "{issuer: a}", "either subject"},
		{identity + "{subject: a}", "want an issuer"},
		{identity + "{issuer: a, subject: b, subjectPattern: c}", "either subject"},
		{identity + "{issuer: a, subjectPattern: 'a)|(b'}", "subjectPattern"},
	} {
		_, err := signature.ParsePolicy([]byte(fill.Replace(tc.text)))
		if (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%q: got %v, want %q", tc.text, err, tc.want)
		}
	}
}

func TestMostSpecificRuleApplies(t *testing.T) {
	key, random := signaturetest.NewKey(t), rand.New(rand.NewPCG(1, 2))
	matching := []string{"team-a", "team-a*", "team-*", "t*", "*"}
	patterns := append([]string{"team", "team-ab", "team-ab*", "a*"}, matching...)
	for range 100 {
		var rules []string
		chosen := map[string]bool{}
		for _, i := range random.Perm(len(patterns))[:random.IntN(len(patterns))] {
			rules, chosen[patterns[i]] = append(rules, signaturetest.Rule("", patterns[i], key)), true
		}
		want := ""
		for _, pattern := range matching {
			if want == "" && chosen[pattern] {
				want = pattern
			}
		}
		policy := signaturetest.Policy(t, rules...)
		rule := policy.RuleFor("team-a")
		if rule.String() != want || rule.Enforced() != (want != "") || rule.AllowsImageVolumes() != (want == "") ||
			(policy.RuleFor("") != nil) != chosen["*"] {
			t.Fatalf("%v: got %q, want %q", chosen, rule, want)
		}
	}
}

func TestCommandThatSigns(t *testing.T) {
	keyed := ruleOf(t, signaturetest.NewKey(t))
	keyless := keylessRule(newAuthority().trustedRoot("log"), rightIdentity)
	for want, got := range map[string]string{
		"shoal sign qwen2.5 -n prod -- --key cosign.key": keyed.SignCommand("r/m", "prod.qwen2.5"),
		"shoal sign qwen -n prod":                        keyless.SignCommand("r/m", "prod.qwen"),
		"cosign sign --key cosign.key r/m":               keyed.SignCommand("r/m", ""),
		"cosign sign r/m":                                keyless.SignCommand("r/m", ""),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func FuzzParsePolicy(f *testing.F) {
	f.Add("rules:\n" + signaturetest.Rule("warn", "team-*", signaturetest.NewKey(f)))
	f.Add(keylessPolicy(newAuthority().trustedRoot("log", "time", "ct"), rightIdentity))
	f.Fuzz(func(t *testing.T, text string) {
		policy, _ := signature.ParsePolicy([]byte(text))
		for _, rule := range policy.Rules() {
			if first, _, _ := strings.Cut(rule.String(), ","); policy.RuleFor(first) != rule {
				t.Errorf("the rule %q is hidden", rule)
			}
			_, err := rule.Check(someImage, signature.Evidence{})
			wantCause(t, err, "has no signature")
		}
	})
}
