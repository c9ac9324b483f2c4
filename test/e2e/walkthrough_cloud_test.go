package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/acrtest"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// ramAccount stands in for Alibaba Cloud's RAM. It has the users and rights in the tables of
// docs/walk-through.md. The ID of a user's AccessKey is the user's name.
type ramAccount struct {
	t               *testing.T
	keys, passwords map[string]string // by user
	env             []string          // the page's variables with these credentials
	rights          []*ramRight
}

type ramRight struct {
	user, action string
	resource     *regexp.Regexp
	used         atomic.Bool
}

var (
	ramUserRow  = regexp.MustCompile("(?m)^\\| `(.+)` \\| .+ \\| (.+): `(\\w+)`, `(\\w+)` \\|$")
	ramRightRow = regexp.MustCompile("(?m)^\\| `(.+)` \\| `(\\w+:.+)` \\| `(.+)` \\|$")
)

func newRAMAccount(t *testing.T, page string) *ramAccount {
	a := &ramAccount{t: t, keys: map[string]string{}, passwords: map[string]string{}}
	for _, row := range ramUserRow.FindAllStringSubmatch(page, -1) {
		user, kind, secret := row[1], row[2], "secret-of-"+row[1]
		if kind == "AccessKey" {
			a.keys[user] = secret
		} else {
			a.passwords[user] = secret
		}
		a.env = append(a.env, row[3]+"="+user, row[4]+"="+secret)
	}
	for _, row := range ramRightRow.FindAllStringSubmatch(page, -1) {
		pattern := strings.ReplaceAll(regexp.QuoteMeta(row[3]), `\*`, ".*")
		resource := regexp.MustCompile("^" + pattern + "$")
		for action := range strings.SplitSeq(row[2], "`, `") {
			a.rights = append(a.rights, &ramRight{user: row[1], action: action, resource: resource})
		}
	}
	return a
}

// allows reports whether a user has a right. If not, the test fails, even if Shoal finds another way.
func (a *ramAccount) allows(user, action, resource string) bool {
	for _, r := range a.rights {
		if r.user == user && r.action == action && r.resource.MatchString(resource) {
			r.used.Store(true)
			return true
		}
	}
	a.t.Errorf("the page does not give %q the right %s on %s", user, action, resource)
	return false
}

// checkAllUsed fails the test if the page grants a right that no request has needed.
func (a *ramAccount) checkAllUsed() {
	for _, r := range a.rights {
		if !r.used.Load() {
			a.t.Errorf("%s does not need %s on %s", r.user, r.action, r.resource)
		}
	}
}

// startSample is like newSample, but the services follow the account's rights, and a temporary
// login is valid only in its own region.
func (a *ramAccount) startSample(shard int) *sample {
	keys := map[string]osstest.Key{}
	for user, secret := range a.keys {
		keys[user] = osstest.Key{Secret: secret}
	}
	s := newSampleBucket(a.t, shard, 0, osstest.Config{Keys: keys, Faults: a.guardBucket})
	s.hangzhou = a.startInstance(s, "cn-hangzhou", hangzhouHost)
	s.beijing = a.startInstance(s, "cn-beijing", beijingHost)
	return s
}

var signingKey = regexp.MustCompile(`Credential=([\w-]+)`)

// signerOf returns the ID of the key that a request names. OSS and the OpenAPI check the signature.
func signerOf(r *http.Request) string {
	if found := signingKey.FindStringSubmatch(r.Header.Get("Authorization")); found != nil {
		return found[1]
	}
	return ""
}

func (a *ramAccount) guardBucket(r *http.Request) osstest.Fault {
	action, resource := "oss:ListObjects", "acs:oss:cn-hangzhou:1:"+sampleBucket
	if object := strings.TrimPrefix(r.URL.Path, "/"+sampleBucket); len(object) > 1 {
		action, resource = "oss:GetObject", resource+object
	}
	if !a.allows(signerOf(r), action, resource) {
		return buckettest.Refuse(http.StatusForbidden, "AccessDenied")
	}
	return osstest.Fault{}
}

// startInstance starts an instance of ACR: its region's OpenAPI, and a private registry.
func (a *ramAccount) startInstance(s *sample, region, host string) *registryserver.Server {
	acr := acrtest.New(acrtest.Config{InstanceID: sampleInstance, Keys: a.keys, Users: a.passwords})
	guarded := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" && !a.allows(signerOf(r), "cr:GetAuthorizationToken", "*") {
			acr.Deny(signerOf(r))
		}
		acr.ServeHTTP(w, r)
	}
	api := s.serve(a.t, "cr."+region+".aliyuncs.com", http.HandlerFunc(guarded))
	return s.registry(a.t, host, registryserver.Config{Faults: func(r *http.Request) registryserver.Fault {
		if challenge, ok := acr.Admits(r, api+"/auth"); !ok {
			return askForLogin(challenge)
		}
		return a.guardRepository(r, acr.Account(r), region)
	}})
}

var repositoryRoute = regexp.MustCompile(`^/v2/(.+)/(?:blobs|manifests|tags|referrers)/`)

func (a *ramAccount) guardRepository(r *http.Request, user, region string) registryserver.Fault {
	found := repositoryRoute.FindStringSubmatch(r.URL.Path)
	if found == nil { // such as /v2/, which needs only a login
		return registryserver.Fault{}
	}
	action := "cr:PushRepository"
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		action = "cr:PullRepository"
	}
	if !a.allows(user, action, "acs:cr:"+region+":1:repository/"+sampleInstance+"/"+found[1]) {
		return registryserver.Fault{Status: http.StatusForbidden}
	}
	return registryserver.Fault{}
}
