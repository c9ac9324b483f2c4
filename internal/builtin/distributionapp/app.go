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
	"sync"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem" // by name below
	_ "github.com/distribution/distribution/v3/registry/storage/driver/inmemory"   // by name below

	"github.com/shoal-project/shoal/internal/disk"
)

// New starts distribution with its content in dir, which is created if necessary. "" means memory. ctx comes from
// WithLogger. The caller calls Shutdown.
func New(ctx context.Context, dir string) (*handlers.App, error) {
	if dir == "" {
		return start(ctx, "inmemory", nil, rand.Text())
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	secret, err := loadSecret(dir)
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	return start(ctx, "filesystem", configuration.Parameters{"rootdirectory": dir}, secret)
}

// NewWithDriver is New for other storage.
func NewWithDriver(ctx context.Context, d driver.StorageDriver) (*handlers.App, error) {
	secret, err := d.GetContent(ctx, "/"+secretFile)
	if errors.As(err, new(driver.PathNotFoundError)) {
		secret = []byte(rand.Text())
		err = d.PutContent(ctx, "/"+secretFile, secret)
	}
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	return start(ctx, given, configuration.Parameters{given: d}, string(secret))
}

const secretFile, given = "upload-secret", "given"

// givenDriver passes a driver to distribution, which only takes the name of a factory.
type givenDriver struct{}

// Create implements factory.StorageDriverFactory.
func (givenDriver) Create(_ context.Context, p map[string]any) (driver.StorageDriver, error) {
	return p[given].(driver.StorageDriver), nil
}

var registerGiven = sync.OnceFunc(func() { factory.Register(given, givenDriver{}) })

func start(ctx context.Context, storage string, p configuration.Parameters, secret string) (_ *handlers.App, err error) {
	registerGiven()
	config := &configuration.Configuration{
		Version: "0.1",
		Storage: configuration.Storage{
			storage:    p,
			"delete":   {"enabled": true},
			"redirect": {"disable": true}, // clients reach only the registry, and not its bucket
			// Upload purging is disabled, because it runs in a goroutine that never ends.
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
	}
	config.Log.AccessLog.Disabled, config.HTTP.Secret = true, secret
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("registry: distribution refuses its configuration: %v", cause)
		}
	}()
	return handlers.NewApp(ctx, config), nil
}

// loadSecret returns the key that signs upload locations. It is stored in dir, because uploads could not continue
// after a restart with another key.
func loadSecret(dir string) (string, error) {
	name := filepath.Join(dir, secretFile)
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
