package cloud

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"
)

const (
	// renewTokenBefore is less than renewBefore, because metadata services and the Azure CLI hand out
	// the same token until about four minutes are left.
	renewTokenBefore = 3 * time.Minute
	// renewPause follows a renewal that has failed while the old token is valid.
	renewPause = 20 * time.Second
)

// tokenCache shares one bearer token among concurrent requests.
type tokenCache struct {
	mu      sync.Mutex
	token   oauth2.Token
	renewAt time.Time
}

// get returns the token. It calls fetch shortly before the token expires.
func (c *tokenCache) get(ctx context.Context, fetch func(context.Context) (*oauth2.Token, error)) (Keys, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return Keys{}, err
	}
	if !time.Now().Before(c.renewAt) {
		ctx, cancel := context.WithTimeout(ctx, 2*requestTime) // a token can take several requests
		defer cancel()
		switch token, err := fetch(context.WithValue(ctx, oauth2.HTTPClient, tokenClient())); {
		case err == nil:
			c.token, c.renewAt = *token, token.Expiry.Add(-renewTokenBefore)
		case time.Until(c.token.Expiry) > renewPause:
			c.renewAt = time.Now().Add(renewPause)
		default: // the libraries quote whole answers
			return Keys{}, fmt.Errorf("%.800s", strings.Join(strings.Fields(err.Error()), " "))
		}
	}
	return Keys{Token: c.token.AccessToken}, nil
}

func tokenClient() *http.Client { return &http.Client{Timeout: requestTime} }
