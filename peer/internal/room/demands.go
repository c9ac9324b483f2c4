package room

import (
	"cmp"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"
)

// AwaitedPriority is the priority of a model that a Pod waits for. Every preloaded model comes after it.
const AwaitedPriority = math.MaxInt

// Demand says how much the node needs the model of a Claim.
type Demand struct {
	*Claim
	// Name and Dir order models of the same priority. Dir is "" while the files are not available.
	Name, Dir string
	Priority  int
	// Awaited means that a Pod waits for the model: on this node, or to be scheduled here.
	Awaited bool
	// Protected means that the model never makes room for others, whatever its priority is.
	Protected bool
	// ImageVolume means that containerd should have the model. InContainerd means that it does.
	ImageVolume, InContainerd bool
	// Released is closed after Manager.Release.
	Released <-chan struct{}
}

// Demands are what the node needs at one moment.
type Demands struct {
	// Leaving are the models that are not wanted any more, and not released yet.
	Wanted, Leaving []Demand
	// InVolumes has the manifests of the images that volumes show or wait for.
	InVolumes []digest.Digest
}

// of returns the demand of a claim. An unknown claim displaces nothing.
func (all Demands) of(c *Claim) Demand {
	for _, d := range slices.Concat(all.Wanted, all.Leaving) {
		if d.Claim == c {
			return d
		}
	}
	return Demand{Claim: c, Priority: math.MinInt}
}

// preloaded returns the models that no Pod uses and whose priority is below the given one, the least important first.
func (all Demands) preloaded(below int) []Demand {
	needed := slices.Clone(all.InVolumes)
	var preloaded []Demand
	for _, d := range all.Wanted {
		switch img := d.pinned(); {
		case img == nil:
		case d.Protected || d.Priority >= below:
			needed = append(needed, img.Manifest())
		default:
			preloaded = append(preloaded, d)
		}
	}
	preloaded = slices.DeleteFunc(preloaded, func(d Demand) bool { return slices.Contains(needed, d.Image().Manifest()) })
	slices.SortFunc(preloaded, func(a, b Demand) int {
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.Dir, b.Dir), cmp.Compare(a.Name, b.Name))
	})
	return preloaded
}

func manifestsOf(demands []Demand) (manifests []digest.Digest) {
	for _, d := range demands {
		manifests = append(manifests, d.Image().Manifest())
	}
	return manifests
}

// chooseRemovals chooses the images to remove, and returns how many bytes are still missing then. `images` begins with
// the least important one. `lacking` returns how many bytes would be missing if the given images were removed.
//
// It starts with all images, because a shared layer is freed only with the last image that has it. Then it spares each
// image that need not be removed, the most important one first.
//
// Example: 5 GiB are missing, and the images A, B and C have 3, 4 and 2 GiB. C is spared, because A and B free enough.
func chooseRemovals(
	images []digest.Digest, lacking func(without []digest.Digest) (int64, error),
) ([]digest.Digest, int64, error) {
	var chosen []digest.Digest
	for _, manifest := range slices.Backward(images) { // a shared image is as important as its most important model
		if !slices.Contains(chosen, manifest) {
			chosen = slices.Insert(chosen, 0, manifest)
		}
	}
	missing, err := lacking(chosen)
	if err != nil {
		return nil, 0, err
	}
	for i := range slices.Backward(chosen) {
		fewer := slices.Concat(chosen[:i], chosen[i+1:])
		left, err := lacking(fewer)
		if err != nil {
			return nil, 0, err
		}
		if missing, err = lacking(chosen); err != nil { // again, because other programs may be filling the disk
			return nil, 0, err
		}
		if left <= max(missing, 0) {
			chosen, missing = fewer, left
		}
	}
	return chosen, missing, nil
}
