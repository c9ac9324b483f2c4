package bucket

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model/publish"
)

// circleStore has pages that name each other.
type circleStore struct{ keyStore }

func (circleStore) List(_ context.Context, _, token string) ([]Object, string, error) {
	return nil, map[string]string{"": "a", "a": "b", "b": "a"}[token], nil
}

func TestHostileListings(t *testing.T) {
	for want, store := range map[string]Requests{
		ErrNoEnd.Error():       circleStore{},
		"more than 4096 bytes": keyStore{strings.Repeat("a/", 1<<20) + "a"},
	} {
		s, err := New(Config{Bucket: "b"}, Store{Requests: store})
		if err == nil {
			_, err = s.List(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.500v, want %q", err, want)
		}
	}
}

func TestFolderOfAToolIsRefused(t *testing.T) {
	for _, path := range []string{"", "me/.aws", "me/.aws/credentials"} {
		s, err := New(Config{Bucket: "b", Path: path}, Store{Requests: keyStore{"me/.aws/credentials"}})
		if err != nil {
			t.Fatal(err)
		}
		files, err := s.List(t.Context())
		if err == nil {
			err = publish.CheckLogins(t.Context(), s, files)
		}
		if _, ok := errors.AsType[*publish.LoginError](err); !ok {
			t.Errorf("%q: %v", path, err)
		}
	}
}
