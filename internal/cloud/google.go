package cloud

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"cloud.google.com/go/compute/metadata"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"
	"golang.org/x/oauth2/jwt"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

const (
	googleReadScope = "https://www.googleapis.com/auth/devstorage.read_only"
	// googleCloudScope is needed to exchange a token for that of another account.
	googleCloudScope = "https://www.googleapis.com/auth/cloud-platform"
	// oldGoogleTokenURL is in older keys.
	oldGoogleTokenURL = "https://accounts.google.com/o/oauth2/token"
)

// Google is the credential chain of Google Cloud: GOOGLE_APPLICATION_CREDENTIALS, the login of gcloud,
// and the metadata service, which also serves Workload Identity. Its Keys have only a Token. The zero
// value is ready, and safe for concurrent use.
type Google struct {
	tokencache.Cache
	readKey func() (GoogleKey, error) // replaces the chain, unless it is nil
}

func (g *Google) configured(context.Context) bool { return g.readKey != nil || googleFile() != "" }

func (g *Google) keys(ctx context.Context) (Keys, error) {
	switch {
	case g.readKey != nil:
		return bearerKeys(ctx, &g.Cache, g.keyToken)
	case g.configured(ctx):
		return bearerKeys(ctx, &g.Cache, googleFileToken)
	}
	return bearerKeys(ctx, &g.Cache, googleMachineToken)
}

func (*Google) ownsBucketHost(host string) bool { return gcsHost.MatchString(host) }

func (*Google) advice() string {
	return `set GOOGLE_APPLICATION_CREDENTIALS to a key file, or run "gcloud auth application-default login"`
}

// googleFile returns the name of the file with this process's credentials, or "".
func googleFile() string {
	if name := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); name != "" {
		return name
	}
	dir := os.Getenv("HOME") + "/.config/gcloud"
	if runtime.GOOS == "windows" {
		dir = os.Getenv("APPDATA") + "/gcloud"
	}
	name := filepath.Join(cmp.Or(os.Getenv("CLOUDSDK_CONFIG"), dir), "application_default_credentials.json")
	if _, err := os.Stat(name); err != nil {
		return ""
	}
	return name
}

// googleFileToken accepts credentials of any type: whoever runs the process has chosen the file.
func googleFileToken(ctx context.Context) (*oauth2.Token, error) {
	name := googleFile()
	text, err := userinput.ReadFile(name, userinput.MaxSettings)
	if err != nil {
		return nil, err
	}
	file, err := parseGoogleFile(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	scope := googleCloudScope
	if file.Type == google.ServiceAccount {
		scope = googleReadScope
	}
	found, err := google.CredentialsFromJSONWithType(ctx, text, file.Type, scope)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return found.TokenSource.Token()
}

// googleMachineToken avoids google.ComputeTokenSource. If the metadata service is away at the first
// call, as in a new Pod, that function fails until the process ends.
func googleMachineToken(ctx context.Context) (*oauth2.Token, error) {
	if !metadata.OnGCEWithContext(ctx) {
		return nil, errors.New("no metadata service of Google Cloud answers")
	}
	text, err := metadata.GetWithContext(ctx, "instance/service-accounts/default/token?scopes="+googleReadScope)
	if err != nil {
		return nil, err
	}
	var token oauth2.Token
	if json.Unmarshal([]byte(text), &token) != nil || token.AccessToken == "" {
		return nil, errors.New("the metadata service has sent no token")
	}
	token.Expiry = time.Now().Add(time.Duration(token.ExpiresIn) * time.Second)
	return &token, nil
}

// googleCredentials are the fields of a credentials file that Shoal reads itself.
type googleCredentials struct {
	Type     google.CredentialsType `json:"type"`
	Email    string                 `json:"client_email"`
	KeyID    string                 `json:"private_key_id"`
	Key      string                 `json:"private_key"`
	TokenURL string                 `json:"token_uri"`
}

func parseGoogleFile(text []byte) (file googleCredentials, err error) {
	const advice = "use the JSON file as Google has issued it"
	if json.Unmarshal(text, &file) != nil || file.Type == "" { // its error can quote the key
		return file, errors.New(`it is not valid JSON with a "type": ` + advice)
	}
	if block, _ := pem.Decode([]byte(file.Key)); file.Type == google.ServiceAccount && (block == nil || file.Email == "") {
		return file, errors.New("client_email or private_key is missing or damaged: " + advice)
	}
	return file, nil
}

// GoogleKey is the key of a service account.
type GoogleKey struct{ config *jwt.Config }

// ParseGoogleKey reads a key from a user of the hub. It refuses other types of credentials and other
// token addresses, because they would make the hub read files and URLs of that user's choice.
func ParseGoogleKey(raw []byte) (GoogleKey, error) {
	file, err := parseGoogleFile(userinput.Text(raw))
	switch {
	case err != nil:
		return GoogleKey{}, err
	case file.Type != google.ServiceAccount:
		return GoogleKey{}, fmt.Errorf("its type is %.40q: use the key of a service_account, or the hub's role", file.Type)
	case !slices.Contains([]string{"", google.JWTTokenURL, oldGoogleTokenURL}, file.TokenURL):
		return GoogleKey{}, errors.New("its token_uri is not Google's: want " + google.JWTTokenURL)
	}
	return GoogleKey{&jwt.Config{
		Email: file.Email, PrivateKeyID: file.KeyID, PrivateKey: []byte(file.Key),
		TokenURL: google.JWTTokenURL, Scopes: []string{googleReadScope},
	}}, nil
}

// GoogleKeyRole returns the role of a user's service account. It calls read for each new token, so
// a key can be replaced meanwhile.
func GoogleKeyRole(read func() (GoogleKey, error)) *Role { return UserRole(&Google{readKey: read}) }

func (g *Google) keyToken(ctx context.Context) (*oauth2.Token, error) {
	key, err := g.readKey()
	if err != nil {
		return nil, err
	}
	token, err := key.config.TokenSource(ctx).Token()
	if err != nil {
		return nil, fmt.Errorf("the key of %.100q: %w", key.config.Email, err)
	}
	return token, nil
}
