package tracker

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/shoal-project/shoal/tracker/wire"
)

// checkImages checks the container images of a model or a node.
func checkImages(references []string) error {
	if n := len(references); n > wire.MaxImages {
		return refuse(http.StatusBadRequest, "a list has %d images: send at most %d", n, wire.MaxImages)
	}
	for _, reference := range references {
		if err := checkText("an image's reference", reference, maxReference); err != nil {
			return err
		}
	}
	return nil
}

// countImages counts a node that should have the images of s.
func countImages(s *wire.ImagesStatus, r *report) {
	complete := len(s.References) > 0
	for _, reference := range s.References {
		switch image := r.findImage(reference); image.State {
		case wire.ImagePresent, wire.ImagePulled, wire.ImageStored:
		case wire.ImageFailed:
			countReporter(&s.Failed, r.Node, reference+": "+image.Message)
			return
		default:
			complete = false
		}
	}
	if complete {
		s.Complete++
	}
}

// findImage returns what a report says about an image. An image that will never appear has failed.
func (r *report) findImage(reference string) wire.ImageProgress {
	i := slices.IndexFunc(r.Images, func(p wire.ImageProgress) bool { return p.Reference == reference })
	switch {
	case i >= 0:
		return r.Images[i]
	case len(r.Images) >= wire.MaxImages:
		message := fmt.Sprintf("a node fetches at most %d images ahead: name fewer", wire.MaxImages)
		return wire.ImageProgress{State: wire.ImageFailed, Message: message}
	}
	return wire.ImageProgress{}
}

// podImagesOf returns the progress of the images for which Pods wait on the node of a report.
func (d *desiredSet) podImagesOf(r *report) (all []wire.ImageProgress) {
	for _, reference := range d.podImages[r.Node] {
		if image := r.findImage(reference); image.State != "" {
			image.Reference = reference
			all = append(all, image)
		}
	}
	return all
}
