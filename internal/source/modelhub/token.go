package modelhub

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// HuggingFaceSecretKeys returns the keys under which a Secret can have the token, in the order in which they count.
// The last two are the variables of huggingface_hub (utils/_auth.py), so that a Secret for envFrom works.
func HuggingFaceSecretKeys() []string {
	return []string{"token", huggingFace.tokenEnv, "HUGGING_FACE_HUB_TOKEN"}
}

// ModelScopeSecretKeys is like HuggingFaceSecretKeys. One hub never gets the other's variable.
func ModelScopeSecretKeys() []string { return []string{"token", modelScope.tokenEnv} }

// login is what a hub's own tool has stored. The zero value means that nobody has logged in.
type login struct {
	token string
	// profile is the name by which the user has chosen it, or "".
	profile string
	// expires is zero for a token that lasts.
	expires time.Time
}

// problem says why the login is of no use now, and what to do. It is "" if there is none.
// Shoal does not renew a token: the hub may then revoke what the tool has stored for that.
func (l login) problem() string {
	switch {
	case l.profile != "" && l.token == "":
		return fmt.Sprintf(`%s=%.100s names no stored login: see "hf auth list"`, profileVariable, l.profile)
	case !l.expires.IsZero() && time.Now().After(l.expires):
		return fmt.Sprintf(`the stored login has expired at %s: "hf auth whoami" renews it, or else run "hf auth login"`,
			l.expires.UTC().Format(time.RFC3339))
	}
	return ""
}

// useLogin gives s the token that the hub's own tool has stored, if there is one.
func (s *Source) useLogin() error {
	const onlyPublic = "the stored token cannot be used: only public models are available"
	stored, err := s.hub.storedLogin(s.root)
	if err != nil { // in a shared cache, it is another user's
		s.login.profile = stored.profile
		s.cfg.Log.Warn(onlyPublic, "error", err)
		return nil
	}
	if stored.token, err = cleanToken(stored.token); err != nil {
		return fmt.Errorf("%s: %w", s.hub.name, err)
	}
	if s.login = stored; stored.problem() != "" {
		s.cfg.Log.Warn(onlyPublic, "error", stored.problem())
		return nil
	}
	s.cfg.Token = stored.token
	return nil
}

// expandHome replaces a leading "~/". ok is false if there is no home folder to replace it with.
func expandHome(name string) (expanded string, ok bool) {
	rest, inHome := strings.CutPrefix(name, "~/")
	if !inHome {
		return name, true
	}
	home, _ := os.UserHomeDir()
	return filepath.Join(home, rest), home != ""
}

// cleanToken removes what editors add to a token: a byte order mark, UTF-16 and line ends.
func cleanToken(token string) (string, error) {
	token = strings.TrimSpace(userinput.Text(token))
	if i := strings.IndexFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }); i >= 0 {
		return "", fmt.Errorf("character %d of the token is a space, or not printable ASCII: copy the token again", i+1)
	}
	return token, nil
}
