package access

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Config configures a Checker.
type Config struct {
	// File stores the desired images, without credentials, for a restart while the tracker is down.
	File      string
	Writer    *background.Files // writes File
	Upstreams *upstreams.Set
	Logins    *upstreams.Logins
	Manifests *manifests.Cache
	Blobs     *fill.Cache
	// AwaitDesired asks the tracker before a node is refused, and reports whether the desired images differ from the given
	// Version now. It is nil if the mirror has no tracker.
	AwaitDesired func(ctx context.Context, version int) (changed bool, err error)
}

// Checker decides who may read what, and with which account. It is safe for concurrent use.
type Checker struct {
	cfg            Config
	desired        desiredImages
	decisions      *recent.Map[decisionKey, upstreams.Account] // the accounts that nodes use for desired images
	podReads       *recent.Map[podRead, upstreams.Account]     // what nodes read for Pods
	acceptedTokens *recent.Map[acceptedToken, struct{}]        // tokens of Pods that upstream accepted
}

// New returns a Checker without desired images.
func New(cfg Config) *Checker {
	return &Checker{
		cfg: cfg,
		desired: desiredImages{
			file: cfg.File, taggedBefore: map[upstreams.Repository][]digest.Digest{}, contents: map[upstreams.Repository]map[digest.Digest]bool{},
		},
		decisions:      recent.New[decisionKey, upstreams.Account](decisionFor, maxDecisions),
		podReads:       recent.New[podRead, upstreams.Account](podReadFor, maxPodReads),
		acceptedTokens: recent.New[acceptedToken, struct{}](tokenAcceptedFor, maxAcceptedTokens),
	}
}
