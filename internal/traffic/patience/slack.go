// Package patience says when nodes and trackers wait longer than usual before they take another
// party for slow or dead. That verdict costs a copy, because its pieces are fetched again.
//
// There are two reasons to wait: the process has stood still itself (Pauses), or a test counts
// copies on a machine of any speed (Slack). The usual times are constants next to their use.
package patience

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// Variable is the environment variable by which tests pass a Slack to shoal peer and shoal tracker.
const Variable = "SHOAL_TEST_SLACK"

// Slack lengthens the timers of swarm, gossip and tracker. Only tests set it.
type Slack struct {
	// Nodes is added to the time that another node may take.
	Nodes time.Duration
	// Tracker is added to the time after which a node continues without its tracker.
	Tracker time.Duration
	// Sharers is how many other nodes gossip has to find in a swarm before a node takes its share.
	Sharers int
}

// Endless returns a Slack that outlasts every test.
func Endless() Slack { return Slack{Nodes: time.Hour, Tracker: time.Hour} }

// String returns the value of Variable.
func (s Slack) String() string {
	text, _ := json.Marshal(s) // numbers never fail
	return string(text)
}

// ParseSlack reads the value of Variable. "" is the zero Slack.
func ParseSlack(value string) (s Slack, err error) {
	if value == "" {
		return s, nil
	}
	decoder := json.NewDecoder(strings.NewReader(value))
	decoder.DisallowUnknownFields()
	if decoder.Decode(&s) != nil || s.Nodes < 0 || s.Tracker < 0 {
		return Slack{}, fmt.Errorf("%s=%q is invalid: unset it, it is only for tests", Variable, value)
	}
	return s, nil
}
