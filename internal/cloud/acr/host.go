package acr

import "regexp"

// Host is a parsed host name of ACR, such as models-registry-vpc.cn-shanghai.cr.aliyuncs.com.
type Host struct {
	// Instance is the name of an enterprise instance.
	Instance string
	// Personal is the ID (crpi-...) of a personal instance. Old personal instances share one host name per region; for
	// them, Instance and Personal are both empty.
	Personal string
	// Region is the region, such as cn-hangzhou.
	Region string
	// Network is "" for the internet, or "vpc". Shared host names also have "internal".
	Network string
	// International is true for shared host names that begin with registry-intl.
	International bool
}

var (
	enterpriseHost = regexp.MustCompile(`^([a-z0-9]+(?:-[a-z0-9]+)*)-registry(?:-(vpc))?\.([a-z0-9-]+)\.cr\.aliyuncs\.com$`)
	personalHost   = regexp.MustCompile(`^(crpi-[a-z0-9]+)(?:-(vpc))?\.([a-z0-9-]+)\.personal\.cr\.aliyuncs\.com$`)
	sharedHost     = regexp.MustCompile(`^registry(-intl)?(?:-(vpc|internal))?\.([a-z0-9-]+)\.aliyuncs\.com$`)
)

// ParseHost parses a host name without a port. ok is false if it is not ACR's.
func ParseHost(name string) (h Host, ok bool) {
	if m := enterpriseHost.FindStringSubmatch(name); m != nil {
		return Host{Instance: m[1], Network: m[2], Region: m[3]}, true
	}
	if m := personalHost.FindStringSubmatch(name); m != nil {
		return Host{Personal: m[1], Network: m[2], Region: m[3]}, true
	}
	if m := sharedHost.FindStringSubmatch(name); m != nil {
		return Host{International: m[1] != "", Network: m[2], Region: m[3]}, true
	}
	return Host{}, false
}

// String returns the host name.
func (h Host) String() string {
	network := ""
	if h.Network != "" {
		network = "-" + h.Network
	}
	switch {
	case h.Instance != "":
		return h.Instance + "-registry" + network + "." + h.Region + ".cr.aliyuncs.com"
	case h.Personal != "":
		return h.Personal + network + "." + h.Region + ".personal.cr.aliyuncs.com"
	case h.International:
		return "registry-intl" + network + "." + h.Region + ".aliyuncs.com"
	}
	return "registry" + network + "." + h.Region + ".aliyuncs.com"
}
