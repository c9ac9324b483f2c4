package upstreams

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestLoginsOfPodsAreForgotten: nodes can invent any number of Pods' logins. Their number is limited, and they are
// removed after a while.
func TestLoginsOfPodsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLogins(nil)
		go l.Run(t.Context(), func(Account) bool { return false })
		kept := l.AccountFor(ClusterPrefix+"one", wire.Login{Username: "u"}, time.Now())
		for i := range 2 * maxLogins {
			l.AccountFor(PodPrefix, wire.Login{Username: strconv.Itoa(i)}, time.Now())
		}
		if n := len(l.byAccount); n > maxLogins {
			t.Errorf("%d logins are in memory", n)
		}
		if _, err := l.credential(kept); err != nil {
			t.Errorf("a cluster's login: %v", err)
		}
		time.Sleep(loginTime + 2*time.Minute)
		l.mu.Lock()
		defer l.mu.Unlock()
		if n := len(l.byAccount); n > 0 {
			t.Errorf("%d logins are in memory after %v", n, loginTime)
		}
	})
}

func TestLoginForDockerHub(t *testing.T) {
	u := &Client{cfg: Upstream{Registry: "docker.io"}, logins: NewLogins(nil)}
	find := u.credentials(u.logins.AccountFor(ClusterPrefix, wire.Login{Username: "u"}, time.Now()))
	for host, want := range map[string]string{"registry-1.docker.io": "u", "other.test": ""} {
		if got, err := find(wait.Context(t), host, "m"); err != nil || got.Username != want {
			t.Errorf("%s: %q, %v", host, got.Username, err)
		}
	}
}
