package bucketstore

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"

	"github.com/opencontainers/go-digest"
)

// maxContents keeps the record of a repository below 15 MB. A version has at least 5 entries.
const maxContents = 100_000

// Contents is the record of a repository. It has all that was written in this epoch, and it may
// have more. Its entries need not exist.
type Contents struct {
	// Tags includes those that have only a reservation.
	Tags      []string        `json:"tags,omitempty"`
	Manifests []digest.Digest `json:"manifests,omitempty"`
}

func (c Contents) size() int { return len(c.Tags) + len(c.Manifests) }

func contentsFile(repository string) string {
	return path.Join(repositoriesDir, repository, recordDir, recordFile)
}

var validTag = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// parseContents checks the entries, because they become paths that the collector deletes.
func parseContents(raw []byte) (c Contents, err error) {
	if err := json.Unmarshal(raw, &c); err != nil {
		return Contents{}, err
	}
	for _, tag := range c.Tags {
		if !validTag.MatchString(tag) {
			return Contents{}, fmt.Errorf("%.130q is no tag", tag)
		}
	}
	for _, d := range c.Manifests {
		if d.Validate() != nil {
			return Contents{}, fmt.Errorf("%.130q is no digest", d)
		}
	}
	return c, nil
}

// Contents reads the record of a repository.
func (b *Bucket) Contents(ctx context.Context, repository string) (Contents, error) {
	name := contentsFile(repository)
	raw, err := b.GetContent(ctx, name)
	if err != nil {
		return Contents{}, unlessMissing(err)
	}
	c, err := parseContents(raw)
	if err != nil {
		return Contents{}, fmt.Errorf("the object %s is damaged (%w): delete first %s, and then that object",
			b.S3BucketKey(name), err, b.S3BucketKey(ownerFile))
	}
	return c, nil
}

// Remember adds entries to the record of a repository.
func (b *Bucket) Remember(ctx context.Context, repository string, more Contents) error {
	return b.changeContents(ctx, repository, func(c Contents) Contents {
		return Contents{union(c.Tags, more.Tags), union(c.Manifests, more.Manifests)}
	})
}

// Forget removes deleted entries from the record of a repository. The caller keeps all writers out.
func (b *Bucket) Forget(ctx context.Context, repository string, deleted Contents) error {
	if deleted.size() == 0 {
		return nil
	}
	return b.changeContents(ctx, repository, func(c Contents) Contents {
		return Contents{without(c.Tags, deleted.Tags), without(c.Manifests, deleted.Manifests)}
	})
}

func (b *Bucket) changeContents(ctx context.Context, repository string, change func(Contents) Contents) error {
	unlock, err := b.repositoryLocks.Lock(ctx, repository)
	if err != nil {
		return err
	}
	defer unlock()
	before, err := b.Contents(ctx, repository)
	if err != nil {
		return err
	}
	after := change(before)
	switch {
	case slices.Equal(after.Tags, before.Tags) && slices.Equal(after.Manifests, before.Manifests):
		return nil
	case after.size() == 0:
		return b.DeleteFiles(ctx, contentsFile(repository))
	case after.size() > maxContents:
		return fmt.Errorf("%s has %d tags and manifests: delete versions of this model", repository, maxContents)
	}
	raw, err := json.Marshal(after)
	if err != nil {
		return err
	}
	if _, err := parseContents(raw); err != nil { // such a record would block the repository
		return err
	}
	return b.Driver.PutContent(ctx, contentsFile(repository), raw)
}

func union[T cmp.Ordered](a, b []T) []T {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

func without[T cmp.Ordered](all, some []T) []T {
	some = slices.Sorted(slices.Values(some))
	return slices.DeleteFunc(slices.Clone(all), func(entry T) bool {
		_, found := slices.BinarySearch(some, entry)
		return found
	})
}
