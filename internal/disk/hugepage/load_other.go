//go:build !linux

package hugepage

import "os"

func load(*os.File, int64) outcome { return gotSmall }
