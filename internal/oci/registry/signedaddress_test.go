package registry

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// signingRegistry redirects the user "reader" to a storage. Each address names the range that it was signed for.
type signingRegistry struct {
	t              *testing.T
	network        *faults.Network
	signed, stored atomic.Int64 // requests
	revoked        atomic.Bool
}

func startSigning(t *testing.T, inStorage func(http.ResponseWriter, *http.Request) (goOn bool)) *signingRegistry {
	s := &signingRegistry{t: t}
	blob, _ := blobOf(1000)
	s.network = faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch user, _, hasLogin := r.BasicAuth(); {
		case r.Host == "storage.invalid":
			if s.stored.Add(1); hasLogin {
				t.Error("the storage has got the registry's login")
			}
			if inStorage == nil || inStorage(w, r) {
				http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
			}
		case user != "reader" || s.revoked.Load() || !strings.HasPrefix(r.URL.Path, "/v2/m/"):
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			to := fmt.Sprintf("http://storage.invalid/%d?%s", s.signed.Add(1), r.Header.Get("Range"))
			http.Redirect(w, r, to, http.StatusTemporaryRedirect)
		}
	}))
	return s
}

func (s *signingRegistry) open(name, user string) *Repository {
	repo, err := Open("registry.invalid/"+name, Config{
		PlainHTTP: true, Dial: s.network.Dial, Retry: Retry{Tries: 1},
		Credential: auth.StaticCredential("registry.invalid", auth.Credential{Username: user, Password: "secret"}),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return repo
}

func readHundred(ctx context.Context, repo *Repository, off int64, known *SignedAddresses) error {
	blob, desc := blobOf(1000)
	body, err := repo.OpenRangeWith(ctx, desc, off, 100, ReadOptions{Addresses: known})
	if err != nil {
		return err
	}
	defer body.Close()
	got, err := io.ReadAll(body)
	if err == nil && !bytes.Equal(got, blob[off:off+100]) {
		return fmt.Errorf("wrong bytes at %d", off)
	}
	return err
}

func TestSignedAddressesAreReused(t *testing.T) {
	refuse := func(when func(*http.Request) bool) func(http.ResponseWriter, *http.Request) bool {
		return func(w http.ResponseWriter, r *http.Request) bool {
			if when(r) {
				w.WriteHeader(http.StatusForbidden)
			}
			return !when(r)
		}
	}
	for name, tc := range map[string]struct {
		inStorage      func(http.ResponseWriter, *http.Request) bool
		pause          time.Duration
		signed, stored int64
	}{
		"within a minute": {nil, time.Second, 1, 10},
		"for 200 seconds": {nil, 20 * time.Second, 4, 10},
		"it expires early": {refuse(func(r *http.Request) bool {
			return r.URL.Path == "/1" && r.Header.Get("Range") == "bytes=500-599"
		}), 0, 2, 11},
		"it refuses other ranges": {refuse(func(r *http.Request) bool { return r.URL.RawQuery != r.Header.Get("Range") }), 0, 10, 11},
		"it always gives its own range": {func(_ http.ResponseWriter, r *http.Request) bool {
			r.Header.Set("Range", r.URL.RawQuery)
			return true
		}, 0, 10, 11},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSigning(t, tc.inStorage)
				ctx, repo, known := t.Context(), s.open("m", "reader"), new(SignedAddresses)
				for i := range int64(10) {
					if err := readHundred(ctx, repo, 100*i, known); err != nil {
						t.Fatal(err)
					}
					<-time.After(tc.pause) // virtual time
				}
				if s.signed.Load() != tc.signed || s.stored.Load() != tc.stored {
					t.Errorf("%d addresses, and %d requests to the storage", s.signed.Load(), s.stored.Load())
				}
			})
		})
	}
}

func TestSignedAddressesGrantNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSigning(t, nil)
		ctx, repo, known := t.Context(), s.open("m", "reader"), new(SignedAddresses)
		if err := readHundred(ctx, repo, 0, known); err != nil {
			t.Fatal(err)
		}
		refused := func(what string, err error) {
			if Classify(err) != Denied {
				t.Errorf("%s: %v", what, err)
			}
		}
		refused("another login", readHundred(ctx, s.open("m", "stranger"), 0, known))
		refused("another repository", readHundred(ctx, s.open("other", "reader"), 0, known))
		s.revoked.Store(true)
		refused("another transfer", readHundred(ctx, repo, 0, new(SignedAddresses)))
		_, desc := blobOf(1000)
		_, other := blobOf(999)
		_, err := repo.OpenRangeWith(ctx, other, 0, 1, ReadOptions{Addresses: known})
		refused("another blob", err)
		refused("a check", repo.Check(ctx, desc))
		_, err = repo.Request(ctx, http.MethodGet, "blobs/"+desc.Digest.String(), FirstByte())
		refused("a check by GET", err)
		<-time.After(addressLife) // virtual time
		refused("a minute later", readHundred(ctx, repo, 100, known))
	})
}
