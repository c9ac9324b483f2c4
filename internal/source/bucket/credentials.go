package bucket

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// Credentials are an access key of a user, or a temporary one. Printing or logging them shows only the ID.
type Credentials struct {
	AccessKeyID     string
	AccessKeySecret string
	// SecurityToken is the session token of a temporary key, or "".
	SecurityToken string
	// Expiration is when the key expires, or zero if that is not known.
	Expiration time.Time
}

// CredentialsError describes a problem with credentials that was found before they were sent.
type CredentialsError struct{ Reason string }

// Error implements error.
func (e *CredentialsError) Error() string { return "credentials of the bucket: " + e.Reason }

// LoginMayHelp reports true, because other credentials may have no such problem.
func (*CredentialsError) LoginMayHelp() bool { return true }

// String implements fmt.Stringer.
func (c Credentials) String() string { return "access key " + c.AccessKeyID }

// Format implements fmt.Formatter, so that no format verb prints the secret.
func (c Credentials) Format(f fmt.State, _ rune) { fmt.Fprint(f, c.String()) }

// LogValue implements slog.LogValuer.
func (c Credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// MarshalText implements encoding.TextMarshaler.
func (c Credentials) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// Check returns a *CredentialsError if the credentials have expired.
func (c Credentials) Check(now time.Time) error {
	if !c.Expiration.IsZero() && now.After(c.Expiration) {
		return &CredentialsError{fmt.Sprintf("those of %s expired at %s: renew them", c, c.Expiration.Format(time.RFC3339))}
	}
	return nil
}

// Names are the names of the fields in Kubernetes Secrets that hold credentials. They are case-insensitive.
type Names struct {
	// Pairs are the known conventions. The first one that is found is used.
	Pairs []Pair
	// Tokens and Expirations are the names of optional fields.
	Tokens, Expirations []string
}

// Pair has the names of the fields for an access key's ID and its secret.
type Pair struct{ ID, Secret string }

// FromSecret reads the credentials in a Kubernetes Secret. If there are none, the *CredentialsError lists the fields
// that were expected.
func (n Names) FromSecret(data map[string][]byte) (Credentials, error) {
	values := make(map[string]string, len(data))
	for name, value := range data {
		// The output of `echo` ends with a newline.
		values[strings.ToLower(name)] = strings.TrimSpace(string(userinput.Text(value)))
	}
	first := func(names []string) string {
		for _, name := range names {
			if value := values[strings.ToLower(name)]; value != "" {
				return value
			}
		}
		return ""
	}
	for _, names := range n.Pairs {
		id, secret := values[strings.ToLower(names.ID)], values[strings.ToLower(names.Secret)]
		switch {
		case id == "" && secret == "":
			continue
		case secret == "":
			return Credentials{}, &CredentialsError{fmt.Sprintf("%s is there and %s is not: set both", names.ID, names.Secret)}
		case id == "":
			return Credentials{}, &CredentialsError{fmt.Sprintf("%s is there and %s is not: set both", names.Secret, names.ID)}
		}
		c := Credentials{AccessKeyID: id, AccessKeySecret: secret, SecurityToken: first(n.Tokens)}
		if value := first(n.Expirations); value != "" {
			var err error
			if c.Expiration, err = time.Parse(time.RFC3339, value); err != nil {
				return Credentials{}, &CredentialsError{"Expiration is not a time of the form 2006-01-02T15:04:05Z"}
			}
		}
		return c, c.Check(time.Now())
	}
	var wanted []string
	for _, names := range n.Pairs {
		wanted = append(wanted, names.ID+" and "+names.Secret)
	}
	have := "nothing"
	if len(data) > 0 {
		have = strings.Join(slices.Sorted(maps.Keys(data)), ", ")
	}
	of := ""
	if len(wanted) > 1 {
		of = "one of the pairs "
	}
	return Credentials{}, &CredentialsError{fmt.Sprintf("none found: %s%s is needed, there is %s", of, strings.Join(wanted, "; "), have)}
}
