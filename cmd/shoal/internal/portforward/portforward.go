// Package portforward connects to a port of a Pod through the API server and the kubelet, as kubectl port-forward does.
// `shoal distribute` reaches the built-in registry in this way, because it works wherever a kubeconfig does.
//
// Each connection has a tunnel of its own, so one that breaks or stalls does not affect the others.
package portforward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/klog/v2"
	"k8s.io/streaming/pkg/httpstream"
)

// dialTimeout is how long the API server may take to open a tunnel.
const dialTimeout = 30 * time.Second

// Dialer connects to one port of one Pod.
type Dialer struct {
	config *rest.Config
	url    *url.URL
	port   int
}

// New returns a Dialer. It sends no request.
func New(config *rest.Config, namespace, pod string, port int) (*Dialer, error) {
	core, err := typedcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	at := core.RESTClient().Post().Namespace(namespace).Resource("pods").Name(pod).SubResource("portforward").URL()
	return &Dialer{config: config, url: at, port: port}, nil
}

// Dial opens a connection. If nothing listens in the Pod, its first read fails.
func (d *Dialer) Dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	opened := make(chan result)
	go func() { // client-go's dialers take no context
		conn, err := d.open()
		select {
		case opened <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				conn.Close()
			}
		}
	}()
	select {
	case r := <-opened:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (d *Dialer) open() (net.Conn, error) {
	tunnel, err := d.openTunnel()
	if err != nil {
		return nil, fmt.Errorf("port-forward: %w", err)
	}
	// The kubelet connects when it has a stream for errors and one for data with the same ID.
	var data httpstream.Stream
	for _, kind := range []string{corev1.StreamTypeError, corev1.StreamTypeData} {
		header := http.Header{}
		header.Set(corev1.StreamType, kind)
		header.Set(corev1.PortHeader, strconv.Itoa(d.port))
		header.Set(corev1.PortForwardRequestIDHeader, "0")
		if data, err = tunnel.CreateStream(header); err != nil {
			return nil, errors.Join(fmt.Errorf("port-forward: %w", err), tunnel.Close())
		}
		if kind == corev1.StreamTypeError {
			go discard(data)
		}
	}
	return relay(tunnel, data), nil
}

// discard reads a stream until its tunnel is closed. An unread message would block the other stream.
func discard(stream httpstream.Stream) { _, _ = io.Copy(io.Discard, stream) }

// openTunnel uses WebSocket, which proxies pass on. Before Kubernetes 1.31, only SPDY works.
func (d *Dialer) openTunnel() (httpstream.Connection, error) {
	websocket, err := portforward.NewSPDYOverWebsocketDialerForStreamingWithLogger(klog.Logger{}, d.url, d.config)
	if err != nil {
		return nil, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(d.config)
	if err != nil {
		return nil, err
	}
	old := spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, d.url)
	tunnel, _, err := websocket.Dial(portforward.PortForwardProtocolV1Name)
	if httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err) {
		tunnel, _, err = old.Dial(portforward.PortForwardProtocolV1Name)
	}
	return tunnel, err
}

// relay returns a connection with deadlines, which streams lack. The tunnel ends with it.
func relay(tunnel httpstream.Connection, data httpstream.Stream) net.Conn {
	ours, theirs := net.Pipe()
	end := func() {
		theirs.Close()
		_ = tunnel.Close() // the connection is gone either way
	}
	go func() {
		defer end()
		_, _ = io.Copy(data, theirs)
	}()
	go func() {
		defer end()
		_, _ = io.Copy(theirs, data)
	}()
	return pipeConn{ours}
}

// pipeConn reports a broken connection with the error of a socket, after which callers try again.
type pipeConn struct{ net.Conn }

// Write implements net.Conn.
func (c pipeConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, io.ErrClosedPipe) {
		err = &net.OpError{Op: "write", Net: "port-forward", Err: net.ErrClosed}
	}
	return n, err
}
