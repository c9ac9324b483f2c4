package cloud

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/shoal-project/shoal/internal/cloud/acr"
)

// Alibaba is the credential chain of Alibaba Cloud. See acr.DefaultKeys.
type Alibaba struct {
	source       acr.KeySource
	isConfigured bool
}

// NewAlibaba returns the chain. It sends no request.
func NewAlibaba() *Alibaba {
	// The places are those of aliyun/credentials-go, credentials/providers.
	home, _ := os.UserHomeDir() // without one, there are no profiles
	variables := []string{"ACCESS_KEY_ID", "OIDC_TOKEN_FILE", "CREDENTIALS_URI", "CONFIG_FILE", "CREDENTIALS_FILE"}
	profiles := []string{".aliyun/config.json", ".alibabacloud/credentials"}
	isSet := func(name string) bool { return os.Getenv("ALIBABA_CLOUD_"+name) != "" }
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(home, name))
		return err == nil
	}
	return &Alibaba{acr.DefaultKeys(), slices.ContainsFunc(variables, isSet) || slices.ContainsFunc(profiles, exists)}
}

func (a *Alibaba) configured(context.Context) bool { return a.isConfigured }

func (a *Alibaba) keys(ctx context.Context) (Keys, error) { return a.source(ctx) }

func (*Alibaba) ownsBucketHost(host string) bool { return ossHost.MatchString(host) }

func (*Alibaba) advice() string {
	return "set OSS_ACCESS_KEY_ID and OSS_ACCESS_KEY_SECRET, or use a profile or role of Alibaba Cloud"
}
