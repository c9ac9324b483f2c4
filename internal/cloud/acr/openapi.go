package acr

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
	"github.com/shoal-project/shoal/internal/egress"
)

// maxAnswer is the length limit of answers in bytes. Normal ones have about 2 KiB.
const maxAnswer = 64 << 10

// newClient returns a client that keeps no connections open: it sends one request per hour.
func newClient() *http.Client {
	return &http.Client{
		Transport: egress.Transport{Base: egress.Follow(&http.Transport{
			DialContext:           (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
			TLSHandshakeTimeout:   5 * time.Second,
			ResponseHeaderTimeout: 10 * time.Second,
			DisableKeepAlives:     true,
		})},
		// Another host must not get the signature.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// answer is the answer of GetAuthorizationToken (cr 2018-12-01), or an error.
type answer struct {
	RequestID string `json:"RequestId"`
	Code      string
	IsSuccess bool
	User      string `json:"TempUsername"`
	Password  string `json:"AuthorizationToken"`
	Expires   int64  `json:"ExpireTime"` // ms since 1970
}

// callOpenAPI requests credentials once. It returns for how long they are valid. Errors are of type *Error.
func (l *Login) callOpenAPI(ctx context.Context, endpoint string, keys Keys) (tokencache.Token, time.Duration, error) {
	failed := &Error{Instance: l.cfg.InstanceID, Region: l.cfg.Region, Identity: keys.From}
	begin := time.Now()
	resp, err := l.sendTokenRequest(ctx, endpoint, keys, begin)
	if err != nil {
		failed.Err = err
		return tokencache.Token{}, 0, failed
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		failed.Err = err
		return tokencache.Token{}, 0, failed
	}
	var a answer
	notJSON := json.Unmarshal(raw, &a)
	switch {
	case resp.StatusCode != http.StatusOK || notJSON == nil && !a.IsSuccess:
		failed.Status, failed.Code, failed.RequestID = resp.StatusCode, a.Code, a.RequestID
		if notJSON != nil || a.Code == "" {
			failed.Code = http.StatusText(resp.StatusCode)
		}
		return tokencache.Token{}, 0, failed
	case notJSON != nil || a.User == "" || a.Password == "":
		failed.Err = fmt.Errorf("request %q was answered without a user name and a password", a.RequestID)
		return tokencache.Token{}, 0, failed
	}
	// This machine's clock may be wrong. So the current time comes from the answer's Date header, if there is one. That
	// header is truncated to whole seconds, so a second is added.
	now := begin
	if at, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		now = at.Add(time.Second)
	}
	return tokencache.Token{User: a.User, Secret: a.Password}, time.UnixMilli(a.Expires).Sub(now), nil
}

// sendTokenRequest sends a request for credentials that is signed with keys.
func (l *Login) sendTokenRequest(ctx context.Context, endpoint string, keys Keys, now time.Time) (*http.Response, error) {
	query := url.Values{"InstanceId": {l.cfg.InstanceID}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint+"/?"+canonicalQuery(query), http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{
		"Accept":                {"application/json"},
		"User-Agent":            {"shoal"},
		"X-Acs-Action":          {"GetAuthorizationToken"},
		"X-Acs-Version":         {"2018-12-01"},
		"X-Acs-Date":            {now.UTC().Format("2006-01-02T15:04:05Z")},
		"X-Acs-Signature-Nonce": {rand.Text()},
		"X-Acs-Content-Sha256":  {hexSHA256("")},
	}
	if keys.Token != "" {
		req.Header.Set("X-Acs-Security-Token", keys.Token)
	}
	sign(req, keys)
	resp, err := l.cfg.Client.Do(req)
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		return nil, wrapped.Err // without the URL, which the caller's message has already
	}
	return resp, err
}
