//go:build !linux

package swarm

func setUnsentLimit(uintptr, int) {}

func setWakeBytes(uintptr, int) {}
