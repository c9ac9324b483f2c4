// Package nodeprobe tries the network and the disk of a node that has no peer yet. shoal doctor --probe runs it in a Pod on
// several nodes, and reads the results from the Pods' logs.
//
// Each probe listens on the ports of a peer, and calls those of other probes. The Pods start at different times, so a probe
// repeats the calls that have failed.
package nodeprobe

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/traffic/nodespeed"
)

// ScratchDir is an emptyDir of the Pod. Through it, a probe can try the kubelet's disk without the right to change
// files of the node.
const ScratchDir = "/shoal-scratch"

// Result is one line of a probe's log.
type Result struct {
	// Round counts the lines, from 1.
	Round int `json:"round"`
	// Files has the problems with the node's files, by the names of doctor's checks.
	Files map[string]string `json:"files,omitempty"`
	// Room is how many bytes of models fit.
	Room int64 `json:"room"`
	// Speeds are those of the disk for models, and of the link.
	Speeds nodespeed.Speeds `json:"speeds,omitzero"`
	// Busy are the ports that another program has, such as 7072/TCP.
	Busy []string `json:"busy,omitempty"`
	// Unreached has the ports that do not answer, by the address of the other node.
	Unreached map[string][]string `json:"unreached,omitempty"`
	// Registries has the errors of registries, by their addresses.
	Registries map[string]string `json:"registries,omitempty"`
	// Reasons has the reasons of those errors that have one.
	Reasons map[string]string `json:"reasons,omitempty"`
}

// Why a node does not accept the certificate of a registry.
const ReasonUnknownAuthority, ReasonDates = "unknownAuthority", "certificateDates"

// Config says what a probe tries.
type Config struct {
	// IP is the address of this node, and Others are those of other nodes with a probe.
	IP     string
	Others []string
	// Ports are those of a peer, such as 7072/TCP. LoopbackPorts only have to be free.
	Ports, LoopbackPorts []string
	// Registries are addresses such as https://registry.example.com. Client calls them.
	Registries []string
	Client     *http.Client
}

const (
	// callTimeout leaves time to repeat a lost packet.
	callTimeout     = 2 * time.Second
	registryTimeout = 10 * time.Second
	// The answer to a UDP message differs from it and is no longer, so probes cannot be used to flood anybody.
	question, answer = "shoal probe?", "shoal probe!"
)

// Run completes result, and prints it after each round until ctx ends.
func Run(ctx context.Context, cfg Config, result Result, out io.Writer) error {
	var listeners sync.WaitGroup
	defer listeners.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for ip, ports := range map[string][]string{cfg.IP: cfg.Ports, "localhost": cfg.LoopbackPorts} {
		for _, port := range ports {
			if serve, err := listen(ctx, ip, port); err != nil {
				result.Busy = append(result.Busy, port)
			} else {
				listeners.Go(serve)
			}
		}
	}
	slices.Sort(result.Busy)
	result.Registries, result.Reasons = callRegistries(ctx, cfg)
	result.Unreached = map[string][]string{}
	for _, ip := range cfg.Others {
		result.Unreached[ip] = cfg.Ports
	}
	for tick := time.Tick(time.Second); ; {
		result.Round, result.Unreached = result.Round+1, callAll(ctx, result.Unreached)
		if ctx.Err() != nil {
			return nil
		}
		if err := json.NewEncoder(out).Encode(result); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
		case <-tick:
		}
	}
}

// address returns the arguments of net.Dial for a port such as 7072/TCP.
func address(ip, port string) (network, hostPort string) {
	number, protocol, _ := strings.Cut(port, "/")
	if ip == "localhost" {
		ip = "127.0.0.1"
	}
	return strings.ToLower(protocol), net.JoinHostPort(ip, number)
}

// listen opens a port. serve answers other probes until ctx ends.
func listen(ctx context.Context, ip, port string) (serve func(), err error) {
	network, hostPort := address(ip, port)
	if network == "udp" {
		conn, err := (&net.ListenConfig{}).ListenPacket(ctx, network, hostPort)
		return func() { servePackets(ctx, conn) }, err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, network, hostPort)
	return func() {
		context.AfterFunc(ctx, func() { l.Close() })
		var calls sync.WaitGroup
		defer calls.Wait()
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			calls.Go(func() { serveCall(conn) })
		}
	}, err
}

func serveCall(conn net.Conn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(callTimeout))
	if _, err := io.ReadFull(conn, make([]byte, len(question))); err == nil {
		_, _ = io.WriteString(conn, answer) // the caller reports a missing answer
	}
}

func servePackets(ctx context.Context, conn net.PacketConn) {
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	message := make([]byte, len(question))
	for {
		n, from, err := conn.ReadFrom(message)
		if err != nil {
			return
		}
		if string(message[:n]) == question {
			_, _ = conn.WriteTo([]byte(answer), from) // the caller reports a missing answer
		}
	}
}

// callAll calls ports at the same time, and returns those that do not answer.
func callAll(ctx context.Context, ports map[string][]string) map[string][]string {
	failed := map[string][]string{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for ip, ports := range ports {
		for _, port := range ports {
			calls.Go(func() {
				if call(ctx, ip, port) != nil {
					mu.Lock()
					defer mu.Unlock()
					failed[ip] = slices.Sorted(slices.Values(append(failed[ip], port)))
				}
			})
		}
	}
	calls.Wait()
	return failed
}

// call needs an answer also over TCP, because some firewalls let a connection open, and then reset it or drop its data.
func call(ctx context.Context, ip, port string) error {
	network, hostPort := address(ip, port)
	conn, err := (&net.Dialer{Timeout: callTimeout}).DialContext(ctx, network, hostPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = io.WriteString(conn, question)
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(callTimeout))); err == nil {
		_, err = io.ReadFull(conn, make([]byte, len(answer)))
	}
	return err
}

// callRegistries returns the errors of the registries that do not answer, and their reasons.
func callRegistries(ctx context.Context, cfg Config) (failed, reasons map[string]string) {
	errs := make([]error, len(cfg.Registries))
	var calls sync.WaitGroup
	for i, registry := range cfg.Registries {
		calls.Go(func() { errs[i] = callRegistry(ctx, cfg.Client, registry) })
	}
	calls.Wait()
	failed, reasons = map[string]string{}, map[string]string{}
	for i, err := range errs {
		if err != nil {
			failed[cfg.Registries[i]] = err.Error()
		}
		if reason := problem.ReasonOf(err); reason != "" {
			reasons[cfg.Registries[i]] = reason
		}
	}
	return failed, reasons
}

// callRegistry sends no login. A registry answers /v2/ with 200 or 401 (OCI distribution, "Determining Support").
func callRegistry(ctx context.Context, client *http.Client, registry string) error {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, registry+"/v2/", nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if certs.ReceivedAlert(err) == "certificate required" { // a client certificate is a login, too
		return nil
	}
	if advice := certs.ClockAdvice(err); advice != "" {
		return &problem.Problem{Reason: ReasonDates, Err: errors.New(egress.Mention(advice, registry))}
	}
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return &problem.Problem{Reason: ReasonUnknownAuthority, Err: unknown}
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusUnauthorized {
		return errors.New(egress.Mention(fmt.Sprintf("it answers /v2/ with status %d", response.StatusCode), registry))
	}
	return nil
}
