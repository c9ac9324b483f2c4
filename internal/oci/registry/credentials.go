package registry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// LoginError means that a login could not be read or obtained. Its text says what to do, and
// contains no password.
type LoginError struct {
	// Where names the file or the service that should have given the login. It may be empty.
	Where string
	Err   error
}

// Error implements error.
func (e *LoginError) Error() string { return strings.TrimSpace(e.Where + " " + e.Err.Error()) }

// Unwrap returns the cause.
func (e *LoginError) Unwrap() error { return e.Err }

// Logins finds the credentials for a repository on a host. A registry can have one login for each
// project.
type Logins func(ctx context.Context, host, repository string) (auth.Credential, error)

// For returns the Config.Credential of a repository.
func (find Logins) For(repository string) auth.CredentialFunc {
	return func(ctx context.Context, host string) (auth.Credential, error) {
		return find(ctx, host, repository)
	}
}

// ByHost returns Logins that are the same for all repositories of a host.
func ByHost(find auth.CredentialFunc) Logins {
	return func(ctx context.Context, host, _ string) (auth.Credential, error) { return find(ctx, host) }
}

// DockerLogins finds credentials in docker's configuration: ~/.docker/config.json or $DOCKER_CONFIG,
// including credential helpers. Each call reads the file again. Errors are of type *LoginError.
func DockerLogins() (Logins, error) {
	dir := os.Getenv("DOCKER_CONFIG")
	if dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return nil, &LoginError{"docker configuration", fmt.Errorf("not found: set DOCKER_CONFIG: %w", err)}
		}
		dir = filepath.Join(home, ".docker")
	}
	file := filepath.Join(dir, "config.json")
	where := "docker configuration " + file
	if _, err := readLogins(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, &LoginError{where, err}
	}
	return loginsOf(where, func(ctx context.Context, host, repository string) (auth.Credential, error) {
		config, err := readLogins(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return auth.EmptyCredential, err
		}
		if found, err := config.askHelper(ctx, host, repository); err != nil || found != auth.EmptyCredential {
			return found, err
		}
		return config.find(ctx, host, repository)
	}), nil
}

// SecretFile finds credentials in a file with the format of docker's configuration, such as a pull
// secret of Kubernetes. Each call reads the file again, so that a mounted secret can be rotated.
// Credential helpers in it are not run. Errors are of type *LoginError.
func SecretFile(path string) Logins {
	return loginsOf("pull secret "+path, func(ctx context.Context, host, repository string) (auth.Credential, error) {
		config, err := readLogins(path)
		if err != nil {
			return auth.EmptyCredential, err
		}
		return config.find(ctx, host, repository)
	})
}

// Secret finds credentials in raw, which has the format that SecretFile reads. The text of an error
// continues a sentence that begins with the name of the secret.
func Secret(raw []byte) (Logins, error) {
	config, err := parseLogins(raw)
	if err != nil {
		return nil, err
	}
	return config.find, nil
}

// loginsOf wraps the errors of find in a *LoginError.
func loginsOf(where string, find Logins) Logins {
	return func(ctx context.Context, host, repository string) (auth.Credential, error) {
		found, err := find(ctx, host, repository)
		if err != nil {
			return auth.EmptyCredential, &LoginError{where, err}
		}
		return found, nil
	}
}

// dockerConfig is the part of docker's configuration that is about logins.
type dockerConfig struct {
	Auths       map[string]dockerLogin
	CredHelpers map[string]string
	CredsStore  string
}

type dockerLogin struct{ Auth, Username, Password, IdentityToken, RegistryToken string }

func readLogins(file string) (dockerConfig, error) {
	raw, err := userinput.ReadFile(file, userinput.MaxSettings)
	if err != nil {
		return dockerConfig{}, fmt.Errorf("cannot be read: %w", err)
	}
	return parseLogins(raw)
}

func parseLogins(raw []byte) (dockerConfig, error) {
	var config dockerConfig
	err := json.NewDecoder(bytes.NewReader(userinput.Text(raw))).Decode(&config)
	if err != nil && !errors.Is(err, io.EOF) { // err may quote a password
		return dockerConfig{}, errors.New(`is not of docker's configuration format, {"auths": {"HOST": {"auth": ...}}}`)
	}
	// Docker leaves an empty entry for each login that a helper keeps.
	maps.DeleteFunc(config.Auths, func(_ string, l dockerLogin) bool { return l == dockerLogin{} })
	return config, nil
}

// askHelper returns the login of the host's credential helper, if it has one.
func (c dockerConfig) askHelper(
	ctx context.Context, host, repository string,
) (auth.Credential, error) {
	helper := c.CredsStore
	if key, ok := bestLogin(slices.Collect(maps.Keys(c.CredHelpers)), host, repository); ok {
		helper = cmp.Or(c.CredHelpers[key], helper)
	}
	if helper == "" {
		return auth.EmptyCredential, nil
	}
	if SameHost(host, dockerHubHost) {
		host = credentials.ServerAddressFromHostname(dockerHubHost)
	}
	found, err := credentials.NewNativeStore(helper).Get(ctx, host)
	if err != nil {
		err = fmt.Errorf("names a credential helper that does not work, docker-credential-%s; repair or remove it: %w", helper, err)
	}
	return found, err
}

// find returns the best login in the file itself. A broken entry affects only its own images.
func (c dockerConfig) find(_ context.Context, host, repository string) (auth.Credential, error) {
	key, ok := bestLogin(slices.Collect(maps.Keys(c.Auths)), host, repository)
	if !ok {
		return auth.EmptyCredential, nil
	}
	l := c.Auths[key]
	if l.Auth != "" {
		pair, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(l.Auth, "= \r\n"))
		if l.Username, l.Password, ok = strings.Cut(string(pair), ":"); err != nil || !ok {
			return auth.EmptyCredential, fmt.Errorf(`has a login for %s whose "auth" is not USER:PASSWORD in base64: correct it, or log in again`, host)
		}
	}
	return auth.Credential{
		Username: l.Username, Password: l.Password,
		RefreshToken: l.IdentityToken, AccessToken: l.RegistryToken,
	}, nil
}
