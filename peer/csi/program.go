package csi

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/disk"
)

// programName is the only file in the volume of a Program.
const programName = "shoal"

// Program is an inline volume with Shoal's static program. Sidecars run it in the images of users. It is no secret, so
// every Pod may mount it.
type Program struct {
	// File is the program, and Dir gets a copy. Dir is among the models, so that Mounts can show it.
	File, Dir string

	mu       sync.Mutex
	isCopied bool
}

// provide copies the program once in each run of the peer. That also replaces a copy that a loss of power has damaged,
// so it needs no sync. Running sidecars keep the file that they have opened.
func (p *Program) provide() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := filepath.Join(p.Dir, programName)
	if _, err := os.Stat(name); err == nil && p.isCopied {
		return nil
	}
	if err := errors.Join(os.MkdirAll(p.Dir, 0o755), os.Chmod(p.Dir, 0o755), disk.RemoveUnfinished(p.Dir)); err != nil {
		return err
	}
	from, err := os.Open(p.File)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.CreateTemp(p.Dir, disk.TempPrefix)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	if err := errors.Join(err, to.Chmod(0o555), to.Close()); err != nil {
		return errors.Join(err, os.Remove(to.Name()))
	}
	err = os.Rename(to.Name(), name)
	p.isCopied = err == nil
	return err
}

func (d *Driver) publishProgram(v Volume) (*csi.NodePublishVolumeResponse, error) {
	program := d.cfg.Program
	if program == nil {
		return nil, status.Error(codes.Unavailable, "this node does not provide Shoal's program: run the Pod on another one")
	}
	err := program.provide()
	if _, errShown := os.Stat(filepath.Join(v.Target, programName)); err == nil && errShown != nil {
		d.labelModel(program.Dir)
		err = d.cfg.Mounts.Mount(program.Dir, v.Target)
	}
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "Shoal's program cannot be mounted: %v", err)
	}
	return &csi.NodePublishVolumeResponse{}, nil
}
