package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/shoal-project/shoal/charts"
)

// Release identifies this program.
type Release struct {
	Version string `json:"version"`
	// Revision is the commit, with "-dirty" if files were changed. It is "unknown" for a build without git.
	Revision string `json:"revision"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// ThisRelease returns the release of this program.
func ThisRelease() Release {
	var settings []debug.BuildSetting
	if info, ok := debug.ReadBuildInfo(); ok {
		settings = info.Settings
	}
	return Release{
		Version: charts.Version(), Revision: revision(settings),
		Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
}

// revision reads what go build has recorded about the checkout.
func revision(settings []debug.BuildSetting) string {
	commit, changed := "unknown", ""
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = "-dirty"
		}
	}
	return commit + changed
}

func (r Release) String() string {
	return fmt.Sprintf("shoal %s (%s, %s), revision %s", r.Version, r.Go, r.Platform, r.Revision)
}
