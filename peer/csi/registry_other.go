//go:build !linux

package csi

import "errors"

func mountWritable(string, string) error { return errors.ErrUnsupported }
