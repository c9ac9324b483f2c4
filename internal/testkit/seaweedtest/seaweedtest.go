// Package seaweedtest configures the real SeaweedFS for tests. make test-thirdparty installs it.
package seaweedtest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/ports"
)

// Args returns the arguments of a server that listens only on loopback, and its port for S3. The
// server creates sockets in its working folder.
func Args(t *testing.T, accessKey, secretKey string) (args []string, port string) {
	t.Helper()
	config := filepath.Join(t.TempDir(), "s3.json")
	login := fmt.Appendf(nil, `{"identities": [{"name": "test", "actions": ["Admin"],
		"credentials": [{"accessKey": %q, "secretKey": %q}]}]}`, accessKey, secretKey)
	if err := os.WriteFile(config, login, 0o600); err != nil {
		t.Fatal(err)
	}
	port = ports.Port(t)
	args = []string{
		"-logtostderr", "server", "-ip=127.0.0.1", "-master.telemetry=false", "-dir=" + t.TempDir(),
		"-master.volumeSizeLimitMB=1024", "-volume.max=32", "-filer.localSocket=filer.sock",
		"-s3", "-s3.port=" + port, "-s3.config=" + config, "-s3.localSocket=s3.sock",
		"-s3.port.iceberg=0",
	}
	for _, part := range []string{"-master", "-volume", "-filer", "-s3"} {
		grpc := ports.Port(t)
		args = append(args, part+".port.grpc="+grpc)
		if part != "-s3" {
			args = append(args, part+".port="+ports.Port(t))
		}
		t.Cleanup(func() { os.Remove("/tmp/seaweedfs" + part + "-grpc-" + grpc + ".sock") })
	}
	return args, port
}
