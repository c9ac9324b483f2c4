package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"

	"github.com/shoal-project/shoal/internal/testkit/testbed"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// Contents of models. Three versions are a family with the same first weights. All models have the same vocabulary.
const (
	versions, perFamily = 12, 3
	vocabulary          = 2 << 20
)

// content is what a model is made of.
type content struct {
	sums      map[string]string // sha256 by file
	checksums map[string]string // see checksum
	bytes     map[string]int64  // by sha256: what nodes have once, however many models have it
}

// library creates the contents of models when they are needed.
type library struct {
	dir     string
	weights int64 // see scale
	mu      sync.Mutex
	of      map[int]content
}

// write creates the folder of a version. The caller removes it.
func (l *library) write(ctx context.Context, version int) (dir string, err error) {
	if dir, err = os.MkdirTemp(l.dir, "model-"); err != nil {
		return "", err
	}
	c := content{map[string]string{}, map[string]string{}, map[string]int64{}}
	family := version / perFamily
	for name, f := range map[string]struct {
		size int64
		seed byte
	}{
		"weights-1.safetensors":     {l.weights, byte(100 + family)},
		"weights-2.safetensors":     {l.weights, byte(version)},
		"tokenizer/vocabulary.json": {vocabulary, 200},
		"config.json":               {900, byte(50 + version)},
	} {
		at := filepath.Join(dir, name)
		if err := writeRandom(at, f.size, f.seed); err != nil {
			return dir, err
		}
		sum, err := sample.Sum(ctx, at)
		if err != nil {
			return dir, err
		}
		if c.checksums[name], err = checksum(ctx, at); err != nil {
			return dir, err
		}
		c.sums[name] = sum
		c.bytes[sum] = f.size
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of[version] = c
	return dir, nil
}

func (l *library) content(version int) content {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.of[version]
}

func writeRandom(name string, size int64, seed byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.NewChaCha8([32]byte{seed}), size)
	return errors.Join(err, f.Close())
}

// push pushes a version of a model to the registry.
func (s *soak) push(ctx context.Context, version int, reference string) error {
	dir, err := s.library.write(ctx, version)
	defer os.RemoveAll(dir)
	if err != nil {
		return err
	}
	for {
		err := testbed.Run(ctx, s.region.Shoal, "push", dir, reference, "--plain-http", "--state", filepath.Join(s.dir, "state"))
		if err == nil {
			return nil
		}
		s.count("pushes that had to be repeated")
		if !pause(ctx, 0) {
			return fmt.Errorf("push of %s: %w", reference, err)
		}
	}
}
