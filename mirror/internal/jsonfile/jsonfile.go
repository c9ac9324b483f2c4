// Package jsonfile reads and writes the small files in which the mirror's parts keep the desired set across a restart. A
// file is replaced atomically.
package jsonfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"github.com/shoal-project/shoal/mirror/internal/writebehind"
)

// Load reads a file into v. If the file does not exist, v does not change.
func Load(name string, v any) error {
	raw, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, v)
}

// Save replaces a file by the JSON of v, in the background.
func Save(files *writebehind.Files, name string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	files.Write(name, raw, nil)
	return nil
}
