package daemon

import "fmt"

// refuseRetiredVariables returns an error if the variable of a removed flag is set. An unknown flag
// or key of --config is always an error. An unknown variable cannot be one, because Kubernetes sets
// some, such as SHOAL_TRACKER_PORT.
func refuseRetiredVariables(daemon string, env func(string) (string, bool)) error {
	for _, r := range []struct{ daemon, variable, remedy string }{
		{"peer", "SHOAL_WARM", "use SHOAL_ALL_IN_MEMORY"},
		{"mirror", "SHOAL_UPSTREAMS", `use SHOAL_CONFIG, and rename the file's key to "upstream"`},
		{"mirror", "SHOAL_TAG_TTL", "remove it, because tags are always cached for 30 seconds"},
	} {
		if value, _ := env(r.variable); value != "" && r.daemon == daemon {
			return fmt.Errorf("the variable %s no longer exists: %s", r.variable, r.remedy)
		}
	}
	return nil
}
