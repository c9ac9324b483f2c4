package modelhub

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/shoal-project/shoal/internal/userinput"
)

// useLogin gives s the token that the hub's own tool has stored, if there is one.
func (s *Source) useLogin() error {
	token, err := s.hub.storedToken(s.root)
	if err != nil { // in a shared cache, it is another user's
		s.cfg.Log.Warn("the stored token cannot be used: only public models are available", "error", err)
		return nil
	}
	if s.cfg.Token, err = cleanToken(token); err != nil {
		return fmt.Errorf("%s: %w", s.hub.name, err)
	}
	s.usesLogin = s.cfg.Token != ""
	return nil
}

// huggingFaceLogin returns the token of "hf auth login", or "". It looks where huggingface_hub does
// (constants.py, utils/_auth.py). As there, the token is for whichever endpoint the user has set.
func huggingFaceLogin(*url.URL) (string, error) {
	switch strings.ToUpper(os.Getenv("HF_HUB_DISABLE_IMPLICIT_TOKEN")) {
	case "1", "ON", "YES", "TRUE":
		return "", nil
	}
	if token := os.Getenv("HUGGING_FACE_HUB_TOKEN"); token != "" {
		return token, nil
	}
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), "~/.cache")
	dir := cmp.Or(os.Getenv("HF_HOME"), cache+"/huggingface")
	name, ok := expandHome(cmp.Or(os.Getenv("HF_TOKEN_PATH"), dir+"/token"))
	if !ok {
		return "", nil
	}
	token, err := userinput.ReadFile(name, userinput.MaxSettings)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(token), err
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
	text, err := userinput.Text([]byte(token))
	if err != nil {
		return "", fmt.Errorf("the token: %w", err)
	}
	token = strings.TrimSpace(string(text))
	if i := strings.IndexFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }); i >= 0 {
		return "", fmt.Errorf("character %d of the token is a space, or not printable ASCII: copy the token again", i+1)
	}
	return token, nil
}
