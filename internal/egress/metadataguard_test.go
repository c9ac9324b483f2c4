package egress

import (
	"errors"
	"testing"
)

// TestControl opens no connection. e2e.TestGovernedCluster checks the clients, with a mock.
func TestControl(t *testing.T) {
	for address, refused := range map[string]bool{
		"169.254.169.254:80":           true,
		"[::ffff:169.254.169.254]:443": true,
		"100.100.100.200:80":           true,
		"[fd00:ec2::254%eth0]:80":      true,
		"100.118.28.50:443":            false, // an internal endpoint of OSS
		"127.0.0.1:9000":               false,
		"169.254.20.10:3128":           false, // a proxy on each node
	} {
		if err := RefuseMetadata("tcp", address, nil); errors.Is(err, ErrMetadataService) != refused || (err != nil) != refused {
			t.Errorf("%s: %v", address, err)
		}
	}
}
