package upload

import (
	"cmp"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func useBBR(socket syscall.RawConn) (err error) {
	closed := socket.Control(func(fd uintptr) {
		err = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
	})
	return cmp.Or(closed, err)
}

// queuedBytes returns how many written bytes the other side has not acknowledged.
func queuedBytes(socket syscall.RawConn) (queued int64) {
	_ = socket.Control(func(fd uintptr) { // a closed socket has none
		if n, err := unix.IoctlGetUint32(int(fd), unix.SIOCOUTQ); err == nil {
			queued = int64(n)
		}
	})
	return queued
}

func statsOf(socket syscall.RawConn) (stats socketStats) {
	micros := func(n uint64) time.Duration { return time.Duration(n) * time.Microsecond }
	_ = socket.Control(func(fd uintptr) { // a closed socket has none
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			stats = socketStats{
				roundTrip: micros(uint64(info.Min_rtt)), busy: micros(info.Busy_time),
				ownBufferFull: micros(info.Sndbuf_limited), otherBufferFull: micros(info.Rwnd_limited),
				sent: int64(info.Bytes_sent), repeated: int64(info.Bytes_retrans),
			}
		}
	})
	return stats
}
