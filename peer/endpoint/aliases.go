package endpoint

// sourceLabel returns the label "source" of shoal_endpoint_sent_bytes_total, by which release 4ace467
// said what the label "from" says today.
func sourceLabel(from string) string {
	if from == "disk" {
		return "store"
	}
	return "swarm"
}
