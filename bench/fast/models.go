package main

import (
	"context"
	"fmt"

	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

// shape is the size of a model in bytes, and the number of its files.
type shape struct {
	size  int64
	files int
}

// modelImage is a model of random bytes, in a folder and in the registry.
type modelImage struct {
	shape
	name string // of the model, and of its repository
	dir  string
	sums map[string]string // sha256 by file
}

// tinyModel makes a node open its connections before anything is measured.
var tinyModel = shape{1 << 10, 1}

// pushed returns a model that the registry has.
func (s *suite) pushed(ctx context.Context, of shape) (m *modelImage, err error) {
	if m := s.model[of]; m != nil {
		return m, nil
	}
	m = &modelImage{shape: of, name: fmt.Sprintf("model-%d-%d", of.size, of.files)}
	m.dir = s.path("models", m.name)
	if m.sums, err = sample.Make(ctx, m.dir, of.size, of.files, byte(len(s.model))); err != nil {
		return nil, err
	}
	s.model[of] = m
	return m, s.place.Output(ctx, nil, s.subjects[0].shoal, "push", m.dir, m.reference(s.registry))
}

func (m *modelImage) reference(registry string) string { return registry + "/" + m.name + ":v1" }

func (m *modelImage) gib() float64 { return float64(m.size) / (1 << 30) }
