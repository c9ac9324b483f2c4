package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A part is stored data that only some releases have. Each has an archive and a region of its own.
type part struct {
	file string
	// needs begins a line of names.txt if the release has this data.
	needs string
	// write runs with the program of the release, and open with today's.
	write, open func(*region, context.Context) error
}

var (
	builtInPart = part{
		"registry.tar.zst", "command shoal registry", (*region).writeVolume, (*region).openVolume,
	}
	bucketPart = part{
		"bucket.tar.zst", "flag shoal registry --bucket", (*region).writeBucket, (*region).openBucket,
	}
	signedPart = part{
		"signatures.tar.zst", "flag shoal peer --signature-policy", (*region).writeSigned, (*region).openSigned,
	}
)

// partsOf returns the parts that the folder of a release must have. It goes by the names, so that a
// missing archive is an error.
func partsOf(release string) (parts []part, err error) {
	listed, err := os.ReadFile(filepath.Join(release, "names.txt"))
	for _, p := range []part{builtInPart, bucketPart, signedPart} {
		if strings.Contains("\n"+string(listed), "\n"+p.needs) {
			parts = append(parts, p)
		}
	}
	return parts, err
}

// recordParts lets the program of a release write its parts, and archives them in its folder.
func recordParts(ctx context.Context, shoal, release, work string) error {
	parts, err := partsOf(release)
	if err != nil {
		return err
	}
	for _, p := range parts {
		dir := filepath.Join(work, p.file)
		if err := withPart(ctx, shoal, dir, p.write); err != nil {
			return fmt.Errorf("write %s: %w", p.file, err)
		}
		if err := writeArchive(filepath.Join(release, p.file), dir); err != nil {
			return err
		}
	}
	return nil
}

// openParts checks that today's program can use the parts of a release.
func openParts(ctx context.Context, shoal, release, work string) error {
	parts, failures := partsOf(release)
	for _, p := range parts {
		dir := filepath.Join(work, filepath.Base(release)+"-"+p.file)
		err := extractArchive(filepath.Join(release, p.file), dir)
		if err == nil {
			err = withPart(ctx, shoal, dir, p.open)
		}
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("  its %s: %w", p.file, err))
		}
	}
	return failures
}

func withPart(ctx context.Context, shoal, dir string, use func(*region, context.Context) error) error {
	return withRegion(ctx, shoal, dir, func(ctx context.Context, r *region) error { return use(r, ctx) })
}
