package modelhub

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shoal-project/shoal/internal/userinput"
)

// huggingFaceLogin returns the token of "hf auth login", or "". It looks where huggingface_hub does
// (constants.py, utils/_auth.py).
func huggingFaceLogin() (string, error) {
	switch strings.ToUpper(os.Getenv("HF_HUB_DISABLE_IMPLICIT_TOKEN")) {
	case "1", "ON", "YES", "TRUE":
		return "", nil
	}
	if token := os.Getenv("HUGGING_FACE_HUB_TOKEN"); token != "" {
		return token, nil
	}
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), "~/.cache")
	dir := cmp.Or(os.Getenv("HF_HOME"), cache+"/huggingface")
	name := cmp.Or(os.Getenv("HF_TOKEN_PATH"), dir+"/token")
	if rest, ok := strings.CutPrefix(name, "~/"); ok {
		home, _ := os.UserHomeDir()
		if home == "" {
			return "", nil
		}
		name = filepath.Join(home, rest)
	}
	token, err := userinput.ReadFile(name, userinput.MaxSettings)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(token), err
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
