package nodereport

import (
	"time"

	"github.com/shoal-project/shoal/peer/csi"
)

// FirstNotice is how long a Pod waits before it is told why. noticeEvery is the interval after that.
const FirstNotice, noticeEvery = 10 * time.Second, 2 * time.Minute

// Notice is what the Pods of a volume were last told. Its message is "" during the first seconds.
type Notice struct {
	Message  string
	progress csi.Progress
	at       time.Time
}

// Next returns the notice that applies now.
func (n Notice) Next(name string, progress csi.Progress, now time.Time) Notice {
	switch age := now.Sub(n.at); {
	case n.at.IsZero():
		return Notice{"", progress, now}
	case age >= noticeEvery || age >= FirstNotice && n.Message == "":
		return Notice{progress.WithRate(n.progress, age).String(name), progress, now}
	}
	return n
}
