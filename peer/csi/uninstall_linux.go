package csi

import (
	"context"
	"errors"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// ServeUnmounts runs a driver that only unmounts, until ctx ends. It is for a node from which Shoal is being
// uninstalled. models is the folder of models.
func ServeUnmounts(ctx context.Context, kubeletDir, models string) error {
	d, err := New(Config{KubeletDir: kubeletDir, NodeName: "leaving", Node: leavingNode{}, Mounts: &BindMounts{models: models}})
	if err != nil {
		return err
	}
	return d.Run(ctx)
}

// leavingNode is a Node that accepts no more volumes.
type leavingNode struct{}

func (leavingNode) RequestVolume(context.Context, Volume) (bool, error) {
	return true, errors.New("no more models are mounted on this node, because Shoal is being uninstalled from it: run the Pod on another one")
}

func (leavingNode) AwaitVolume(context.Context, string) (string, error) {
	return "", errors.New("the volume was not requested")
}

func (leavingNode) MakeCache(context.Context, string, string, clientcache.Cache) (string, error) {
	return "", errors.New("the volume was not requested")
}

func (leavingNode) NoteAnswer(Volume, error)               {}
func (leavingNode) VolumeProgress(string) Progress         { return Progress{} }
func (leavingNode) ReleaseVolume(string) error             { return nil }
func (leavingNode) RestoreVolumes(map[string]string) error { return nil }
