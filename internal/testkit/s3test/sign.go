package s3test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

const (
	// maxSkew is the largest error of a client's clock that the server accepts.
	maxSkew    = 15 * time.Minute
	dateFormat = "20060102T150405Z"
	algorithm  = "AWS4-HMAC-SHA256"
)

// authorization is a parsed Authorization header.
type authorization struct {
	keyID, day, region string
	signed             []string // names of headers, in lower case
	signature          string
}

func parseAuthorization(value string) (a authorization, ok bool) {
	rest, ok := strings.CutPrefix(value, algorithm+" ")
	if !ok {
		return a, false
	}
	for part := range strings.SplitSeq(rest, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		switch name {
		case "Credential":
			scope := strings.Split(value, "/")
			if len(scope) != 5 || scope[3] != "s3" || scope[4] != "aws4_request" {
				return a, false
			}
			a.keyID, a.day, a.region = scope[0], scope[1], scope[2]
		case "SignedHeaders":
			a.signed = strings.Split(value, ";")
		case "Signature":
			a.signature = value
		}
	}
	return a, a.keyID != "" && a.signature != "" && slices.Contains(a.signed, "host")
}

// verify checks who sent a request. Requests without a signature may read public buckets.
func (s *Server) verify(c *call) *Error {
	header := c.Header.Get("Authorization")
	if header == "" {
		if slices.Contains(s.cfg.Public, c.bucket) {
			return nil
		}
		return forbidden("AccessDenied", "Access Denied")
	}
	auth, ok := parseAuthorization(header)
	if !ok {
		return invalid("Unsupported Authorization Type")
	}
	date, err := time.Parse(dateFormat, c.Header.Get("X-Amz-Date"))
	if err != nil {
		return forbidden("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header")
	}
	if e := s.verifyKey(c, auth, date); e != nil {
		return e
	}
	return c.verifySignature(auth, s.cfg.Keys[auth.keyID].Secret, date)
}

// verifyKey checks the region, the key, its token and the clock of a request that was signed at date.
func (s *Server) verifyKey(c *call, auth authorization, date time.Time) *Error {
	now := s.cfg.Now()
	key, known := s.cfg.Keys[auth.keyID]
	token, region := c.Header.Get("X-Amz-Security-Token"), s.regionOf(c.bucket)
	switch {
	case c.Header.Get("X-Amz-Content-Sha256") == "":
		return &Error{Status: http.StatusBadRequest, Code: "InvalidRequest", Message: "Missing required header for this request: x-amz-content-sha256"}
	case auth.region != region:
		return &Error{
			Status: http.StatusBadRequest, Code: "AuthorizationHeaderMalformed", Region: region,
			Message: "The authorization header is malformed; the region '" + auth.region + "' is wrong; expecting '" + region + "'",
		}
	case !known || key.Token != "" && token == "":
		e := forbidden("InvalidAccessKeyId", "The AWS Access Key Id you provided does not exist in our records.")
		e.AWSAccessKeyID = auth.keyID
		return e
	case token != key.Token:
		return &Error{Status: http.StatusBadRequest, Code: "InvalidToken", Message: "The provided token is malformed or otherwise invalid."}
	case !key.Expires.IsZero() && now.After(key.Expires):
		return &Error{Status: http.StatusBadRequest, Code: "ExpiredToken", Message: "The provided token has expired."}
	case now.Sub(date).Abs() > maxSkew:
		return forbidden("RequestTimeTooSkewed", "The difference between the request time and the current time is too large.")
	case auth.day != date.Format("20060102"):
		return forbidden("SignatureDoesNotMatch", "Signature not yet current")
	}
	return nil
}

// verifySignature checks that secret signed the request, with all its x-amz- headers.
func (c *call) verifySignature(auth authorization, secret string, date time.Time) *Error {
	for name := range c.Header {
		if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-") && !slices.Contains(auth.signed, name) {
			e := forbidden("AccessDenied", "There were headers present in the request which were not signed")
			e.HeadersNotSigned = name
			return e
		}
	}
	request := c.canonical(auth)
	toSign := strings.Join([]string{algorithm, date.Format(dateFormat), auth.scope(), hash(request)}, "\n")
	if !hmac.Equal([]byte(sign(secret, auth, toSign)), []byte(auth.signature)) {
		e := forbidden("SignatureDoesNotMatch", "The request signature we calculated does not match the signature you provided. Check your key and signing method.")
		e.AWSAccessKeyID, e.SignatureProvided, e.StringToSign, e.CanonicalRequest = auth.keyID, auth.signature, toSign, request
		return e
	}
	return nil
}

// canonical returns the text of a request that is signed ("Create a signed AWS API request" in the IAM user guide).
func (c *call) canonical(auth authorization) string {
	values, _ := url.ParseQuery(c.URL.RawQuery) // without the invalid parts
	var query []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		for _, value := range slices.Sorted(slices.Values(values[name])) {
			query = append(query, buckettest.Escape(name)+"="+buckettest.Escape(value))
		}
	}
	var headers strings.Builder
	for _, name := range auth.signed {
		value := strings.Join(c.Header.Values(name), ",")
		if name == "host" {
			value = c.Host
		}
		headers.WriteString(name + ":" + strings.Join(strings.Fields(value), " ") + "\n")
	}
	return strings.Join([]string{
		c.Method, strings.ReplaceAll(buckettest.Escape(c.path), "%2F", "/"), strings.Join(query, "&"),
		headers.String(), strings.Join(auth.signed, ";"), c.Header.Get("X-Amz-Content-Sha256"),
	}, "\n")
}

func (a authorization) scope() string { return a.day + "/" + a.region + "/s3/aws4_request" }

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func sign(secret string, auth authorization, toSign string) string {
	key := []byte("AWS4" + secret)
	for _, step := range []string{auth.day, auth.region, "s3", "aws4_request", toSign} {
		h := hmac.New(sha256.New, key)
		h.Write([]byte(step))
		key = h.Sum(nil)
	}
	return hex.EncodeToString(key)
}
