//go:build !linux

package csi

// Only Linux has SELinux.

func (*Labels) labelFolders() error        { return nil }
func (*Labels) labelModels([]string) error { return nil }
