package reach

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/text/words"
)

// maxClockError is how far two clocks may differ. Certificates bear two hours, so the warning comes before the failure.
const maxClockError = 10 * time.Minute

// ExplainDates says what to do if a connection has failed over the dates of a certificate. It returns "" for other
// errors. other names the other side, such as "the tracker".
func ExplainDates(err error, other string, now time.Time) string {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return ExplainValidity(other, invalid.Cert.NotBefore, invalid.Cert.NotAfter, now)
	}
	if certs.ReceivedAlert(err) == "expired certificate" { // it stands for both ends of the validity
		return other + " takes the certificate of this node for expired or not valid yet: " +
			"check the clocks of both machines, and the dates of the certificate"
	}
	return ""
}

// ExplainValidity says what to do if the owner's certificate is not valid now, or returns "".
func ExplainValidity(owner string, start, end, now time.Time) string {
	switch {
	case now.Before(start):
		return fmt.Sprintf("the certificate of %s is not valid before %s, which is %s ahead of this node's clock: "+
			"correct this node's clock, or else that of the machine that has issued the certificate",
			owner, start.UTC().Format(time.RFC3339), roughly(start.Sub(now)))
	case now.After(end):
		return fmt.Sprintf("the certificate of %s ended at %s, which is %s ago by this node's clock: "+
			"correct the clock if it is ahead, or else renew the certificate",
			owner, end.UTC().Format(time.RFC3339), roughly(now.Sub(end)))
	}
	return ""
}

// ExplainClock compares the tracker's time with this node's. The tracker has read its clock between sent and received.
// The result is "" if they agree, or if the tracker's time is the zero value.
func ExplainClock(tracker, sent, received time.Time) string {
	const remedy = " the tracker's, and certificates fail if that exceeds two hours: " +
		"synchronize the clocks of both machines, for example with NTP"
	switch {
	case tracker.IsZero():
	case tracker.Sub(received) > maxClockError:
		return "this node's clock is " + roughly(tracker.Sub(received)) + " behind" + remedy
	case sent.Sub(tracker) > maxClockError:
		return "this node's clock is " + roughly(sent.Sub(tracker)) + " ahead of" + remedy
	}
	return ""
}

// roughly returns a duration in words that seldom change, because each change of a problem becomes an Event.
func roughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Hour:
		return "less than an hour"
	case d < 2*day:
		return "about " + words.Count(int(d.Round(time.Hour)/time.Hour), "hour", "hours")
	}
	return "about " + words.Count(int(d.Round(day)/day), "day", "days")
}
