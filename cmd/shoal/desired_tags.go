package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/cmd/shoal/internal/images"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/tracker/wire"
)

// lookupTime limits all lookups together, because a firewall may keep this machine from the registry without an answer.
const lookupTime, parallelLookups = 10 * time.Second, 16

// lookUpTags gives each model with a tag the digest that the tag names now, so that all nodes get the same version.
// Perhaps only the mirror can reach the registry, or has a login. The set then asks the mirror for the digest.
func lookUpTags(ctx context.Context, models []wire.DesiredModel, notes io.Writer) {
	byTag := map[string][]*wire.DesiredModel{}
	for i, m := range models {
		if m.Digest == "" && !strings.Contains(m.Reference, "@") {
			byTag[m.Reference] = append(byTag[m.Reference], &models[i])
		}
	}
	limited, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	tags := slices.Sorted(maps.Keys(byTag))
	errs := make([]error, len(tags))
	_ = concurrent.Times(ctx, len(tags), parallelLookups, func(_ context.Context, i int) error {
		found, err := images.LookUpTag(limited, tags[i]) // after the limit, the other tags still need their Lookup
		lookup := ""
		if errs[i] = err; err != nil {
			lookup = rand.Text()
		}
		for _, m := range byTag[tags[i]] {
			m.Digest, m.Lookup = found.String(), lookup
		}
		return nil
	})
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		fmt.Fprintf(notes, "note: the mirror has to look up tags such as %s, for which it needs --tracker. "+
			"This machine cannot: %v\n", tags[i], errs[i])
	}
}
