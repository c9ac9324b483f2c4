package azure

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// The variables of the Azure CLI. The fields of a Secret have the same names.
const (
	accountName    = "AZURE_STORAGE_ACCOUNT"
	keyName        = "AZURE_STORAGE_KEY"
	sasName        = "AZURE_STORAGE_SAS_TOKEN"
	connectionName = "AZURE_STORAGE_CONNECTION_STRING"
)

// Login is a shared access signature (SAS) or the key of an account.
type Login struct {
	sas url.Values
	key []byte
	// account and endpoint say what the login is for, if that is known.
	account, endpoint string
}

// Format implements fmt.Formatter, so that no format verb prints a secret.
func (Login) Format(f fmt.State, _ rune) { fmt.Fprint(f, "a login for Azure") }

func (l Login) canSign() bool { return len(l.sas)+len(l.key) > 0 }

func wrongLogin(format string, args ...any) error {
	return &bucket.CredentialsError{Reason: fmt.Sprintf(format, args...)}
}

// FromSecret reads the login in a Kubernetes Secret. The error is a *bucket.CredentialsError.
func FromSecret(data map[string][]byte) (Login, error) {
	values := map[string]string{}
	for name, value := range data {
		values[strings.ToUpper(name)] = string(userinput.Text(value))
	}
	inCSIDriver := map[string]string{
		accountName: "AZURESTORAGEACCOUNTNAME", keyName: "AZURESTORAGEACCOUNTKEY", sasName: "AZURESTORAGEACCOUNTSASTOKEN",
	}
	login, err := parseLogin(func(name string) string { return cmp.Or(values[name], values[inCSIDriver[name]]) })
	if err == nil && !login.canSign() {
		err = wrongLogin("none found in %v: set %s, %s, or %s with a key or a SAS",
			slices.Sorted(maps.Keys(data)), sasName, keyName, connectionName)
	}
	return login, err
}

// trim also removes the quotes with which az prints a text.
func trim(text string) string { return strings.Trim(strings.TrimSpace(text), `"'`) }

// parseLogin reads the variables that get returns. A connection string wins over the others.
func parseLogin(get func(name string) string) (l Login, err error) {
	fields, err := parseConnectionString(trim(get(connectionName)))
	if err != nil {
		return l, err
	}
	l.account = fields["accountname"]
	endpoint := fields["blobendpoint"]
	if suffix := fields["endpointsuffix"]; endpoint == "" && suffix != "" && l.account != "" {
		endpoint = l.account + ".blob." + suffix // with HTTPS, whatever DefaultEndpointsProtocol says
	}
	if endpoint != "" {
		at, err := bucket.ParseEndpoint(endpoint)
		if err != nil {
			return l, wrongLogin("%s: %v", connectionName, err)
		}
		l.endpoint, l.account = at.String(), cmp.Or(l.account, cloud.AzureAccount(at.Host))
	}
	if l.account = cmp.Or(l.account, trim(get(accountName))); l.account != "" && !isAccount.MatchString(l.account) {
		return l, wrongLogin("%s or AccountName must have 3 to 24 lower-case letters and digits", accountName)
	}
	sas, key := fields["sharedaccesssignature"], fields["accountkey"]
	if sas+key == "" {
		sas, key = trim(get(sasName)), trim(get(keyName))
	}
	if sas != "" {
		l.sas, err = parseSAS(sas)
	} else if l.key, err = base64.StdEncoding.DecodeString(key); err != nil {
		err = wrongLogin("%s or AccountKey is not base64: copy the whole key of the storage account", keyName)
	}
	return l, err
}

// parseConnectionString returns the fields of NAME=VALUE;NAME=VALUE by their names in lower case.
func parseConnectionString(text string) (map[string]string, error) {
	fields := map[string]string{}
	for i, field := range strings.FieldsFunc(text, func(r rune) bool { return r == ';' || r == '\n' }) {
		name, value, ok := strings.Cut(field, "=")
		name = strings.ToLower(strings.TrimSpace(name))
		if !ok && name != "" || fields[name] != "" {
			return nil, wrongLogin("%s: part %d is not NAME=VALUE, or repeats a name", connectionName, i+1)
		}
		fields[name] = strings.TrimSpace(value)
	}
	if text != "" && fields["accountname"]+fields["blobendpoint"] == "" {
		return nil, wrongLogin("%s needs AccountName or BlobEndpoint", connectionName)
	}
	return fields, nil
}

// parseSAS also accepts a whole URL, and a signature whose "+" is not escaped.
func parseSAS(text string) (url.Values, error) {
	sas, err := url.ParseQuery(text[strings.Index(text, "?")+1:])
	if err != nil || sas.Get("sig") == "" {
		return nil, wrongLogin("the SAS is damaged or has no sig: copy all of it, and quote it in a shell")
	}
	sas.Set("sig", strings.ReplaceAll(sas.Get("sig"), " ", "+"))
	sas.Del("restype") // the URL of a listing has these two
	sas.Del("comp")
	return sas, nil
}

// checkSAS finds mistakes for which Azure's code is only AuthenticationFailed.
func (l Login) checkSAS() error {
	if end, err := time.Parse(time.RFC3339, l.sas.Get("se")); err == nil && time.Now().After(end) {
		return wrongLogin("the SAS expired at %s: renew it", end.Format(time.RFC3339))
	}
	if strings.HasPrefix(l.sas.Get("sr"), "b") {
		return wrongLogin("the SAS is for one blob: give one for the container, with the permissions Read and List")
	}
	return nil
}

// sign adds the login to a request of this package. It knows only the headers that these have.
// See learn.microsoft.com/rest/api/storageservices/authorize-with-shared-key.
func (l Login) sign(r *http.Request, account string) {
	query := r.URL.Query()
	if l.sas != nil {
		all := maps.Clone(l.sas)
		maps.Copy(all, query)
		r.URL.RawQuery = bucket.Query(all)
		return
	}
	mac := hmac.New(sha256.New, l.key)
	fmt.Fprintf(mac, "%s\n\n\n\n\n\n\n\n%s\n\n\n%s\n", r.Method, r.Header.Get("If-Match"), r.Header.Get("Range"))
	fmt.Fprintf(mac, "x-ms-date:%s\nx-ms-version:%s\n", r.Header.Get("X-Ms-Date"), r.Header.Get("X-Ms-Version"))
	fmt.Fprintf(mac, "/%s%s", account, r.URL.EscapedPath())
	for _, name := range slices.Sorted(maps.Keys(query)) {
		fmt.Fprintf(mac, "\n%s:%s", name, query.Get(name))
	}
	r.Header.Set("Authorization", "SharedKey "+account+":"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}
