package disk

import (
	"errors"
	"io/fs"
	"syscall"
)

// CannotLock reports whether an error of flock means that the file system has no locks. Lustre
// answers ENOSYS, and NFS without its lock daemon ENOLCK.
func CannotLock(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.ENOLCK)
}

// CannotChmod reports whether an error of chmod means that the file system decides the modes itself.
// CIFS refuses all but the owner of the mount, and many FUSE drivers lack the call.
func CannotChmod(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission)
}
