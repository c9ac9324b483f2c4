package pullapi

const (
	// AloneParameter turns a request for the segments of a blob into the question whether the node is the only one that
	// wants the blob. The answer is an AloneAnswer.
	AloneParameter = "alone"
	// AloneAsk is a node's first question about a blob. The mirror answers at once, unless the blob is a file of a draft
	// that waits for memory.
	AloneAsk = "ask"
	// AloneWatch is each further question. The mirror holds it for 20 s, or until another node wants the blob.
	AloneWatch = "watch"
)

// AloneAnswer is the answer to a request with AloneParameter.
type AloneAnswer struct {
	Alone bool `json:"alone"`
}
