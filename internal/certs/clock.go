package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// ClockAdvice says what to do if a TLS connection has failed over the dates of a certificate, at either end. It
// continues a sentence about the server. For other errors, it returns "".
func ClockAdvice(err error) string {
	if ReceivedAlert(err) == "expired certificate" { // Go sends this alert for both ends of the validity
		return "it takes this machine's certificate for expired or not valid yet; " +
			"check the clocks of both machines (NTP), and the dates of that certificate"
	}
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	if !ok || invalid.Reason != x509.Expired { // the reason covers both ends, too
		return ""
	}
	whose := "its certificate"
	if invalid.Cert.IsCA && len(invalid.Cert.DNSNames)+len(invalid.Cert.IPAddresses) == 0 {
		whose = "its authority's certificate"
	}
	if time.Now().After(invalid.Cert.NotAfter) {
		return fmt.Sprintf("%s has expired (%s), or this machine's clock is wrong; check the clock, "+
			"or have the certificate renewed", whose, formatTime(invalid.Cert.NotAfter))
	}
	return fmt.Sprintf("%s is not valid yet, but only from %s; this machine's clock is behind, or that of the issuer "+
		"is ahead: set the clock (NTP)", whose, formatTime(invalid.Cert.NotBefore))
}

// ReceivedAlert returns the name of the TLS alert with which the other end has refused a connection, such as
// "certificate required", or "". crypto/tls does not export the type of these alerts.
func ReceivedAlert(err error) string {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "remote error" {
		return ""
	}
	return strings.TrimPrefix(op.Err.Error(), "tls: ")
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// datesError is the refusal of a server's certificate because of its dates. Its text has the advice.
type datesError struct{ cause error }

// Error implements error.
func (e datesError) Error() string { return "server certificate: " + ClockAdvice(e.cause) }

// Unwrap returns the error of crypto/x509.
func (e datesError) Unwrap() error { return e.cause }
