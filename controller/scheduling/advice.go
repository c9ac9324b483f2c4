package scheduling

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Advice is what the status of a model should say about the steering of its Pods.
type Advice struct {
	Prospect
	// Refusal says why the nodes with the model cannot be listed on one of its claims.
	Refusal string
	// Missed is how many Pods have lately started elsewhere, although a node with the model had room for them.
	Missed int
	// LastMissed is the last of them, as NAMESPACE/NAME.
	LastMissed string
}

// Prospect says whether the Pods that require a model can expect a new node.
type Prospect struct {
	// Expected means that an autoscaler may be adding a node, or that a new node is getting ready.
	Expected bool
	// Obstacle names a Pod for which Shoal cannot ask for a node, and says why.
	Obstacle string
	// Pod is that Pod, as NAMESPACE/NAME.
	Pod string
}

// and adds the prospect of one more Pod.
func (p Prospect) and(other Prospect, pod *corev1.Pod) Prospect {
	p.Expected = p.Expected || other.Expected
	if p.Obstacle == "" && other.Obstacle != "" {
		p.Pod = pod.Namespace + "/" + pod.Name
		p.Obstacle = fmt.Sprintf("no autoscaler adds or keeps a node for the Pod %s, because %s", p.Pod, other.Obstacle)
	}
	return p
}

func (c *Controller) giveAdvice() {
	byModel := map[string]Advice{}
	for model := range c.holders {
		if advice := (Advice{Prospect: c.prospects[model], Refusal: c.refusals[model]}); advice != (Advice{}) {
			byModel[model] = advice
		}
	}
	c.misses.advise(byModel)
	c.region.SetAdvice(byModel)
}
