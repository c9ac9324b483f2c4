// Package azure is the source for models in Azure Blob Storage. It sends the requests, and package
// bucket does the rest. The commands, the hub and the packing Job call it.
//
// A blob's MD5 is only what its uploader has claimed. It is compared with the content, but never taken
// as proof that a file is unchanged. Blobs without one are verified by their length and ETag.
package azure

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// Config says which blobs are the model. Account and Bucket, which is the container, are required.
type Config struct {
	bucket.Config
	Account string
	// Endpoint is the account's host or URL. It defaults to that in Azure's public cloud.
	Endpoint string
	// Login is called before each request. If it and Role are nil, requests are anonymous.
	Login func() (Login, error)
	// Role signs requests if Login is nil and the container accepts or needs it.
	Role *cloud.Role
	// Transport sends the requests to the store. It may be nil.
	Transport http.RoundTripper
}

const publicSuffix = "core.windows.net"

var isAccount = regexp.MustCompile(`^[a-z0-9]{3,24}$`)

// New checks the configuration and the login. It sends no requests.
func New(cfg Config) (*bucket.Source, error) {
	if !isAccount.MatchString(cfg.Account) { // not quoted: it may be a misplaced key
		return nil, errors.New("the storage account's name must have 3 to 24 lower-case letters and digits")
	}
	at, err := bucket.ParseEndpoint(cmp.Or(cfg.Endpoint, cfg.Account+".blob."+publicSuffix))
	if err != nil {
		return nil, fmt.Errorf("the storage account %s: %w", cfg.Account, err)
	}
	if other := cloud.AzureAccount(at.Host); other != "" && other != cfg.Account {
		return nil, fmt.Errorf("the endpoint belongs to the storage account %s, not to %s: change one of them", other, cfg.Account)
	}
	unsigned := requests{bucket.NewClient(cfg.Transport), at.String() + "/" + cfg.Bucket}
	store := bucket.Store{
		Scheme: "az", Endpoint: at.String(), CheckOnly: true,
		ListRight: "Storage Blob Data Reader (in a SAS: List)", GetRight: "Storage Blob Data Reader (in a SAS: Read)",
	}
	switch signed := unsigned; {
	case cfg.Login != nil:
		if _, err := cfg.loginFor(at); err != nil {
			return nil, err
		}
		signed.Sign = func(r *http.Request) error {
			login, err := cfg.loginFor(at)
			if err == nil {
				login.sign(r, cfg.Account)
			}
			return err
		}
		store.Requests = signed
	case cfg.Role != nil:
		signed.UseTokens(cfg.Role)
		store.Requests = &bucket.OptionalRole{Role: cfg.Role, Signed: signed, Unsigned: unsigned}
	default:
		store.Requests, store.Anonymous = unsigned, true
	}
	return bucket.New(cfg.Config, store)
}

// loginFor returns the current login, if it fits. A Secret never chooses the endpoint: operators can
// only restrict what a ModelDistribution shows.
func (cfg Config) loginFor(at *url.URL) (Login, error) {
	login, err := cfg.Login()
	switch {
	case err != nil:
		return login, err
	case login.account != "" && login.account != cfg.Account:
		return login, wrongLogin("they are for the storage account %s: give those of %s", login.account, cfg.Account)
	case cfg.Endpoint == "" && login.endpoint != "" && login.endpoint != at.String():
		return login, wrongLogin("the connection string is for %s: give that as endpoint", login.endpoint)
	}
	return login, login.checkSAS()
}

// IsURL reports whether name begins with az://, or with the HTTPS address of a storage account.
func IsURL(name string) bool {
	scheme, rest, ok := strings.Cut(name, "://")
	host := rest[:strings.IndexAny(rest+"/", "/?")]
	return ok && scheme == "az" || scheme == "https" && cloud.AzureAccount(host) != ""
}

// FromURL returns the source for az://CONTAINER/PATH or https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH.
// The second form may end with a SAS. The rest comes from the variables of the Azure CLI, and from the
// credential chain of Azure's SDK. So a server must not call FromURL for its users.
func FromURL(name string, cfg Config) (*bucket.Source, error) {
	login, err := parseLogin(os.Getenv)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(name, "az://") {
		err = cfg.setShortURL(name, login)
	} else {
		login, err = cfg.setWebURL(name, login)
	}
	if err != nil {
		return nil, err
	}
	if login.canSign() {
		cfg.Login = func() (Login, error) { return login, nil }
	}
	cfg.Role = cloud.UserRole(new(cloud.Azure))
	return New(cfg)
}

var hasSignature = regexp.MustCompile(`[?&]sig=`)

func (cfg *Config) setShortURL(name string, env Login) (err error) {
	if hasSignature.MatchString(name) { // it would become a part of the path, which errors show
		return errors.New("az:// takes no SAS: put it into " + sasName)
	}
	if env.account == "" {
		return errors.New("az:// names no storage account: set " + accountName +
			", or write https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH")
	}
	cfg.Account, cfg.Endpoint = env.account, cmp.Or(os.Getenv("AZURE_STORAGE_SERVICE_ENDPOINT"), env.endpoint)
	cfg.Bucket, cfg.Path, err = bucket.ParseURL("az", name)
	return err
}

// setWebURL also returns the login for the address. That of the environment is not for other accounts.
func (cfg *Config) setWebURL(name string, env Login) (login Login, err error) {
	u, err := url.Parse(name)
	if err != nil || !IsURL(name) || strings.Trim(u.Path, "/") == "" || u.Fragment != "" || hasSignature.MatchString(u.Path) {
		return login, errors.New("write the address as https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH, " +
			"with %25 for % and %23 for #")
	}
	cfg.Account, cfg.Endpoint = cloud.AzureAccount(u.Host), u.Host
	cfg.Bucket, cfg.Path, _ = strings.Cut(u.Path[1:], "/")
	switch {
	case u.RawQuery != "":
		login.sas, err = parseSAS(u.RawQuery)
	case env.account == cfg.Account, env.account == "" && env.endpoint == "":
		login = env
	}
	return login, err
}
