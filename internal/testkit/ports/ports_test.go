package ports

import (
	"net"
	"runtime"
	"testing"
)

func TestReserve(t *testing.T) {
	next := func(fromPair int) int {
		t.Helper()
		reserved, err := reserve(t.Context(), 1, fromPair)
		if err != nil {
			t.Fatal(err)
		}
		return reserved[0]
	}
	port := next(0)
	pair := (port - first) / 2
	runtime.GC()
	if next(pair) == port {
		t.Fatalf("port %d was reserved twice", port)
	}

	server, err := new(net.ListenConfig).Listen(t.Context(), "tcp", loopback(port))
	if err != nil {
		t.Fatalf("the owner cannot use its port: %v", err)
	}
	defer server.Close()
	for _, guard := range guards.all { // now the server looks like that of another program
		guard.Close()
	}
	if next(pair) == port {
		t.Errorf("port %d was reserved although a server listens on it", port)
	}
}
