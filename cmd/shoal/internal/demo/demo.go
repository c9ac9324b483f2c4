//go:build linux

// Package demo delivers a model to several nodes on this machine, to show how Shoal works. The command shoal demo runs it.
//
// It starts the real program for the tracker, the mirror and each node, as separate processes on loopback addresses:
//
//	generated model -> registry (in this process, with a limited uplink) -> mirror -> nodes
//
// Then it delivers a second version in which one file is different. It measures how many bytes leave the registry, and compares
// every file on every node with the original.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/docker/go-units"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/tracker/client"
)

// Config says what the demo delivers, and to how many nodes.
type Config struct {
	Nodes     int    // 1 to 200
	Size      int64  // bytes of the generated model
	Uplink    int64  // limit of the bytes per second that leave the registry; 0: no limit
	Model     string // folder of a model to deliver instead of a generated one
	Dir       string // folder to work in, which is kept; "": a temporary folder
	JSON      bool   // print one JSON object to Out, and everything else to Err
	Plaintext bool   // no TLS between the processes
	Open      bool   // show the web page in a browser, and end only with the context
	Out, Err  io.Writer
}

// demo is one run.
type demo struct {
	cfg     Config
	out     io.Writer // for the progress and the tables
	dir     string
	sent    sentBytes
	host    string // address of the registry
	repo    *registry.Repository
	tracker *client.Client
	names   []string // of the nodes
	procs   []*process
}

// Run runs the demo. It returns an error if a file on a node differs from the original.
func Run(ctx context.Context, cfg Config) (err error) {
	if cfg.Nodes < 1 || cfg.Nodes > 200 {
		return errors.New("--nodes: want 1 to 200, because each node needs its own address 127.0.0.x")
	}
	d := &demo{cfg: cfg, out: cfg.Out, dir: cfg.Dir}
	if cfg.JSON {
		d.out = cfg.Err
	}
	if d.dir == "" {
		d.dir, err = os.MkdirTemp("", "shoal-demo-")
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, disk.RemoveTree(d.dir)) }()
	}
	files, err := d.prepareModel(ctx)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	var group errgroup.Group
	defer func() {
		d.stopAll()
		stop()
		err = errors.Join(err, group.Wait())
	}()
	if err := d.startRegistry(ctx, &group); err != nil {
		return err
	}
	if err := d.startRegion(ctx); err != nil {
		return err
	}
	if cfg.Open {
		if err := d.openPage(ctx, &group); err != nil {
			return err
		}
	}
	v1, err := d.deliver(ctx, files, "v1", nil)
	if err != nil {
		return err
	}
	if err := changeModel(files, cfg.Model == "", cfg.Size); err != nil {
		return err
	}
	v2, err := d.deliver(ctx, files, "v2", v1.image.Layers)
	if err != nil {
		return err
	}
	if err := d.report(v1, v2); err != nil || !cfg.Open {
		return err
	}
	fmt.Fprintln(cfg.Err, "The page stays until you press ^C.")
	<-ctx.Done()
	return nil
}

// prepareModel creates the model in a folder of the demo, or copies the user's, and returns the folder.
func (d *demo) prepareModel(ctx context.Context) (files string, err error) {
	size := d.cfg.Size
	if d.cfg.Model != "" {
		size, err = dirSize(d.cfg.Model)
		if err != nil {
			return "", err
		}
	}
	// The model is stored in its folder, in the registry, in the mirror, and on each node. The second version needs an eighth
	// more, because one of eight files changes.
	if err := checkSpace(d.dir, size*int64(d.cfg.Nodes+3)*9/8); err != nil {
		return "", err
	}
	files = filepath.Join(d.dir, "model")
	if d.cfg.Model != "" {
		return files, copyModel(ctx, d.cfg.Model, files)
	}
	fmt.Fprintf(d.out, "generating a model of %s\n", units.BytesSize(float64(size)))
	return files, writeModel(ctx, files, size)
}
