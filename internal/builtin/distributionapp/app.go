// Package distributionapp starts the registry of distribution v3 as an HTTP handler. The built-in registry and the
// registry of demo and tests serve it. The handler checks no permissions.
//
// Deletes are enabled. distribution has no referrers API, so clients use fallback tags.
package distributionapp

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem" // by name below
	_ "github.com/distribution/distribution/v3/registry/storage/driver/inmemory"   // by name below

	"github.com/shoal-project/shoal/internal/disk"
)

// New starts distribution with its content in dir, which is created if necessary. "" means memory. ctx comes from
// WithLogger. The caller calls Shutdown.
func New(ctx context.Context, dir string) (app *handlers.App, err error) {
	config, err := newConfig(dir)
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("registry: distribution refuses its configuration: %v", cause)
		}
	}()
	return handlers.NewApp(ctx, config), nil
}

func newConfig(dir string) (config *configuration.Configuration, err error) {
	config = &configuration.Configuration{
		Version: "0.1",
		Storage: configuration.Storage{
			"delete": {"enabled": true},
			// Upload purging is disabled, because it runs in a goroutine that never ends.
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
	}
	config.Log.AccessLog.Disabled = true
	if dir == "" {
		config.Storage["inmemory"] = configuration.Parameters{}
		config.HTTP.Secret = rand.Text()
		return config, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	config.Storage["filesystem"] = configuration.Parameters{"rootdirectory": dir}
	config.HTTP.Secret, err = loadSecret(dir)
	return config, err
}

// loadSecret returns the key that signs upload locations. It is stored in dir, because uploads could not continue
// after a restart with another key.
func loadSecret(dir string) (string, error) {
	name := filepath.Join(dir, "upload-secret")
	raw, err := os.ReadFile(name)
	if err == nil && len(raw) > 0 {
		return string(raw), nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	secret := rand.Text()
	return secret, disk.WriteFile(name, []byte(secret), 0o600)
}
