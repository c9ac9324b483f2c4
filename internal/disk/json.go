package disk

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
)

// ReadJSON reads a file that Shoal has written. The error is fs.ErrNotExist if there is none.
// After any other error, into may have a part of the content.
func ReadJSON(name string, into any) error {
	raw, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// WriteJSONNoSync is WriteFileNoSync for the JSON of v.
func WriteJSONNoSync(name string, v any, mode fs.FileMode) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return WriteFileNoSync(name, raw, mode)
}
