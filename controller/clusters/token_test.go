package clusters

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

const boundClaims = `{"iat":%d,"exp":%d,"kubernetes.io":{"namespace":"ns","serviceaccount":{"name":"hub"},"secret":{"name":"anchor","uid":"u"}}}`

func tokenOf(claims string) string {
	return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2ln"
}

func TestTokenIsRenewedInTime(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		issued, life := 1+random.Int64N(1<<32), 600+random.Int64N(1<<22)
		token := parseRenewableToken(tokenOf(fmt.Sprintf(boundClaims, issued, issued+life)))
		if token == nil || token.anchor.Name != "anchor" || token.expires.Sub(token.renewAt()) != time.Duration(life)*time.Second*3/4 {
			t.Fatalf("a token of %d s is %+v", life, token)
		}
	}
}

// The hub leaves the credentials of other tools and of earlier releases as they are.
func TestOtherTokensAreNotRenewed(t *testing.T) {
	for name, text := range map[string]string{
		"opaque":             "abcdef.0123456789abcdef",
		"of a Secret":        tokenOf(`{"iss":"kubernetes/serviceaccount","kubernetes.io/serviceaccount/secret.name":"shoal-hub-x"}`),
		"bound to no Secret": tokenOf(`{"iat":1,"exp":601,"kubernetes.io":{"serviceaccount":{"name":"hub"}}}`),
		"without an end":     tokenOf(fmt.Sprintf(boundClaims, 1, int64(1)<<62)),
	} {
		if token := parseRenewableToken(text); token != nil {
			t.Errorf("%s: %+v", name, token)
		}
	}
}

func FuzzToken(f *testing.F) {
	f.Add(fmt.Sprintf(boundClaims, 1, 601))
	f.Fuzz(func(t *testing.T, claims string) {
		if token := parseRenewableToken(tokenOf(claims)); token != nil && !token.renewAt().Before(token.expires) {
			t.Errorf("%q is renewed at %s", claims, token.renewAt())
		}
	})
}
