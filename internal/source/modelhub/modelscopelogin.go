package modelhub

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// modelScopeLogin returns the token of "modelscope login" for an endpoint, or "". ModelScope's clients
// keep it as a cookie of the site at which the user has logged in. The file git_token is only for git.
func modelScopeLogin(endpoint *url.URL) (login, error) {
	if _, isSet := os.LookupEnv("MODELSCOPE_API_TOKEN"); isSet { // an empty one means no token, as in the client
		return login{}, nil
	}
	var problems []error
	for _, name := range modelScopeJars() {
		token, err := sessionIn(name, endpoint)
		if token != "" {
			return login{token: token}, nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			problems = append(problems, fmt.Errorf(`%s: %w: run "modelscope login" again`, name, err))
		}
	}
	return login{}, errors.Join(problems...)
}

// modelScopeJars returns the files that may have the cookie. The present client (modelscope_hub,
// config.py) and earlier ones (modelscope, hub/constants.py) have the same default, but other variables.
func modelScopeJars() (names []string) {
	var folders []string
	if home := os.Getenv("MODELSCOPE_HOME"); home != "" {
		folders = append(folders, home+"/credentials")
	}
	if folder := os.Getenv("MODELSCOPE_CREDENTIALS_PATH"); folder != "" {
		folders = append(folders, folder)
	}
	if len(folders) == 0 {
		folders = append(folders, "~/.modelscope/credentials")
	}
	for _, folder := range folders {
		if name, ok := expandHome(folder + "/cookies"); ok {
			names = append(names, name)
		}
	}
	return names
}

// sessionIn returns the token that a cookie jar has for an endpoint, or "".
func sessionIn(name string, endpoint *url.URL) (token string, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	pickled, err := stream.ReadAll(f, userinput.MaxSettings)
	if err != nil {
		return "", err
	}
	cookies, err := parseCookieJar(pickled)
	for _, c := range cookies {
		if c.Name != "m_session_id" || !isCookieFor(c, endpoint) {
			continue
		}
		if c.Expires.IsZero() || c.Expires.After(time.Now()) {
			return c.Value, nil
		}
		err = errors.New("the login has expired")
	}
	return "", err
}

// isCookieFor reports whether the endpoint is the host that has set c. A mirror or the other site
// of ModelScope must not get it.
func isCookieFor(c savedCookie, endpoint *url.URL) bool {
	host := strings.ToLower(endpoint.Hostname())
	domain := strings.ToLower(strings.TrimPrefix(c.Domain, "."))
	isEncrypted := endpoint.Scheme == "https"
	switch site := strings.TrimPrefix(host, "www."); {
	case site == "modelscope.cn" || site == "modelscope.ai": // earlier clients log in at www
		return isEncrypted && site == strings.TrimPrefix(domain, "www.")
	case c.Secure && !isEncrypted:
		return false
	case !strings.Contains(host, "."): // Python appends .local to such a name
		return host == strings.TrimSuffix(domain, ".local")
	}
	return host == domain
}
