package modelhub

import (
	"regexp"
	"strconv"
	"strings"
)

// quota is what the RateLimit header says. Hugging Face sends it with every answer, so its time
// explains an error only if no request is left. The zero value means that nothing is known.
type quota struct {
	// hasRoom is true if the header says that requests are left.
	hasRoom bool
	// resetAfter is the seconds until a quota that is used up begins again, or "".
	resetAfter string
}

// The parameters of one limit, such as "resolvers";r=0;t=55 (draft-ietf-httpapi-ratelimit-headers).
var (
	requestsLeft = regexp.MustCompile(`;\s*r\s*=\s*(\d+)`)
	secondsLeft  = regexp.MustCompile(`;\s*t\s*=\s*(\d+)`)
)

// parseQuota reads the values of the header. A proxy can add limits of its own.
func parseQuota(values []string) (q quota) {
	usedUp, longest := false, -1
	for limit := range strings.SplitSeq(strings.Join(values, ","), ",") {
		switch requests := numberIn(limit, requestsLeft); {
		case requests > 0:
			q.hasRoom = true
		case requests == 0:
			usedUp, longest = true, max(longest, numberIn(limit, secondsLeft))
		}
	}
	q.hasRoom = q.hasRoom && !usedUp
	if longest >= 0 {
		q.resetAfter = strconv.Itoa(longest)
	}
	return q
}

// numberIn returns the value of a parameter, or -1 if it is missing.
func numberIn(limit string, parameter *regexp.Regexp) int {
	found := parameter.FindStringSubmatch(limit)
	if found == nil {
		return -1
	}
	n, _ := strconv.Atoi(found[1]) // too many digits give the largest int
	return n
}
