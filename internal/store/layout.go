package store

import (
	"fmt"
	"path/filepath"
	"sort"
)

// layout maps the bytes of a blob to files.
type layout struct {
	files   []blobFile
	extents []extent // in the order of the blob, without gaps
}

// blobFile is a file of a blob. Its name is relative to the blob's folder.
type blobFile struct {
	name string
	size int64 // bytes
}

// extent is a part of a blob that is in one file.
type extent struct {
	off, size int64 // in the blob
	file      int
	at        int64 // in the file
}

// skeletonFile is the index of the file with the tar's headers and padding. File i of the layer has
// the index i+1.
const skeletonFile = 0

func layoutFor(s Spec) *layout {
	if s.Layer == nil {
		l := &layout{files: []blobFile{{"data", s.Size}}}
		if s.Size > 0 {
			l.extents = []extent{{0, s.Size, 0, 0}}
		}
		return l
	}
	l := &layout{files: make([]blobFile, 1, len(s.Layer.Files)+1)}
	for i, m := range s.Layer.Files {
		l.files = append(l.files, blobFile{contentFile(i), m.Size})
	}
	skeleton := int64(0) // position in the skeleton file, which has no gaps
	for _, e := range s.Layer.Extents() {
		if e.File >= 0 {
			l.extents = append(l.extents, extent{e.Offset, e.Size, e.File + 1, 0})
			continue
		}
		l.extents = append(l.extents, extent{e.Offset, e.Size, skeletonFile, skeleton})
		skeleton += e.Size
	}
	l.files[skeletonFile] = blobFile{"skeleton", skeleton}
	return l
}

func contentFile(i int) string { return filepath.Join("files", fmt.Sprint(i)) }

// forEachExtent splits the n bytes at off into extents, and calls fn for each of them, in order. It stops if fn returns
// false or an error.
func (l *layout) forEachExtent(off, n int64, fn func(file int, at, n int64) (bool, error)) error {
	i := sort.Search(len(l.extents), func(i int) bool { return l.extents[i].off+l.extents[i].size > off })
	for ; n > 0 && i < len(l.extents); i++ {
		e := l.extents[i]
		skip := off - e.off
		take := min(n, e.size-skip)
		if more, err := fn(e.file, e.at+skip, take); err != nil || !more {
			return err
		}
		off += take
		n -= take
	}
	return nil
}
