package main

import (
	"encoding/binary"
	"os"

	"golang.org/x/sys/unix"
)

// This file serves a FUSE file system whose root is a single file. The numbers and the layouts of the
// messages are those of protocol 7.31 in Linux's header linux/fuse.h.

type opcode uint32

const (
	opForget    opcode = 2
	opGetattr   opcode = 3
	opOpen      opcode = 14
	opRead      opcode = 15
	opWrite     opcode = 16
	opFsync     opcode = 20
	opInit      opcode = 26
	opInterrupt opcode = 36
)

const (
	inHeaderSize, outHeaderSize, writeInSize = 40, 16, 40
	maxWrite                                 = 1 << 20
	// Without asyncDirectIO, a write that is held would stop all other requests of the loop device.
	bigWrites, asyncDirectIO, maxPages = 1 << 5, 1 << 15, 1 << 22
	openDirectIO                       = 1
)

type initOut struct {
	Major, Minor, MaxReadahead, Flags  uint32
	MaxBackground, CongestionThreshold uint16
	MaxWrite, TimeGranularity          uint32
	MaxPages                           uint16
	_                                  [34]byte
}

type attrOut struct {
	ValidSeconds, _, Inode, Size uint64
	_                            [44]byte
	Mode, Links                  uint32
	_                            [20]byte
}

type openOut struct {
	Handle   uint64
	Flags, _ uint32
}

type writeOut struct{ Size, _ uint32 }

// request is a message from the kernel that needs a reply.
type request struct {
	conn *os.File
	id   uint64
}

// reply sends an error, or else the body.
func reply[T initOut | attrOut | openOut | writeOut | []byte](r request, errno unix.Errno, body T) {
	order := binary.NativeEndian
	out := make([]byte, outHeaderSize)
	if errno == 0 {
		out, _ = binary.Append(out, order, body) // it can encode each T
	}
	order.PutUint32(out, uint32(len(out)))
	order.PutUint32(out[4:], -uint32(errno))
	order.PutUint64(out[8:], r.id)
	_, _ = r.conn.Write(out) // fails if nobody waits for it any more
}

// serveFile passes reads, writes and flushes of the file to d, until the connection ends.
func serveFile(conn *os.File, size int64, d *device) error {
	order := binary.NativeEndian
	message := make([]byte, inHeaderSize+writeInSize+maxWrite)
	for {
		if _, err := conn.Read(message); err != nil {
			return err
		}
		r, body := request{conn, order.Uint64(message[8:])}, message[inHeaderSize:]
		off, n := int64(order.Uint64(body[8:])), order.Uint32(body[16:]) // of a read or write
		switch opcode(order.Uint32(message[4:])) {
		case opInit:
			reply(r, 0, initOut{
				Major: 7, Minor: 31, Flags: bigWrites | asyncDirectIO | maxPages,
				MaxBackground: 4096, CongestionThreshold: 4096,
				MaxWrite: maxWrite, MaxPages: uint16(maxWrite / os.Getpagesize()),
			})
		case opGetattr:
			reply(r, 0, attrOut{ValidSeconds: 1 << 20, Inode: 1, Size: uint64(size), Mode: unix.S_IFREG | 0o600, Links: 1})
		case opOpen:
			reply(r, 0, openOut{Flags: openDirectIO})
		case opRead:
			reply(r, d.read(message[:n], off), message[:n])
		case opWrite:
			d.write(write{body[writeInSize:][:n], off, func(errno unix.Errno) { reply(r, errno, writeOut{Size: n}) }})
		case opFsync:
			d.write(write{done: func(errno unix.Errno) { reply(r, errno, []byte{}) }})
		case opForget, opInterrupt: // these have no reply
		default:
			reply(r, unix.ENOSYS, []byte{})
		}
	}
}
