//go:build linux

package components

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/controller/hub"
	"github.com/shoal-project/shoal/internal/oci/signature"
)

// signingFlags say which signatures the controller expects, and which ones the hub makes.
type signingFlags struct {
	policyFile, keyDir  string
	namespaces, sources []string

	// load sets these. Both may be nil.
	policy  *signature.Policy
	signing *hub.Signing
}

func (f *signingFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.policyFile, "signature-policy", "",
		"file that says who must have signed the models of which namespaces, as the peers have it (default: none)")
	fl.StringVar(&f.keyDir, "signing-key-dir", "",
		"folder with cosign.key and optionally cosign.password, with which the hub signs models (default: it signs none)")
	fl.StringArrayVar(&f.namespaces, "signing-namespace", nil,
		"namespace whose models the hub signs: a name, PREFIX* or * (repeatable)")
	fl.StringArrayVar(&f.sources, "signing-source", nil,
		`source whose models the hub signs, such as hf://Qwen/*, "s3://BUCKET/PREFIX/* endpoint=URL" or upload (repeatable)`)
}

// load checks the flags, and reads the policy and the key.
func (f *signingFlags) load(isHub bool, log *slog.Logger) (err error) {
	if f.policy, err = signature.LoadPolicy(f.policyFile); err != nil {
		return fmt.Errorf("--signature-policy: %w", err)
	}
	switch {
	case f.keyDir == "" && len(f.namespaces)+len(f.sources) == 0:
		return nil
	case !isHub:
		return errors.New("only the hub signs: remove the flags for signing, or --hub=false")
	case f.keyDir == "" || len(f.namespaces) == 0 || len(f.sources) == 0:
		return errors.New("give --signing-key-dir, --signing-namespace and --signing-source together: " +
			"without both lists, whoever may create a ModelDistribution would get anything signed")
	}
	f.signing = &hub.Signing{Namespaces: f.namespaces, Sources: f.sources}
	// Certificates and the webhook must not depend on the key.
	if f.signing.Key, f.signing.KeyErr = readSigningKey(f.keyDir); f.signing.KeyErr != nil {
		log.Error("the hub signs nothing: correct --signing-key-dir, and restart", "error", f.signing.KeyErr)
	}
	return f.signing.Check()
}

func readSigningKey(dir string) (*signature.Signer, error) {
	key, err := os.ReadFile(filepath.Join(dir, "cosign.key"))
	if err != nil {
		return nil, err
	}
	password, err := os.ReadFile(filepath.Join(dir, "cosign.password"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return signature.LoadSigner(key, password)
}
