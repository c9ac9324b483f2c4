// Command testapp is what the Pods of the end-to-end tests run.
//
//	testapp serve            answers HTTP at :8080 until it is told to end
//	testapp digests DIR      prints the digest and the path of every file in DIR
//	testapp reread DIR       the same, and then reads them again and again; it fails if a file changes or cannot be read
//	testapp watch DIR        reads the adapters in DIR all the time; it fails if one is not whole
//	testapp latest DIR       follows the link latest in DIR; it fails if that leads to no whole checkpoint
//	testapp get URL...       prints the status and the body of each answer
//	testapp fetch DIR URL... downloads files into DIR
//	testapp times DIR        prints when it began, had the first byte of a file in DIR, and had read all of them
//	testapp speed DIR        reads the files in DIR, and prints how many bytes they have, how many came from the disk, and the seconds
//	testapp spin             keeps two CPUs busy until it is told to end
//	testapp burst            wants twice as many CPUs as there are, for 60 ms of each second, until it is told to end
//	testapp take BYTES       takes so much memory, prints "taken", and keeps it until it is told to end
package main

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testapp:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 1 && args[0] == "serve":
		return serve()
	case len(args) == 2 && args[0] == "digests":
		return digests(os.Stdout, args[1])
	case len(args) == 2 && args[0] == "reread":
		return reread(args[1])
	case len(args) == 2 && args[0] == "watch":
		return watch(args[1])
	case len(args) == 2 && args[0] == "latest":
		return followLatest(args[1])
	case len(args) > 1 && args[0] == "get":
		return get(args[1:])
	case len(args) > 2 && args[0] == "fetch":
		return fetch(args[1], args[2:])
	case len(args) == 2 && args[0] == "times":
		return times(args[1])
	case len(args) == 2 && args[0] == "speed":
		return speed(args[1])
	case len(args) == 1 && args[0] == "spin":
		return spin()
	case len(args) == 1 && args[0] == "burst":
		return burst()
	case len(args) == 2 && args[0] == "take":
		return take(args[1])
	}
	return errors.New("usage: testapp serve | digests DIR | reread DIR | watch DIR | latest DIR | get URL... | fetch DIR URL... | times DIR | speed DIR | spin | burst | take BYTES")
}

func spin() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	runtime.GOMAXPROCS(4)
	for range 2 {
		go func() {
			for ctx.Err() == nil {
			}
		}()
	}
	<-ctx.Done()
	return nil
}

func burst() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	threads := 2 * runtime.NumCPU() // so that some of them wait, even on an idle machine
	runtime.GOMAXPROCS(threads)
	for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
		end := time.Now().Add(60 * time.Millisecond)
		var all sync.WaitGroup
		for range threads {
			all.Go(func() {
				for time.Now().Before(end) {
				}
			})
		}
		all.Wait()
	}
	return nil
}

func take(bytes string) error {
	n, err := strconv.Atoi(bytes)
	if err != nil {
		return err
	}
	memory := make([]byte, n)
	for i := 0; i < n; i += os.Getpagesize() {
		memory[i] = 1
	}
	fmt.Println("taken")
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	<-ctx.Done()
	runtime.KeepAlive(memory)
	return nil
}

func serve() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	server := &http.Server{Addr: ":8080", ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		name, err := os.Hostname()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, name)
	})}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// clusterCA is the file with the cluster's certificate authority, which every Pod has.
const clusterCA = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"

// patience is how long to wait for an answer. A new Service cannot be reached at once.
const patience = time.Minute

func get(urls []string) error {
	ca, err := os.ReadFile(clusterCA)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Timeout: 10 * time.Second}
	began := time.Now()
	for _, url := range urls {
		req, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, http.NoBody)
		if err != nil {
			return err
		}
		resp, err := client.Do(req)
		for err != nil && time.Since(began) < patience {
			time.Sleep(100 * time.Millisecond)
			resp, err = client.Do(req)
		}
		if err != nil {
			return err
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil {
			return err
		}
		fmt.Printf("%d %s\n", resp.StatusCode, strings.TrimSpace(string(body)))
	}
	return nil
}

func reread(dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var first strings.Builder
	if err := digests(io.MultiWriter(os.Stdout, &first), dir); err != nil {
		return err
	}
	for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
		var again strings.Builder
		if err := digests(&again, dir); err != nil {
			return err
		}
		if again.String() != first.String() {
			return fmt.Errorf("the files have changed:\n%s", &again)
		}
		fmt.Println("the same")
	}
	return nil
}

func digests(w io.Writer, dir string) error {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		h := sha256.New()
		if _, err := io.Copy(h, f); err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%x %s\n", h.Sum(nil), name)
		return nil
	})
}

func fetch(dir string, urls []string) error {
	for _, url := range urls {
		req, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, http.NoBody)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		f, err := os.Create(filepath.Join(dir, filepath.Base(url)))
		if err == nil {
			_, err = io.Copy(f, resp.Body)
			err = errors.Join(err, f.Close())
		}
		resp.Body.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func times(dir string) error {
	tell := func(what string) { fmt.Println(what, time.Now().Format(time.RFC3339Nano)) }
	tell("began")
	_, err := read(dir, func() { tell("first") })
	tell("all")
	return err
}

func speed(dir string) error {
	before, err := fromDisk()
	if err != nil {
		return err
	}
	began := time.Now()
	all, err := read(dir, func() {})
	took := time.Since(began)
	if err != nil {
		return err
	}
	after, err := fromDisk()
	fmt.Println(all, after-before, took.Seconds())
	return err
}

// fromDisk returns how many bytes this process has read from disks (proc_pid_io(5)).
func fromDisk() (n int64, err error) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "\nread_bytes: ")
	_, err = fmt.Sscan(rest, &n)
	return n, err
}

// read reads all files in dir. It calls first when it has the first byte.
func read(dir string, first func()) (all int64, err error) {
	buf := make([]byte, 1<<20)
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		for {
			n, err := f.Read(buf)
			if all == 0 && n > 0 {
				first()
			}
			all += int64(n)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	})
	return all, err
}
