package modeluse

import "testing"

func TestSpellingsOfTheSharedEndpoint(t *testing.T) {
	const service = "http://shoal-endpoint.shoal-system.svc"
	for _, c := range []struct {
		address, shared string
		want            bool
	}{
		{service, service, true},
		{service + ":80/", service, true},
		{"http://shoal-endpoint.shoal-system", service, true},
		{"http://Shoal-Endpoint.shoal-system.svc.cluster.local/", service, true},
		{"shoal-endpoint.shoal-system.svc.cluster.local.:443", "https://shoal-endpoint.shoal-system.svc", true},
		{"https://models.example.com/", "https://models.example.com", true},
		{"http://shoal-endpoint", service, false},
		{"http://shoal-endpoint.other.svc", service, false},
		{service + ".example.com", service, false},
		{service + ":8080", service, false},
		{service + "/other", service, false},
		{"https://models.example.svc", "https://models.example", false},
		{"", service, false},
		{"", "", false},
	} {
		if got := IsSharedEndpoint(c.address, c.shared); got != c.want {
			t.Errorf("IsSharedEndpoint(%q, %q) = %v", c.address, c.shared, got)
		}
	}
}
