package cluster

import (
	"fmt"
	"os"

	"github.com/shoal-project/shoal/internal/oci/containerimage"
)

// This file has the images that tests push to registries and import into nodes.
type (
	// Image is a container image for one platform.
	Image = containerimage.Image
	// Index is an image for several platforms.
	Index = containerimage.Index
	// Files are the files of a layer.
	Files = containerimage.Files
)

// pauseReference is the name of the image for the first container of each Pod.
const pauseReference = "shoal.test/pause:1"

// writePause writes the image for the first container of each Pod.
func (w *World) writePause() error {
	f, err := os.Create(w.pauseTar())
	if err != nil {
		return err
	}
	im := Image{Entrypoint: []string{"/pause"}, Layers: []Files{{"pause": w.tool("pause")}}}
	if err := im.WriteTar(f, pauseReference); err != nil {
		f.Close()
		return fmt.Errorf("image %s: %w", pauseReference, err)
	}
	return f.Close()
}
