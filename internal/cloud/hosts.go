package cloud

import (
	"regexp"
	"strings"
)

// Customers run their own servers below amazonaws.com and aliyuncs.com: machines, load balancers and
// functions. So these patterns match whole names, and only a region where a region belongs.
const (
	awsRegion = `[a-z]{2}(?:-[a-z]+)+-\d+`
	awsDomain = `\.amazonaws\.com(?:\.cn)?`
	ossRegion = `[a-z]{2}-[a-z0-9-]+` // also with -internal
	httpsPort = `(?::443)?$`
)

var (
	s3Host = regexp.MustCompile(`^(?:[a-z0-9.-]+\.)?s3(?:-fips|-accelerate)?(?:\.dualstack)?` +
		`(?:[.-]` + awsRegion + `)?` + awsDomain + httpsPort)
	ossHost = regexp.MustCompile(`^[a-z0-9-]+\.` +
		`(?:oss-` + ossRegion + `|oss-accelerate(?:-overseas)?|` + ossRegion + `\.oss)` +
		`\.aliyuncs\.com` + httpsPort)
	gcsHost   = regexp.MustCompile(`^storage\.(?:[a-z0-9-]+\.rep\.)?googleapis\.com` + httpsPort)
	azureHost = regexp.MustCompile(`^([a-z0-9]{3,24})(?:-secondary)?\.` +
		`(?:blob\.core\.(?:windows\.net|chinacloudapi\.cn|usgovcloudapi\.net)|z\d+\.blob\.storage\.azure\.net)` + httpsPort)
	// ecrHost has the form of awslabs/amazon-ecr-credential-helper, ecr-login/api/client.go. The names
	// with dkr-ecr also have IPv6 addresses.
	ecrHost = regexp.MustCompile(`^\d{12}\.dkr([.-])ecr(-fips)?\.(` + awsRegion + `)` +
		`(?:` + awsDomain + `|\.on\.aws|\.on\.amazonwebservices\.com\.cn)` + httpsPort)
)

// IsECR reports whether HOST[:PORT] is a private registry of Amazon ECR.
func IsECR(host string) bool { return ecrHost.MatchString(strings.ToLower(host)) }

// AzureAccount returns the storage account whose blobs Azure serves at HOST[:PORT], or "".
func AzureAccount(host string) string {
	if found := azureHost.FindStringSubmatch(strings.ToLower(host)); found != nil {
		return found[1]
	}
	return ""
}
