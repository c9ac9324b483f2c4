package registry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/shoal-project/shoal/internal/stream"
)

// DockerLogins finds credentials in docker's configuration: ~/.docker/config.json or $DOCKER_CONFIG, including
// credential helpers.
func DockerLogins() (auth.CredentialFunc, error) {
	store, err := credentials.NewStoreFromDocker(credentials.StoreOptions{})
	if err != nil {
		return nil, fmt.Errorf("docker configuration: %w", err)
	}
	return credentials.Credential(store), nil
}

// maxSecret is the length limit of pull secrets in bytes. Kubernetes allows 1 MiB.
const maxSecret = 1 << 20

// SecretFile finds credentials in a file with the format of docker's configuration. Pull secrets of Kubernetes have
// the same format (type kubernetes.io/dockerconfigjson). The file is read again when it has changed, so that a
// mounted secret can be rotated. Credential helpers in it are not run.
func SecretFile(path string) auth.CredentialFunc {
	s := &secretFile{path: path}
	return s.credential
}

type secretFile struct {
	path string

	mu   sync.Mutex
	info os.FileInfo // of the file that was read last; nil at first
	find auth.CredentialFunc
}

func (s *secretFile) credential(ctx context.Context, host string) (auth.Credential, error) {
	find, err := s.load()
	if err != nil {
		return auth.EmptyCredential, fmt.Errorf("pull secret %s: %w", s.path, err)
	}
	return find(ctx, host)
}

// load reads the file if it has changed.
func (s *secretFile) load() (auth.CredentialFunc, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, err := os.Open(s.path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if s.info != nil && os.SameFile(info, s.info) && info.ModTime().Equal(s.info.ModTime()) && info.Size() == s.info.Size() {
		return s.find, nil
	}
	raw, err := stream.ReadAll(f, maxSecret)
	if err != nil {
		return nil, err
	}
	find, err := Secret(raw)
	if err != nil {
		return nil, err
	}
	s.info, s.find = info, find
	return find, nil
}

// Secret finds credentials in raw, which has the format that SecretFile reads.
func Secret(raw []byte) (auth.CredentialFunc, error) {
	store, err := credentials.NewMemoryStoreFromDockerConfig(raw)
	if err != nil {
		// The library's error may quote passwords.
		return nil, errors.New(`is not of docker's configuration format, {"auths": {"HOST": {"auth": ...}}}`)
	}
	return func(ctx context.Context, host string) (auth.Credential, error) {
		hosts := []string{host}
		if slices.Contains(dockerHub(), host) { // image references have the first of these names, docker and kubectl write the last
			hosts = dockerHub()
		}
		for _, name := range hosts {
			if found, err := store.Get(ctx, name); err != nil || found != auth.EmptyCredential {
				return found, err
			}
		}
		return auth.EmptyCredential, nil
	}, nil
}

func dockerHub() []string { return []string{"docker.io", "registry-1.docker.io", "index.docker.io"} }
