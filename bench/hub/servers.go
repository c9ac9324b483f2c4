package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/shoal-project/shoal/bench/internal/idle"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// server is where the clients download.
type server struct {
	url   string
	group int // of its processes; 0: it is a part of this process
	stop  func()
}

const olahConfig = `[basic]
host = "127.0.0.1"
port = %d
ssl-cert = %q
ssl-key = %q
repos-path = %q
hf-netloc = %q
hf-lfs-netloc = %q
`

// start starts the trial's server. In a row with a cached model it keeps the files of earlier runs, which saves minutes.
func (t trial) start(ctx context.Context) (server, error) {
	switch t.server {
	case "source":
		return server{url: t.source.HuggingFace, stop: func() {}}, nil
	case "static":
		return t.source.startStatic(), nil
	}
	port, err := ports.Reserve(ctx, 1)
	if err != nil {
		return server{}, err
	}
	addr, cert, key := fmt.Sprint("127.0.0.1:", port[0]), path("tls.crt"), path("tls.key")
	cache := path("caches", t.server)
	if !t.cached {
		if err := os.RemoveAll(cache); err != nil {
			return server{}, err
		}
	}
	if t.server == "shoal" {
		return launch(ctx, addr, t.shoal, "mirror", "--dir", cache, "--huggingface-endpoint", t.source.HuggingFace,
			"--shared-endpoint", "--shared-endpoint-listen", addr, "--shared-endpoint-cert", cert, "--shared-endpoint-key", key)
	}
	host := func(url string) string { return strings.TrimPrefix(url, "https://") }
	config := fmt.Appendf(nil, olahConfig, port[0], cert, key, cache, host(t.source.HuggingFace), host(t.source.Storage))
	if err := os.WriteFile(path("olah.toml"), config, 0o644); err != nil {
		return server{}, err
	}
	return launch(ctx, addr, t.python+"/bin/olah-cli", "--config", path("olah.toml"), "--log-path", path("logs"),
		"--workers", fmt.Sprint(runtime.NumCPU()))
}

// launch runs a program in its own process group, and waits until it listens.
func launch(ctx context.Context, addr string, args ...string) (server, error) {
	log, err := os.Create(path("server.log"))
	if err != nil {
		return server{}, err
	}
	defer log.Close()
	cmd := command(ctx, nil, args...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return server{}, err
	}
	s := server{url: "https://" + addr, group: cmd.Process.Pid, stop: func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // fails only if they have ended
		_ = cmd.Wait()
	}}
	err = wait.Poll(ctx, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		s.stop()
		text, readErr := os.ReadFile(log.Name())
		return server{}, fmt.Errorf("%w\n%s", errors.Join(err, readErr), text)
	}
	return s, nil
}

// idleCPU waits until the server is idle, and returns its CPU seconds so far.
func (s server) idleCPU(ctx context.Context) (float64, error) {
	if s.group == 0 {
		return 0, nil
	}
	return idle.CPU(ctx, []server{s})
}

// AwaitChecked implements idle.Node.
func (server) AwaitChecked(context.Context) error { return nil }

// CPU implements idle.Node. It counts all processes of the group, and their children that have ended.
func (s server) CPU() (float64, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	ticks := 0
	for _, file := range files {
		raw, err := os.ReadFile(file)
		if err != nil {
			continue // the process has ended
		}
		fields := strings.Fields(string(raw[bytes.LastIndexByte(raw, ')')+1:])) // from field 3 of proc_pid_stat(5) on
		if fields[2] != fmt.Sprint(s.group) {
			continue
		}
		var user, system, childUser, childSystem int
		if _, err := fmt.Sscan(strings.Join(fields[11:15], " "), &user, &system, &childUser, &childSystem); err != nil {
			return 0, fmt.Errorf("%s: %w", file, err)
		}
		ticks += user + system + childUser + childSystem
	}
	return float64(ticks) / 100, err // USER_HZ
}
