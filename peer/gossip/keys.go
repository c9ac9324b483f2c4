package gossip

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"
)

// maxKeys is how many keys a file may have. Two are enough to replace a key.
const maxKeys = 16

// ParseKeys reads a file of keys: one base64-encoded key per line. The first key encrypts. Empty lines and lines that
// begin with # are ignored. Errors do not contain keys.
func ParseKeys(text string) ([][]byte, error) {
	var keys [][]byte
	for i, line := range slices.Collect(strings.SplitSeq(text, "\n")) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err == nil {
			err = memberlist.ValidateKey(key)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d is not a key: want 16, 24 or 32 bytes in base64", i+1)
		}
		if keys = append(keys, key); len(keys) > maxKeys {
			return nil, fmt.Errorf("more than %d keys: drop those that no node uses any more", maxKeys)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("no key: make one with `shoal certs gossip-key`")
	}
	return keys, nil
}

// SetKeys replaces the keys while gossip runs. To rotate a key, complete each of these steps on all nodes before the
// next one: add the new key at the end, move it to the front, remove the old key.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if g.keyring == nil || len(keys) == 0 {
		return errors.New("gossip: encryption cannot be switched on or off while it runs")
	}
	for _, k := range keys {
		if err := memberlist.ValidateKey(k); err != nil {
			return fmt.Errorf("gossip: key of %d bytes: %w", len(k), err)
		}
	}
	for _, k := range keys {
		if err := g.keyring.AddKey(k); err != nil {
			return fmt.Errorf("gossip: %w", err)
		}
	}
	if err := g.keyring.UseKey(keys[0]); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	for _, old := range slices.Clone(g.keyring.GetKeys()) { // RemoveKey changes the original slice
		if slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, old) }) {
			continue
		}
		if err := g.keyring.RemoveKey(old); err != nil {
			return fmt.Errorf("gossip: %w", err)
		}
	}
	return nil
}
