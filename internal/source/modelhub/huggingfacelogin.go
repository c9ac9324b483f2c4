package modelhub

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"gopkg.in/ini.v1"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// profileVariable names one of the logins of "hf auth login".
const profileVariable = "HF_PROFILE"

// huggingFaceLogin returns the login that the command hf would use. It looks where huggingface_hub does
// (constants.py, utils/_auth.py). As there, the token is for whichever endpoint the user has set.
func huggingFaceLogin(*url.URL) (login, error) {
	switch strings.ToUpper(os.Getenv("HF_HUB_DISABLE_IMPLICIT_TOKEN")) {
	case "1", "ON", "YES", "TRUE":
		return login{}, nil
	}
	profile := os.Getenv(profileVariable)
	if token := os.Getenv("HUGGING_FACE_HUB_TOKEN"); token != "" && profile == "" {
		return login{token: token}, nil
	}
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), "~/.cache")
	dir := cmp.Or(os.Getenv("HF_HOME"), cache+"/huggingface")
	name, ok := expandHome(cmp.Or(os.Getenv("HF_TOKEN_PATH"), dir+"/token"))
	if !ok {
		return login{profile: profile}, nil
	}
	all, err := readLogins(filepath.Join(filepath.Dir(name), "stored_tokens"))
	if profile != "" {
		chosen := all["oauth-"+profile]
		chosen.profile = profile
		return chosen, err
	}
	// The active token works without the list, which only tells when it expires.
	text, err := readIfExists(name)
	active, _ := cleanToken(string(text)) // the caller reports a damaged one
	for _, stored := range all {
		if active != "" && stored.token == active {
			return stored, nil
		}
	}
	return login{token: string(text)}, err
}

func readIfExists(name string) ([]byte, error) {
	text, err := userinput.ReadFile(name, userinput.MaxSettings)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// readLogins returns the logins of the file stored_tokens, by name.
func readLogins(name string) (map[string]login, error) {
	text, err := readIfExists(name)
	if err != nil {
		return nil, err
	}
	all, err := parseLogins(text)
	if err != nil { // the parser's error would quote a line, which may have a token
		return nil, fmt.Errorf(`%s is damaged: run "hf auth login" again`, name)
	}
	return all, nil
}

func parseLogins(text []byte) (map[string]login, error) {
	file, err := ini.LoadSources(ini.LoadOptions{InsensitiveKeys: true, IgnoreInlineComment: true, IgnoreContinuation: true}, text)
	if err != nil {
		return nil, err
	}
	all := map[string]login{}
	for _, section := range file.Sections() {
		fields := section.KeysHash() // its own: the library would let [a.b] inherit from [a]
		stored := login{token: fields["hf_token"]}
		if seconds, err := strconv.ParseInt(fields["expires_at"], 10, 64); err == nil {
			stored.expires = time.Unix(seconds, 0)
		}
		all[section.Name()] = stored
	}
	return all, nil
}
