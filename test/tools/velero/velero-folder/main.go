// Command velero-folder is a plugin with which Velero keeps backups in a folder, so that tests need
// no object store. The provider is shoal.dev/folder, and its only setting is "folder".
package main

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/vmware-tanzu/velero/pkg/plugin/framework"
)

func main() {
	newStore := func(logrus.FieldLogger) (any, error) { return &store{}, nil }
	framework.NewServer().RegisterObjectStore("shoal.dev/folder", newStore).Serve()
}

// store implements Velero's ObjectStore. It has one bucket, so it ignores the bucket's name.
type store struct{ folder string }

func (s *store) Init(config map[string]string) error {
	s.folder = config["folder"]
	return nil
}

func (s *store) path(key string) string { return filepath.Join(s.folder, key) }

func (s *store) PutObject(_, key string, body io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(s.path(key)), 0o700); err != nil {
		return err
	}
	data, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return os.WriteFile(s.path(key), data, 0o600)
}

func (s *store) ObjectExists(_, key string) (bool, error) {
	_, err := os.Stat(s.path(key))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (s *store) GetObject(_, key string) (io.ReadCloser, error) { return os.Open(s.path(key)) }

func (s *store) DeleteObject(_, key string) error { return os.Remove(s.path(key)) }

// ListCommonPrefixes returns the folders in prefix, which is empty or ends with a slash.
func (s *store) ListCommonPrefixes(_, prefix, _ string) (folders []string, err error) {
	entries, err := os.ReadDir(s.path(prefix))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if entry.IsDir() {
			folders = append(folders, prefix+entry.Name()+"/")
		}
	}
	return folders, err
}

func (s *store) ListObjects(_, prefix string) (keys []string, err error) {
	err = fs.WalkDir(os.DirFS(s.folder), ".", func(key string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
		return err
	})
	return keys, err
}

func (*store) CreateSignedURL(_, _ string, _ time.Duration) (string, error) {
	return "", errors.ErrUnsupported
}
