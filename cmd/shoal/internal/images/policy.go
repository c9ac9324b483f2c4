package images

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// policyFlags say who must have signed a model.
type policyFlags struct {
	policy, namespace string
	keys              []string
}

func (f *policyFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.keys, "key", nil,
		"file with the public key that must have signed the model, such as cosign.pub; of several, one is enough")
	cmd.Flags().StringVar(&f.policy, "signature-policy", "",
		`file that says who must have signed the model: the chart's values, or only their part "signatures"`)
	cmd.Flags().StringVarP(&f.namespace, "namespace", "n", "",
		"namespace whose rule in --signature-policy applies (not needed if there is one rule)")
}

// loadRule returns the rule that the flags choose. It is nil only if none of them is given.
func (f *policyFlags) loadRule(cmd *cobra.Command) (*signature.Rule, error) {
	// An unset variable in a script must not turn the check off.
	for _, name := range []string{"signature-policy", "namespace"} {
		if flag := cmd.Flags().Lookup(name); flag.Changed && flag.Value.String() == "" {
			return nil, fmt.Errorf("--%s is empty: give it a value", name)
		}
	}
	switch {
	case slices.Contains(f.keys, ""):
		return nil, errors.New("--key is empty: give it a value")
	case len(f.keys) > 0 && f.policy != "":
		return nil, errors.New("give either --key or --signature-policy")
	case f.policy != "":
		return f.ruleOfPolicy()
	case f.namespace != "":
		return nil, errors.New("--namespace chooses a rule of a policy: it needs --signature-policy")
	case len(f.keys) == 0:
		return nil, nil
	}
	return f.ruleOfKeys()
}

func (f *policyFlags) ruleOfKeys() (*signature.Rule, error) {
	var all []byte
	for _, name := range f.keys {
		text, err := userinput.ReadFile(name, userinput.MaxSettings)
		if err != nil {
			return nil, fmt.Errorf("--key: %w", err)
		}
		if _, err := signature.KeyRule(text); err != nil {
			return nil, fmt.Errorf("--key %s: %w", name, err)
		}
		all = fmt.Appendf(all, "%s\n", text)
	}
	return signature.KeyRule(all)
}

func (f *policyFlags) ruleOfPolicy() (*signature.Rule, error) {
	policy, err := signature.LoadPolicy(f.policy)
	if err != nil {
		return nil, err
	}
	switch rules := policy.Rules(); {
	case len(rules) == 0:
		return nil, fmt.Errorf("%s has no rules, so nothing can be checked: add one", f.policy)
	case f.namespace == "" && len(rules) == 1:
		return rules[0], nil
	case f.namespace == "":
		return nil, fmt.Errorf("%s has rules for %q: choose one with --namespace", f.policy, rules)
	case policy.RuleFor(f.namespace) == nil:
		return nil, fmt.Errorf("%s has no rule for the namespace %q, so nothing can be checked: it has rules for %q",
			f.policy, f.namespace, rules)
	}
	return policy.RuleFor(f.namespace), nil
}

// signedImage is an image with the signature that satisfies a rule. If Files is set, they are not hashed yet.
type signedImage struct {
	signature.Verdict
	image *model.Image // nil for an ordinary image
}

// findSignature checks the image d without downloading it.
func findSignature(
	ctx context.Context, rule *signature.Rule, repo *registry.Repository, d digest.Digest,
) (signedImage, error) {
	image, err := model.Resolve(ctx, repo, d.String())
	if _, ordinary := errors.AsType[*model.OrdinaryError](err); ordinary {
		image = nil
	} else if err != nil {
		return signedImage{}, err
	}
	evidence, err := rule.Gather(ctx, repo, d, image)
	if err != nil {
		return signedImage{}, err
	}
	verdict, err := rule.Check(d, evidence)
	if err == nil && verdict.Files != nil {
		err = verdict.Files.CheckTable(image)
	}
	if err != nil {
		return signedImage{}, err
	}
	return signedImage{verdict, image}, nil
}

func isRefusal(err error) bool {
	_, is := errors.AsType[*signature.Refusal](err)
	return is
}

// explainRefusal adds the image and the command that signs it to a refusal. Other errors stay as they are.
func explainRefusal(err error, rule *signature.Rule, image string) error {
	switch {
	case !isRefusal(err):
		return err
	case isLayout(image):
		return fmt.Errorf("%s: %w. If you trust it, sign it in a registry, and copy it again", image, err)
	}
	return fmt.Errorf("%s: %w. If you trust it, sign it: %s", image, err, rule.SignCommand(image, ""))
}
