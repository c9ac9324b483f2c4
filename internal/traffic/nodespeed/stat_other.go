//go:build !linux

package nodespeed

func diskStat(string) string { return "" }
