package certs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// This file carries what the controller tells the peer of a node besides its certificate: the keys
// of the gossip, and a few fields of the Node.
//
// Package controller/authority answers GET NodeSettingsPath. The peer runs a SettingsFollower,
// which keeps the last answer on the node's disk. So a peer that restarts while the controller is
// down has the same settings as before.

const (
	// NodeSettingsPath is where the controller answers with Settings, to a Pod that shows its ServiceAccount token.
	NodeSettingsPath = "/v1/node-settings"
	// File is the name of the saved Settings in the folder of the certificate.
	File = "settings.json"
)

// NodeSettings are the settings of one node.
type NodeSettings struct {
	// Zone is the node's label topology.kubernetes.io/zone.
	Zone string `json:"zone,omitempty"`
	// AllocatableMemory is the node's allocatable memory in bytes, with its huge pages. 0 means that it is not known.
	AllocatableMemory int64 `json:"allocatableMemory,omitempty"`
	// KubeletPort is 0 if it is not known.
	KubeletPort int32 `json:"kubeletPort,omitempty"`
	// GossipKeys have 32 bytes each. The first one encrypts, and all of them decrypt.
	GossipKeys [][]byte `json:"gossipKeys"`
	// RefreshSeconds is when to ask again at the latest.
	RefreshSeconds int `json:"refreshSeconds"`
}

const (
	keyLength = 32
	maxKeys   = 16
	maxZone   = 63 // as for all values of labels
)

// ParseNodeSettings reads Settings in JSON. Its errors contain no keys.
func ParseNodeSettings(raw []byte) (NodeSettings, error) {
	var s NodeSettings
	if err := json.Unmarshal(raw, &s); err != nil {
		return NodeSettings{}, fmt.Errorf("settings of the node: %w", err)
	}
	wrongLength := func(key []byte) bool { return len(key) != keyLength }
	if n := len(s.GossipKeys); n == 0 || n > maxKeys || slices.ContainsFunc(s.GossipKeys, wrongLength) {
		return NodeSettings{}, fmt.Errorf("settings of the node: want 1 to %d gossip keys of %d bytes", maxKeys, keyLength)
	}
	if len(s.Zone) > maxZone {
		return NodeSettings{}, fmt.Errorf("settings of the node: a zone of %d bytes, the limit is %d", len(s.Zone), maxZone)
	}
	return s, nil
}

// SettingsFollower keeps the Settings of a node up to date. Call Load, and then Run.
type SettingsFollower struct {
	// Dir is the folder of File.
	Dir string
	// Request returns the controller's answer to GET Path.
	Request func(ctx context.Context) ([]byte, error)
	// Authorities returns the trusted certificate authorities. The keys change when they do.
	Authorities func() ([]byte, error)
	Log         *slog.Logger

	current atomic.Pointer[NodeSettings]
	saved   []byte // the current Settings as they are in File, or nil if they are not safely there
}

// Load reads the Settings of the last run, if there are any.
func (f *SettingsFollower) Load() {
	raw, err := userinput.ReadFile(filepath.Join(f.Dir, File), userinput.MaxSettings)
	var s NodeSettings
	if err == nil {
		s, err = ParseNodeSettings(raw)
	}
	if err == nil {
		f.current.Store(&s)
		f.saved = raw
	} else if !errors.Is(err, fs.ErrNotExist) {
		f.Log.Warn("cannot read the saved zone and gossip keys: the controller is asked for them", "error", err)
	}
}

// Current returns the latest Settings. They are empty until the controller has answered once. f may be nil.
func (f *SettingsFollower) Current() NodeSettings {
	if f != nil {
		if s := f.current.Load(); s != nil {
			return *s
		}
	}
	return NodeSettings{}
}

const (
	// firstRefresh is the pause after the first answer. It doubles up to Settings.RefreshSeconds, because a cloud may
	// label a new node only after its peer has started.
	firstRefresh = 5 * time.Second
	// maxRefresh limits Settings.RefreshSeconds.
	maxRefresh = time.Hour
	// settingsEvery is how often Run checks whether the authorities have changed.
	settingsEvery = 15 * time.Second
)

// failureRetry has short pauses at first, because the controller may be starting at the same time.
var failureRetry = retry.Policy{Base: 200 * time.Millisecond, Max: 30 * time.Second}

// Run asks the controller from time to time, until ctx ends. It calls changed after the Settings have changed. While
// the controller is down, or is of a release that has no Settings, the last ones stay.
func (f *SettingsFollower) Run(ctx context.Context, changed func()) {
	for answers, failures := 0, 0; ctx.Err() == nil; {
		authorities, _ := f.Authorities() // an error also fails the request
		err := f.update(ctx, changed)
		var pause time.Duration
		if err == nil {
			limit := time.Duration(min(f.Current().RefreshSeconds, int(maxRefresh.Seconds()))) * time.Second
			refresh := retry.Policy{Base: firstRefresh, Max: max(limit, firstRefresh)}
			pause, failures = retry.Jitter(refresh.Backoff(answers)), 0
			answers++
		} else {
			if failures == 0 && ctx.Err() == nil {
				f.Log.Warn("the controller does not send the node's zone and gossip keys", "saved", f.current.Load() != nil, "error", err)
			}
			pause = failureRetry.Pause(failures)
			failures++
		}
		if f.awaitChange(ctx, pause, authorities) {
			answers = 0 // another controller may still answer with the earlier keys
		}
	}
}

// awaitChange waits for at most pause, and reports whether the authorities have changed meanwhile.
func (f *SettingsFollower) awaitChange(ctx context.Context, pause time.Duration, before []byte) bool {
	for ; pause > 0 && retry.Sleep(ctx, min(pause, settingsEvery)) == nil; pause -= settingsEvery {
		if now, err := f.Authorities(); err == nil && !bytes.Equal(now, before) {
			return true
		}
	}
	return false
}

func (f *SettingsFollower) update(ctx context.Context, changed func()) error {
	raw, err := f.Request(ctx)
	if err != nil {
		return err
	}
	s, err := ParseNodeSettings(raw)
	if err != nil {
		return err
	}
	if bytes.Equal(raw, f.saved) {
		return nil
	}
	// The file is replaced first, so that a killed peer never returns to keys that it has given up. It is synced last,
	// so that gossip does not wait for a busy disk.
	name := filepath.Join(f.Dir, File)
	f.saved = nil
	if err = os.MkdirAll(f.Dir, 0o700); err == nil {
		err = disk.WriteFileNoSync(name, raw, 0o600)
	}
	f.apply(s, changed)
	if err == nil {
		err = errors.Join(disk.SyncFile(name), disk.SyncDir(f.Dir))
	}
	if err != nil { // a peer must work on a full disk
		f.Log.Warn("cannot save the zone and the gossip keys for a restart", "error", err)
		return nil
	}
	f.saved = raw
	return nil
}

func (f *SettingsFollower) apply(s NodeSettings, changed func()) {
	before := f.Current()
	f.current.Store(&s)
	if s.Zone != before.Zone || !slices.EqualFunc(s.GossipKeys, before.GossipKeys, bytes.Equal) {
		f.Log.Info("got the node's settings", "zone", s.Zone, "keys", len(s.GossipKeys))
		changed()
	}
}
