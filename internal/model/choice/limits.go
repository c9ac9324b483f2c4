package choice

import (
	"errors"
	"fmt"
	"hash/maphash"
)

// Limits of a listing that a server or an image gives. They bound its memory and make it end.
const (
	// MaxName is the longest name in bytes, as PATH_MAX of Linux.
	MaxName = 4096
	// maxDetail is the longest checksum or ETag in bytes.
	maxDetail = 256
	// maxEntries and maxEntryBytes include the files that the patterns leave out.
	maxEntries, maxEntryBytes = 4_000_000, 256 << 20
	// maxChosen is more than the file table of an image has room for, and so is maxFolders.
	maxChosen, maxFolders = 600_000, 1_000_000
	// maxPages is enough for maxEntries: buckets and hubs put 1000 on a page.
	maxPages = 10_000
)

// listing counts what a source has listed.
type listing struct {
	entries, entryBytes, chosen int
	pages                       map[uint64]bool // by the hash of their tokens
	seed                        maphash.Seed
}

// Admit counts an entry of a listing, before AddFile or AddFolder get it. details are its other
// texts, such as a checksum. After an error, the listing has to end.
func (c *Choice) Admit(name string, details ...string) error {
	c.entries++
	c.entryBytes += len(name)
	for _, text := range details {
		if c.entryBytes += len(text); len(text) > maxDetail {
			return fmt.Errorf("the checksum of %.200q has more than %d bytes: check the endpoint", name, maxDetail)
		}
	}
	const advice = "name a folder with fewer files"
	switch {
	case len(name) > MaxName:
		return fmt.Errorf("the name %.200q has more than %d bytes: rename or remove the file", name, MaxName)
	case c.entries > maxEntries:
		return fmt.Errorf("it has more than %d files and folders: %s", maxEntries, advice)
	case c.entryBytes > maxEntryBytes:
		return fmt.Errorf("the list of its files has more than %d MiB: %s", maxEntryBytes>>20, advice)
	case c.chosen > maxChosen:
		return fmt.Errorf("it has more than %d files: %s, or exclude some", maxChosen, advice)
	case len(c.hasFiles) > maxFolders:
		return fmt.Errorf("it has more than %d folders: %s", maxFolders, advice)
	}
	return nil
}

// ErrRepeatedPage means that a listing would never end.
var ErrRepeatedPage = errors.New("the list of files does not go on: check the endpoint, and any proxy on the way")

// AdmitPage counts a page of a listing before it is requested. token is what the request names it by.
func (c *Choice) AdmitPage(token string) error {
	if c.pages == nil {
		c.pages, c.seed = map[uint64]bool{}, maphash.MakeSeed()
	}
	switch key := maphash.String(c.seed, token); {
	case c.pages[key]:
		return ErrRepeatedPage
	case len(c.pages) == maxPages:
		return fmt.Errorf("the list of files has more than %d pages: name a folder with fewer files", maxPages)
	default:
		c.pages[key] = true
		return nil
	}
}
