package cloud

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// renewTokenBefore is less than renewBefore, because metadata services and the Azure CLI hand out
	// the same token until about four minutes are left.
	renewTokenBefore = 3 * time.Minute
	// renewPause follows a renewal that has failed while the old token is valid.
	renewPause = 20 * time.Second
	// tokenMargin keeps a token from expiring on its way.
	tokenMargin = 20 * time.Second
)

// bearerKeys returns the token in a cache. It calls fetch shortly before the token expires.
func bearerKeys(ctx context.Context, cache *tokencache.Cache, fetch fetchBearer) (Keys, error) {
	token, err := cache.Get(ctx, tokencache.Issuer{
		Fetch: fetch.token,
		// Without a token, the requests to the bucket fail, and have pauses of their own.
		Pause: func(_ int, left time.Duration) time.Duration { return min(renewPause, left) },
	})
	return Keys{Token: token.Secret}, err
}

type fetchBearer func(context.Context) (*oauth2.Token, error)

func (fetch fetchBearer) token(ctx context.Context) (tokencache.Token, error) {
	t, err := fetch(context.WithValue(ctx, oauth2.HTTPClient, tokenClient()))
	if err != nil { // the libraries quote whole answers
		return tokencache.Token{}, fmt.Errorf("%.800s", strings.Join(strings.Fields(err.Error()), " "))
	}
	return tokencache.Token{
		Secret: t.AccessToken, Renew: t.Expiry.Add(-renewTokenBefore), Ends: t.Expiry.Add(-tokenMargin),
	}, nil
}

// outage matches the errors of a service that is busy or away. Most libraries of the clouds keep
// only the text of a cause, and that of Alibaba Cloud not even the status.
var outage = regexp.MustCompile(`(?i)(status|code|token|response)\W+(408|429|5\d\d)\b|` +
	`service ?unavailable|bad gateway|internal ?error|throttl|time-?out|deadline exceeded|` +
	`connection (refused|reset)|server misbehaving|: EOF|no metadata service`)

// explainKeys explains why existing credentials give no keys. The result may be retry.Transient.
func explainKeys(err error) error {
	if outage.MatchString(err.Error()) {
		return fmt.Errorf("the cloud's token service fails, %w: %v", retry.ErrTransient, err.Error())
	}
	return fmt.Errorf("the credentials give no token, so check or renew them: %w", err)
}

func tokenClient() *http.Client {
	return &http.Client{Transport: egress.Default(), Timeout: requestTime}
}
