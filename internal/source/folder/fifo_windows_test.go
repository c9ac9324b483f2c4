package folder

import "os"

// mkfifo creates a link to a folder. Windows has no named pipes in folders, and List rejects both
// for the same reason.
func mkfifo(name string) error { return os.Symlink("d", name) }
