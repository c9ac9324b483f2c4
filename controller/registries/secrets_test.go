package registries

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestCachedSecrets: a Secret is read once. Secrets that are no longer used leave the cache.
func TestCachedSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads := 0
		c := &Client{ReadSecret: func(context.Context, string, string) (map[string][]byte, error) { reads++; return nil, nil }}
		read := func(namespace, name string, want int) {
			t.Helper()
			if _, err := c.cachedSecretData(t.Context(), namespace, name); err != nil || reads != want {
				t.Errorf("%s/%s: %d reads, want %d, %v", namespace, name, reads, want, err)
			}
		}
		read("x", "old", 1)
		read("x", "old", 1)
		c.ForgetSecrets("x")
		read("x", "old", 2)
		c.RereadSecrets("other")
		read("x", "old", 2)
		c.RereadSecrets("x")
		read("x", "old", 3)
		read("x", "old", 3)
		time.Sleep(secretRereadTime)
		read("x", "old", 4)
		time.Sleep(secretCacheTime)
		read("y", "new", 5)
		if len(c.secrets) != 1 {
			t.Errorf("%d Secrets are cached, want only the last one", len(c.secrets))
		}
	})
}

// TestLastKnownSecret: only a deletion of tags uses a Secret that is gone, and only for a limited time. It prefers a
// Secret that the user has corrected.
func TestLastKnownSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stored string // "": the Secret is gone
		c := &Client{ReadSecret: func(context.Context, string, string) (map[string][]byte, error) {
			if stored == "" {
				return nil, &SecretError{errors.New("there is no Secret")}
			}
			return map[string][]byte{"login": []byte(stored)}, nil
		}}
		change := func(login string) {
			stored = login
			c.RereadSecrets("team")
		}
		gets := func(when string, read SecretReader, want string) {
			t.Helper()
			if data, err := read(t.Context(), "team", "push"); string(data["login"]) != want || (err != nil) != (want == "") {
				t.Errorf("%s: %q, %v, want %q", when, data["login"], err, want)
			}
		}
		gets("never read", c.lastSecretData, "")
		change("wrong")
		gets("a check", c.cachedSecretData, "wrong")
		change("right")
		gets("a deletion after a correction", c.lastSecretData, "right")

		change("")
		gets("a check without the Secret", c.cachedSecretData, "")
		time.Sleep(secretCacheTime - time.Second)
		gets("a deletion without the Secret", c.lastSecretData, "right")
		time.Sleep(time.Second)
		gets("a late deletion", c.lastSecretData, "")

		change("new")
		gets("a check", c.cachedSecretData, "new")
		change("")
		c.ConfirmSecrets(t.Context(), "team", []Location{{Secret: "other"}})
		gets("after an object with another Secret has come", c.lastSecretData, "new")
		c.ConfirmSecrets(t.Context(), "team", []Location{{Secret: "push"}})
		gets("after an object has come that names the deleted Secret", c.lastSecretData, "")

		change("new")
		gets("a check", c.cachedSecretData, "new")
		change("")
		c.ForgetSecrets("team")
		gets("after the last object has gone", c.lastSecretData, "")
	})
}
