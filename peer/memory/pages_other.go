//go:build !linux

package memory

import (
	"errors"
	"os"
)

type span struct{ off, n int64 }

var errPlatform = errors.New("the page cache can be measured on Linux only")

func bytesInMemory(*os.File, int64, int64) (int64, error) { return 0, errPlatform }
func missingSpans(*os.File, int64, int64) ([]span, error) { return nil, errPlatform }
func dropPages(*os.File) error                            { return errPlatform }
func deactivate(*os.File, int64, int64) error             { return errPlatform }
func stopReadAhead(*os.File)                              {}
