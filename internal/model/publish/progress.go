package publish

import (
	"fmt"

	"github.com/shoal-project/shoal/internal/model"
)

// Progress is the progress of one layer. Copy reports it for each blob.
type Progress struct {
	// Layer is the number of the layer, from 0 to Layers-1.
	Layer, Layers int
	// Name describes the layer for the user: the path of its file, or for example "a.json and 3 more".
	// For Copy, it is the path or title of the blob, or the beginning of its digest.
	Name string
	// Done and Size are bytes of the layer. If they are equal, the layer is complete and verified.
	Done, Size int64
	// Total is the size of all layers in bytes.
	Total int64
	// Reused means that the registry had the layer already, so that it is not sent. It may have been
	// read to find that out.
	Reused bool
}

// layerName returns a name of the layer for the user.
func layerName(l model.Layer) string {
	if n := len(l.Files); n > 1 {
		return fmt.Sprintf("%s and %d more", l.Files[0].Path, n-1)
	}
	return l.Files[0].Path
}
