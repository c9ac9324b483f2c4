package signature

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// Policy says who must have signed the models of which namespaces. It never changes. A nil Policy has no rules.
type Policy struct {
	rules     []*Rule
	byPattern map[string]*Rule
}

// Rule is the part of a Policy for some namespaces. A signature of any one key or identity satisfies it.
type Rule struct {
	namespaces        []string
	warn              bool
	allowImageVolumes bool
	keys              []publicKey
	identities        []identity
	authority         *authority // set if there are identities
}

// policySpec is the chart's value "signatures".
type policySpec struct {
	Rules       []ruleSpec `yaml:"rules"`
	TrustedRoot string     `yaml:"trustedRoot"`
	Signing     yaml.Node  `yaml:"signing"` // the hub gets it as flags
}

type ruleSpec struct {
	Namespaces        []string       `yaml:"namespaces"`
	Mode              string         `yaml:"mode"`
	Keys              []string       `yaml:"keys"`
	Identities        []identitySpec `yaml:"identities"`
	AllowImageVolumes bool           `yaml:"allowImageVolumes"`
}

// LoadPolicy reads a file for ParsePolicy. It returns nil if file is "".
func LoadPolicy(file string) (*Policy, error) {
	if file == "" {
		return nil, nil
	}
	raw, err := userinput.ReadFile(file, userinput.MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("signature policy: %w", err)
	}
	p, err := ParsePolicy(raw)
	if err != nil {
		return nil, fmt.Errorf("signature policy %s: %w", file, err)
	}
	return p, nil
}

// ParsePolicy reads the YAML of the chart's value "signatures", or a whole values file that has this key.
func ParsePolicy(raw []byte) (*Policy, error) {
	spec, err := decodePolicy(raw)
	if err != nil {
		return nil, err
	}
	if spec.Rules == nil { // a file that was cut short must not turn the checks off
		return nil, errors.New(`it lacks "rules": list the namespaces, and who signs their models`)
	}
	var trusted *authority
	if strings.TrimSpace(spec.TrustedRoot) != "" {
		if trusted, err = parseAuthority(spec.TrustedRoot); err != nil {
			return nil, fmt.Errorf("trustedRoot: want the text of a trusted_root.json: %w", err)
		}
	}
	p := &Policy{byPattern: map[string]*Rule{}}
	for i, s := range spec.Rules {
		rule, err := newRule(s, trusted)
		if err == nil {
			err = p.addRule(rule)
		}
		if err != nil {
			return nil, fmt.Errorf("rules[%d]: %w", i, err)
		}
	}
	return p, nil
}

func decodePolicy(raw []byte) (policySpec, error) {
	documents, err := userinput.ParseYAML(raw)
	if err != nil || len(documents) == 0 {
		return policySpec{}, err
	}
	if len(documents) > 1 {
		return policySpec{}, fmt.Errorf("it has %d YAML documents: put all rules into one", len(documents))
	}
	fields, err := documents[0].Fields()
	if err != nil {
		return policySpec{}, err
	}
	value, isValues := fields["signatures"]
	if !isValues {
		value = documents[0].Value
	} else if stray, has := fields["rules"]; has {
		return policySpec{}, fmt.Errorf(`line %d: indent "rules" below "signatures"`, stray.Line())
	}
	return userinput.Decode[policySpec](value)
}

// KeyRule returns an enforced rule that trusts the public keys in a PEM text.
func KeyRule(text []byte) (*Rule, error) {
	keys, err := parsePublicKeys(text)
	if err != nil {
		return nil, err
	}
	return &Rule{namespaces: []string{"*"}, keys: keys}, nil
}

func newRule(s ruleSpec, trusted *authority) (*Rule, error) {
	switch {
	case s.Mode != "" && s.Mode != "enforce" && s.Mode != "warn":
		return nil, fmt.Errorf("mode is %.40q: want enforce or warn", s.Mode)
	case len(s.Namespaces) == 0:
		return nil, errors.New(`it has no namespaces: write ["*"] for all`)
	case len(s.Keys)+len(s.Identities) == 0:
		return nil, errors.New("it trusts nobody: add keys or identities")
	case len(s.Identities) > 0 && trusted == nil:
		return nil, errors.New("identities need trustedRoot, the text of a trusted_root.json")
	}
	r := &Rule{
		namespaces: s.Namespaces, warn: s.Mode == "warn", allowImageVolumes: s.AllowImageVolumes, authority: trusted,
	}
	for i, text := range s.Keys {
		keys, err := parsePublicKeys([]byte(text))
		if err != nil {
			return nil, fmt.Errorf("keys[%d]: %w", i, err)
		}
		r.keys = append(r.keys, keys...)
	}
	for i, spec := range s.Identities {
		id, err := newIdentity(spec)
		if err != nil {
			return nil, fmt.Errorf("identities[%d]: %w", i, err)
		}
		r.identities = append(r.identities, id)
	}
	return r, nil
}

// namespacePattern keeps out patterns that no namespace can match, which would leave the intended one unchecked.
var namespacePattern = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]*[a-z0-9])?|([a-z0-9][a-z0-9-]*)?\*)$`)

func (p *Policy) addRule(r *Rule) error {
	for _, pattern := range r.namespaces {
		if !namespacePattern.MatchString(pattern) {
			return fmt.Errorf(`namespace %.80q: want a name in lower case, PREFIX* or "*"`, pattern)
		}
		if other := p.byPattern[pattern]; other != nil && other != r {
			return fmt.Errorf("namespace %q is in two rules: list all of its signers in one", pattern)
		}
		p.byPattern[pattern] = r
	}
	p.rules = append(p.rules, r)
	return nil
}

// Rules returns all rules, in the order of the file.
func (p *Policy) Rules() []*Rule {
	if p == nil {
		return nil
	}
	return slices.Clone(p.rules)
}

// RuleFor returns the rule that names the namespace, or else the one with the longest prefix of it, or nil.
// A rule is always the same pointer.
func (p *Policy) RuleFor(namespace string) *Rule {
	if p == nil {
		return nil
	}
	rule := p.byPattern[namespace]
	for n := len(namespace); rule == nil && n >= 0; n-- {
		rule = p.byPattern[namespace[:n]+"*"]
	}
	return rule
}

// Enforced reports whether a model that fails Check must not be used. It is false for nil.
func (r *Rule) Enforced() bool { return r != nil && !r.warn }

// AllowsImageVolumes reports whether Pods may have image volumes, which no peer checks. It is true for nil.
func (r *Rule) AllowsImageVolumes() bool { return !r.Enforced() || r.allowImageVolumes }

// String returns the namespaces of the rule, which identify it in its policy. It is "" for nil.
func (r *Rule) String() string {
	if r == nil {
		return ""
	}
	return strings.Join(r.namespaces, ",")
}

// SignCommand returns the command that signs an image. model is "NAMESPACE.NAME" of its ModelDistribution, or "".
func (r *Rule) SignCommand(reference, model string) string {
	keyless := r != nil && len(r.keys) == 0
	switch namespace, name, named := strings.Cut(model, "."); {
	case named && keyless:
		return fmt.Sprintf("shoal sign %s -n %s", name, namespace)
	case named:
		return fmt.Sprintf("shoal sign %s -n %s -- --key cosign.key", name, namespace)
	case keyless:
		return "cosign sign " + reference
	}
	return "cosign sign --key cosign.key " + reference
}
