package permission

import "github.com/shoal-project/shoal/internal/oci/registry"

// answer is what the registries said when the node asked for an image.
type answer int

const (
	given   answer = iota // a registry sent the image
	silent                // no registry answered
	refused               // a registry said no
	failed                // anything else, such as an invalid manifest
)

func answerOf(err error) answer {
	switch {
	case err == nil:
		return given
	case registry.Unavailable(err):
		return silent
	case registry.Refused(err):
		return refused
	}
	return failed
}

// proof says what supports the image that the node has saved for a reference.
type proof int

const (
	notSaved  proof = iota // there is no such image
	unproven               // its registry has sent only the manifest
	vouched                // a neighbour has vouched for it, and no registry has answered since
	confirmed              // its repository has all layers
)

// facts are all that decides whether a node may have an image.
type facts struct {
	answer     answer
	saved      proof
	inline     bool // a Pod names the image itself, with its own login
	wasRefused bool // the last verdict is a refusal
	hadModel   bool // see Gate.HadModel
	asked      bool // the neighbours were asked, and none vouches
}

// decision is what the node does about a reference.
type decision string

const (
	useAnswer    decision = "use the registry's image"
	useSaved     decision = "use the saved image"
	askNeighbour decision = "ask a neighbour"
	refuse       decision = "refuse"
	revoke       decision = "refuse, and forget the confirmation"
)

// decide says whether the node may have an image. An image that is neither confirmed nor vouched for still needs
// Gate.ConfirmDuring before a Pod sees it.
func decide(f facts) decision {
	switch {
	case f.answer == given:
		return useAnswer
	case f.inline: // only a registry knows what a Pod's login may read
		return refuse
	case f.answer == silent:
		return decideWithoutRegistry(f)
	case f.answer != refused || f.saved != confirmed:
		return refuse
	case f.hadModel: // a running node keeps its model after a refusal, so a restarted one must keep it too
		return useSaved
	}
	return revoke // otherwise the next restart would keep the image
}

func decideWithoutRegistry(f facts) decision {
	switch {
	case (f.saved == notSaved || f.saved == unproven) && !f.wasRefused && !f.asked:
		return askNeighbour
	case f.saved == notSaved:
		return refuse
	case f.wasRefused && !f.hadModel: // the last answer counts
		return refuse
	}
	return useSaved
}
