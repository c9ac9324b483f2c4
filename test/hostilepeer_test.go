package test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/tls"
	encoding "encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// evil is a hostile peer with a valid certificate. It claims to have all pieces, and then attacks the nodes that connect to it. It
// implements the BitTorrent protocol itself (BEP 3, and HaveAll of BEP 6).
type evil struct {
	r      *region
	attack func(e *evil, c *evilConn) // runs after the handshake until the connection ends
	name   string
	ip     string
	addr   string
	bundle *certs.Bundle            // for the swarm
	layers map[[20]byte]model.Layer // by info hash
	stop   func()
	tasks  sync.WaitGroup

	conns atomic.Int64 // connections so far
	sent  atomic.Int64 // bytes of blocks
}

// evilConn is a connection after the handshake.
type evilConn struct {
	net.Conn
	ctx   context.Context
	in    *bufio.Reader
	layer model.Layer
}

// evil starts the i-th hostile peer. It has its own IP address, because nodes ban IP addresses. It announces every layer of image,
// which was pushed as tag. In the swarm, it uses a certificate of role; "" means that of a node. With dial, it also connects to the
// nodes; attacks that send requests need this.
func (r *region) evil(i int, image *model.Image, tag, role string, dial bool, attack func(*evil, *evilConn)) *evil {
	t := r.t
	t.Helper()
	name, ip := fmt.Sprintf("evil-%d", i), fmt.Sprintf("127.0.0.%d", 100+i)
	node := "node/" + name
	swarm, err := certs.Load(r.issue(cmp.Or(role, node)))
	if err != nil {
		t.Fatal(err)
	}
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	track, err := r.Client(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	e := &evil{r: r, attack: attack, name: name, ip: ip, addr: l.Addr().String(), bundle: swarm, layers: map[[20]byte]model.Layer{}}
	repo := openRepository(t, r.reference(tag))
	for _, layer := range image.Layers {
		hashes, err := model.FetchHashLayer(wait.Context(t), repo, layer)
		if err != nil {
			t.Fatal(err)
		}
		e.layers[infoHash(layer, hashes)] = layer
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	secure := tls.NewListener(l, swarm.Server(certs.Node, certs.Mirror))
	e.tasks.Go(func() { e.accept(ctx, secure) })
	e.tasks.Go(func() { e.announce(ctx, track, dial) })
	e.stop = sync.OnceFunc(func() {
		cancel()
		l.Close()
		e.tasks.Wait()
		track.Close()
	})
	t.Cleanup(e.stop)
	return e
}

// infoHash returns the SHA-1 of the info dictionary that nodes compute for a layer (package swarm).
func infoHash(l model.Layer, hashes model.HashLayer) [20]byte {
	length := model.PieceLength(l.Size)
	var pieces bytes.Buffer
	for _, h := range hashes.Pieces(length, l.Size) {
		pieces.Write(h[:20])
	}
	name := wire.Key{Digest: l.Digest, Root: l.Root}.String()
	return sha1.Sum(fmt.Appendf(nil, "d6:lengthi%de4:name%d:%s12:piece lengthi%de6:pieces%d:%se",
		l.Size, len(name), name, length, pieces.Len(), pieces.Bytes()))
}

// announce repeatedly tells the tracker that this peer has all pieces.
func (e *evil) announce(ctx context.Context, track *client.Client, dial bool) {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	for {
		for hash, l := range e.layers {
			reply, err := track.Announce(ctx, wire.Key{Digest: l.Digest, Root: l.Root}, wire.Announce{
				Node: e.name, Addr: e.addr, Size: l.Size, Complete: true,
			})
			if err != nil || !dial {
				continue
			}
			for _, p := range reply.Peers {
				e.tasks.Go(func() { e.dial(ctx, p.Addr, hash) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (e *evil) accept(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		e.tasks.Go(func() { e.talk(ctx, conn, [20]byte{}) })
	}
}

func (e *evil) dial(ctx context.Context, addr string, hash [20]byte) {
	d := tls.Dialer{NetDialer: &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(e.ip)}}, Config: e.bundle.Client(certs.Node)}
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err == nil {
		e.talk(ctx, conn, hash)
	}
}

// talk does the handshake and attacks. hash is zero if the other side has connected.
func (e *evil) talk(ctx context.Context, conn net.Conn, hash [20]byte) {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	in := bufio.NewReader(conn)
	begins := hash != [20]byte{}
	if begins && e.hello(conn, hash) != nil {
		return
	}
	var theirs [68]byte
	if _, err := io.ReadFull(in, theirs[:]); err != nil {
		return
	}
	copy(hash[:], theirs[28:48])
	layer, ok := e.layers[hash]
	if !ok || (!begins && e.hello(conn, hash) != nil) {
		return
	}
	e.conns.Add(1)
	c := &evilConn{conn, ctx, in, layer}
	if c.send(haveAll, nil) == nil && c.send(unchoke, nil) == nil {
		e.attack(e, c)
	}
}

func (e *evil) hello(conn net.Conn, hash [20]byte) error {
	b := append([]byte("\x13BitTorrent protocol\x00\x00\x00\x00\x00\x00\x00\x04"), hash[:]...) // the fast extension
	b = fmt.Appendf(b, "-EV0000-%012d", rand.Int64N(1e12))
	_, err := conn.Write(b)
	return err
}

// Types of messages in BEP 3 and BEP 6.
const (
	unchoke    = 1
	interested = 2
	have       = 4
	bitfield   = 5
	askBlock   = 6
	piece      = 7
	haveAll    = 14
	extended   = 20
)

func (c *evilConn) send(id byte, payload []byte) error {
	b := encoding.BigEndian.AppendUint32(nil, uint32(1+len(payload)))
	_, err := c.Write(append(append(b, id), payload...))
	return err
}

// next returns the next request: piece, begin and length.
func (c *evilConn) next() (r [3]uint32, err error) {
	for {
		var head [4]byte
		if _, err := io.ReadFull(c.in, head[:]); err != nil {
			return r, err
		}
		n := encoding.BigEndian.Uint32(head[:])
		if n == 0 {
			continue
		}
		if n > 1<<22 {
			return r, errors.New("a long message")
		}
		body := make([]byte, n)
		if _, err := io.ReadFull(c.in, body); err != nil {
			return r, err
		}
		if body[0] == askBlock && n == 13 {
			for i := range r {
				r[i] = encoding.BigEndian.Uint32(body[1+4*i:])
			}
			return r, nil
		}
	}
}

func pieceHeader(r [3]uint32) []byte {
	return encoding.BigEndian.AppendUint32(encoding.BigEndian.AppendUint32(nil, r[0]), r[1])
}

// garbage answers requests with random bytes.
func garbage(e *evil, c *evilConn) {
	for {
		r, err := c.next()
		if err != nil {
			return
		}
		block := make([]byte, r[2])
		for i := range block {
			block[i] = byte(rand.Int())
		}
		if c.send(piece, append(pieceHeader(r), block...)) != nil {
			return
		}
		e.sent.Add(int64(len(block)))
	}
}

// silent does not answer requests.
func silent(_ *evil, c *evilConn) {
	for {
		if _, err := c.next(); err != nil {
			return
		}
	}
}

// trickle answers the first request with one byte per second.
func trickle(e *evil, c *evilConn) {
	r, err := c.next()
	if err != nil {
		return
	}
	head := encoding.BigEndian.AppendUint32(nil, 9+r[2])
	if _, err := c.Write(append(append(head, piece), pieceHeader(r)...)); err != nil {
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for range r[2] {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		if _, err := c.Write([]byte{0}); err != nil {
			return
		}
		e.sent.Add(1)
	}
}

// unasked sends blocks that nobody has requested, so that it looks like a useful peer.
func unasked(_ *evil, c *evilConn) {
	for i := range uint32(model.NumPieces(c.layer.Size)) {
		if c.send(piece, append(pieceHeader([3]uint32{i}), make([]byte, 64<<10)...)) != nil {
			return
		}
	}
}

// flood requests random blocks as fast as it can, and reads none of them.
func flood(_ *evil, c *evilConn) {
	if c.send(interested, nil) != nil {
		return
	}
	pieces := uint32(model.NumPieces(c.layer.Size))
	var batch []byte
	for {
		batch = batch[:0]
		for range 1000 {
			batch = encoding.BigEndian.AppendUint32(batch, 13)
			batch = append(batch, askBlock)
			batch = encoding.BigEndian.AppendUint32(batch, rand.Uint32N(pieces))
			batch = encoding.BigEndian.AppendUint32(batch, 64<<10*rand.Uint32N(8))
			batch = encoding.BigEndian.AppendUint32(batch, 64<<10)
		}
		if _, err := c.Write(batch); err != nil {
			return
		}
	}
}

// malformed sends a wrong message, and another one on each connection.
func malformed(e *evil, c *evilConn) {
	u32 := func(ns ...uint32) (b []byte) {
		for _, n := range ns {
			b = encoding.BigEndian.AppendUint32(b, n)
		}
		return b
	}
	tricks := []func() error{
		func() error { _, err := c.Write(u32(0xffffffff)); return err },                                       // a message of 4 GiB
		func() error { return c.send(99, []byte("what")) },                                                    // an unknown one
		func() error { return c.send(have, u32(1<<31)) },                                                      // a piece that does not exist
		func() error { return c.send(bitfield, bytes.Repeat([]byte{0xff}, 1<<16)) },                           // too long, and too late
		func() error { return c.send(askBlock, u32(1<<30, 0, 1<<30)) },                                        // after the end of the layer
		func() error { return c.send(piece, u32(0, 0)) },                                                      // not requested
		func() error { return c.send(piece, append(u32(1<<30, 1<<30), make([]byte, 1<<17)...)) },              // not requested, and too large
		func() error { return c.send(extended, append([]byte{0}, bytes.Repeat([]byte("d1:ad"), 10_000)...)) }, // deeply nested bencode
		func() error { return c.send(extended, []byte("\x00d1:m99999999999:")) },                              // a long string
		func() error { return c.send(interested, []byte("with more")) },                                       // too long
		func() error { _, err := c.Write([]byte{0, 0}); return err },                                          // incomplete
	}
	if tricks[int(e.conns.Load())%len(tricks)]() != nil {
		return
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(c.in, 1<<20)) // until the node closes the connection
}
