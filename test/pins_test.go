package test

import "testing"

// A mirror with --tracker protects the blobs of desired models, and no others.
func TestMirrorKeepsDesired(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	m := r.startMirror("mirror-2", "--tracker", r.Tracker.URL())
	image, _ := r.addAnyModel()
	const pinned = "shoal_mirror_pinned_blobs"
	r.setDesired("v1")
	r.until("the desired model's layers are pinned", func() bool { return r.metric(m, pinned) >= int64(len(image.Layers)) })
	r.setDesired()
	r.until("nothing is pinned", func() bool { return r.metric(m, pinned) == 0 })
}
