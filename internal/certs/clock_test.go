package certs

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// issuedAt returns a Bundle whose certificate was issued by a controller with a clock that is off by so much.
func issuedAt(t *testing.T, ca *Authority, id Identity, off time.Duration, log *bytes.Buffer) *Bundle {
	t.Helper()
	b, r := expecting(t, ca, id, time.Hour)
	r.Log = slog.New(slog.NewTextHandler(log, nil))
	sign := r.Request
	r.Request = func(ctx context.Context, csr []byte) ([]byte, error) {
		signed, err := sign(ctx, csr)
		must(t, err)
		block, _ := pem.Decode(signed)
		leaf, err := x509.ParseCertificate(block.Bytes)
		must(t, err)
		leaf.NotBefore, leaf.NotAfter = leaf.NotBefore.Add(off), leaf.NotAfter.Add(off)
		der, err := x509.CreateCertificate(rand.Reader, leaf, ca.cert, leaf.PublicKey, ca.key)
		return pemBlock("CERTIFICATE", der), err
	}
	must(t, r.First(t.Context()))
	return b
}

// clientsError returns what a client learns. With TLS 1.3, a server refuses a certificate after the client's handshake.
func clientsError(t *testing.T, server, client *tls.Config) error {
	listener, err := tls.Listen("tcp", "127.0.0.1:0", server)
	must(t, err)
	defer listener.Close()
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()
			_, _ = conn.Write([]byte{1})
			_, _ = io.Copy(io.Discard, conn.(*tls.Conn).NetConn()) // a reset could overtake the alert
		}
	})
	conn, err := (&tls.Dialer{Config: client}).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1))
	return err
}

func TestWrongClocksAreNamed(t *testing.T) {
	ca, err := NewAuthority()
	must(t, err)
	var quiet, warned bytes.Buffer
	now := issuedAt(t, ca, Identity{Role: Mirror}, 0, &quiet)
	early := issuedAt(t, ca, Identity{Role: Mirror}, 6*time.Hour, &warned)
	late := issuedAt(t, ca, Identity{Role: Mirror}, -6*time.Hour, new(bytes.Buffer))
	if strings.Contains(quiet.String(), "clock") || !strings.Contains(warned.String(), "clock") {
		t.Errorf("the log with a right clock: %s\nwith a wrong one: %s", &quiet, &warned)
	}
	for want, text := range map[string]string{
		"its certificate is not valid yet, but only from": fmt.Sprint(clientsError(t, early.Server(), now.Client())),
		"its certificate has expired":                     fmt.Sprint(clientsError(t, late.Server(), now.Client())),
		"expired at":                                      fmt.Sprint(clientsError(t, now.Server(), late.Client())),
		"it takes this machine's certificate":             ClockAdvice(clientsError(t, now.Server(), early.Client())),
	} {
		if !strings.Contains(text, want) || !strings.Contains(text, "clock") {
			t.Errorf("%q, want %q and the clock", text, want)
		}
	}
	if advice := ClockAdvice(clientsError(t, now.Server(Node), now.Client())); advice != "" {
		t.Errorf("for a wrong role: %s", advice)
	}
}
