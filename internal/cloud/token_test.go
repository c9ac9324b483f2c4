package cloud

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
)

func TestTokenCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache tokencache.Cache
		for i, step := range []struct {
			after         time.Duration
			offered, want string // "": an error
		}{
			{0, "", ""},
			{0, "a", "a"},
			{56 * time.Minute, "b", "a"},
			{2 * time.Minute, "", "a"},
			{time.Second, "b", "a"},
			{renewPause, "b", "a"}, // it does not wait for the renewal
			{0, "c", "b"},
			{time.Hour, "", ""},
		} {
			time.Sleep(step.after)
			keys, err := bearerKeys(t.Context(), &cache, func(context.Context) (*oauth2.Token, error) {
				if step.offered == "" {
					return nil, errors.New("away")
				}
				return &oauth2.Token{AccessToken: step.offered, Expiry: time.Now().Add(time.Hour)}, nil
			})
			synctest.Wait()
			if keys.Token != step.want || (err != nil) != (step.want == "") {
				t.Errorf("step %d: %q, %v, want %q", i, keys.Token, err, step.want)
			}
		}
	})
}

func TestCallersLeaveAHangingTokenService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache tokencache.Cache
		answer := make(chan string)
		fetch := func(ctx context.Context) (*oauth2.Token, error) {
			return &oauth2.Token{AccessToken: <-answer, Expiry: time.Now().Add(time.Hour)}, ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := bearerKeys(ctx, &cache, fetch); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first caller: %v", err)
		}
		answer <- "a"
		if keys, err := bearerKeys(t.Context(), &cache, fetch); keys.Token != "a" {
			t.Errorf("the next caller: %q, %v", keys.Token, err)
		}
	})
}

func FuzzParseGoogleKey(f *testing.F) {
	for _, address := range []string{"", oldGoogleTokenURL, "https://other.test"} {
		f.Add(cloudtest.GoogleKey(address))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		if key, err := ParseGoogleKey(raw); err == nil && key.config.TokenURL != google.JWTTokenURL {
			t.Errorf("tokens would come from %s", key.config.TokenURL)
		}
	})
}
