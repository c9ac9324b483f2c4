//go:build unix

package folder

import (
	"io/fs"
	"syscall"
)

func identityOf(info fs.FileInfo) identity {
	id := identity{Size: info.Size(), MTime: info.ModTime().UnixNano()}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		id.Inode = st.Ino
		id.CTime = changeTime(st)
	}
	return id
}
