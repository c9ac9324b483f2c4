package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

const model = "Bench/Model"

// smallFiles are the sizes of the files beside the shards.
var smallFiles = map[string]int{
	"config.json": 1 << 10, "generation_config.json": 256, "model.safetensors.index.json": 24 << 10, "tokenizer.json": 1 << 20,
}

// source is an imitation of Hugging Face with the model, whose files are also in the folder "model".
type source struct {
	*modelhubtest.Server
	tls    *tls.Config
	files  map[string][]byte
	sums   map[string]string
	size   int64
	commit string
}

func path(names ...string) string { return filepath.Join(testbed.RunDir(), filepath.Join(names...)) }

// makeCertificate creates the certificate of all servers, which is also the clients' authority.
func makeCertificate(ctx context.Context) error {
	return testbed.RunAll(ctx, "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=hub"+
		" -addext subjectAltName=IP:127.0.0.1,IP:127.0.0.2,IP:127.0.0.3 -out "+path("tls.crt")+" -keyout "+path("tls.key"))
}

// startSource serves a model whose shards have size bytes, until ctx ends.
func startSource(ctx context.Context, size int64, l link) (*source, error) {
	cert, err := tls.LoadX509KeyPair(path("tls.crt"), path("tls.key"))
	if err != nil {
		return nil, err
	}
	s := &source{tls: &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2", "http/1.1"}}}
	if err := s.makeModel(ctx, size); err != nil {
		return nil, err
	}
	// As on the real hub, the storage is another host. Otherwise huggingface_hub would follow its HEAD there.
	var listeners []net.Listener
	shared := l.limiter()
	for i := range 3 {
		plain, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprintf("127.0.0.%d:0", i+1))
		if err != nil {
			return nil, err
		}
		listeners = append(listeners, tls.NewListener(listener{plain, l, shared}, s.tls))
	}
	log.SetOutput(io.Discard) // the servers log each connection that a client gives up
	s.Server = modelhubtest.Start(modelhubtest.Config{Listen: func() (next net.Listener) {
		next, listeners = listeners[0], listeners[1:]
		return next
	}})
	context.AfterFunc(ctx, s.Close)
	for _, url := range []*string{&s.HuggingFace, &s.Storage} {
		*url = strings.Replace(*url, "http:", "https:", 1)
	}
	s.commit = s.Commit(model, s.files)
	return s, nil
}

func (s *source) makeModel(ctx context.Context, size int64) (err error) {
	if s.sums, err = sample.Make(ctx, path("model"), size, 4, 1); err != nil {
		return err
	}
	for name, size := range smallFiles {
		content := make([]byte, size)
		rand.Read(content)
		s.sums[name] = fmt.Sprintf("%x", sha256.Sum256(content))
		err = errors.Join(err, os.WriteFile(path("model", name), content, 0o644))
	}
	s.files = map[string][]byte{}
	for name := range s.sums {
		content, readErr := os.ReadFile(path("model", name))
		s.files[name], s.size, err = content, s.size+int64(len(content)), errors.Join(err, readErr)
	}
	return err
}

// counts returns how many copies of the model the source has sent so far, and how many requests it has got.
func (s *source) counts() (copies, requests float64) {
	for name := range s.files {
		copies += float64(s.Sent(name))
	}
	for _, n := range s.Requests() {
		requests += float64(n)
	}
	return copies / float64(s.size), requests
}

// startStatic starts a file server that adds only what huggingface_hub cannot do without.
func (s *source) startStatic() server {
	var tree []map[string]any
	for name, content := range s.files {
		tree = append(tree, map[string]any{"type": "file", "path": name, "size": len(content), "oid": s.sums[name][:40]})
	}
	routes := http.NewServeMux()
	for route, answer := range map[string]any{"/revision/": map[string]string{"id": model, "sha": s.commit}, "/tree/": tree} {
		routes.HandleFunc("/api/models/"+model+route, func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(answer) // fails only if the client has hung up
		})
	}
	routes.HandleFunc("/"+model+"/resolve/{commit}/{name}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Repo-Commit", s.commit)
		w.Header().Set("ETag", `"`+s.sums[r.PathValue("name")]+`"`)
		http.ServeFile(w, r, path("model", r.PathValue("name")))
	})
	static := httptest.NewUnstartedServer(routes)
	static.TLS = s.tls
	static.StartTLS()
	return server{url: static.URL, stop: static.Close}
}
