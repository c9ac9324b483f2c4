package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// A part is stored data that only some releases have. Each has an archive and a region of its own.
type part struct {
	file string
	// before are the releases without this data. For all others, a missing archive is an error.
	before []string
	// write runs with the program of the release, and open with today's.
	write, open func(*region, context.Context) error
}

var (
	builtInPart = part{
		"registry.tar.zst", []string{"4ace467", "c1191a0"},
		(*region).writeVolume, (*region).openVolume,
	}
	bucketPart = part{
		"bucket.tar.zst", []string{"4ace467", "c1191a0", "2e6de12", "d6e26513"},
		(*region).writeBucket, (*region).openBucket,
	}
	signedPart = part{
		"signatures.tar.zst", []string{"4ace467", "c1191a0", "2e6de12"},
		(*region).writeSigned, (*region).openSigned,
	}
)

// partsOf returns the parts that the folder of a release must have.
func partsOf(release string) []part {
	isLater := func(p part) bool { return slices.Contains(p.before, filepath.Base(release)) }
	return slices.DeleteFunc([]part{builtInPart, bucketPart, signedPart}, isLater)
}

// recordParts lets the program of a release write its parts, and archives them in its folder.
func recordParts(ctx context.Context, shoal, release, work string) error {
	for _, p := range partsOf(release) {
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
func openParts(ctx context.Context, shoal, release, work string) (failures error) {
	for _, p := range partsOf(release) {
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
