package daemon

import (
	"strings"
	"testing"
)

func TestRetiredVariables(t *testing.T) {
	env := func(name string) (string, bool) {
		value, ok := map[string]string{"SHOAL_WARM": "true", "SHOAL_TRACKER_PORT": "7070"}[name]
		return value, ok
	}
	err := refuseRetiredVariables("peer", env)
	if err == nil || !strings.Contains(err.Error(), "SHOAL_WARM no longer exists: use SHOAL_ALL_IN_MEMORY") {
		t.Errorf("the peer: %v", err)
	}
	if err := refuseRetiredVariables("mirror", env); err != nil {
		t.Errorf("the mirror never read these variables: %v", err)
	}
}
