package acr

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// Error says why there are no temporary credentials, and what to do.
type Error struct {
	// Instance and Region are those of the Config.
	Instance, Region string
	// Status and Code are the OpenAPI's answer. Status is 0 if there was none. Alibaba Cloud's support needs the
	// RequestID.
	Status          int
	Code, RequestID string
	// Identity says where the keys came from (Keys.From). It is empty if there were no keys.
	Identity string
	Err      error
}

// Error implements error.
func (e *Error) Error() string {
	text := fmt.Sprintf("ACR instance %s in %s gives no temporary credentials: %s", e.Instance, e.Region, e.advice())
	if e.Code != "" {
		text += " (" + e.Code
		if e.RequestID != "" {
			text += ", request " + e.RequestID
		}
		text += ")"
	}
	return text
}

// Unwrap returns the cause. It is nil if the OpenAPI answered with an error; see Status and Code.
func (e *Error) Unwrap() error { return e.Err }

// Refused reports whether somebody has to change keys, permissions or configuration before another request can succeed.
func (e *Error) Refused() bool {
	return e.Code != "" && !e.transient()
}

// NoKeys reports whether this process has no role and no keys for Alibaba Cloud.
func (e *Error) NoKeys() bool { return e.Identity == "" }

// transient reports whether the failure may be temporary.
func (e *Error) transient() bool {
	return e.Identity != "" && (e.Status == 0 || e.Status >= 500 || e.Status == http.StatusTooManyRequests || strings.HasPrefix(e.Code, "Throttling") ||
		strings.HasPrefix(e.Code, "ServiceUnavailable") || strings.HasPrefix(e.Code, "InternalError"))
}

// advice says what to do about the error. It relies on Code rather than Status, because services use different statuses
// for the same code. It does not quote the service's message, which may contain the request.
func (e *Error) advice() string {
	code := strings.ToLower(e.Code)
	starts := func(prefix string) bool { return strings.HasPrefix(code, prefix) }
	switch {
	case e.Identity == "":
		return fmt.Sprintf("no Alibaba Cloud keys: set ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET (the chart reads them from the Secret shoal-alibaba-cloud), or give the pod a role (RRSA) or the ECS instance a RAM role: %v", e.Err)
	case e.Status == 0:
		return fmt.Sprintf("the OpenAPI does not answer; check the endpoint (cr-vpc.%s.aliyuncs.com inside a VPC) and the network: %v", e.Region, e.Err)
	case starts("forbidden"), starts("nopermission"), starts("notauthorized"):
		return fmt.Sprintf("the keys from %s may not do that; allow the action cr:GetAuthorizationToken in a RAM policy", e.Identity)
	case starts("invalidaccesskeyid"):
		return fmt.Sprintf("the access key from %s does not exist or is disabled; give another one", e.Identity)
	case starts("signaturedoesnotmatch"), starts("incompletesignature"):
		return fmt.Sprintf("the access key's secret from %s is wrong; set it again", e.Identity)
	case starts("invalidsecuritytoken"), starts("missingsecuritytoken"):
		return fmt.Sprintf("the security token from %s has expired or does not belong to the access key; get a new one", e.Identity)
	case starts("invalidtimestamp"), starts("signaturenonceused"):
		return "the request counts as old; set this machine's clock"
	case starts("instance_not_exist"), starts("instancenotexist"), starts("instance_not_found"):
		return "the instance is not there; check instanceId and region"
	case e.transient():
		return fmt.Sprintf("the OpenAPI fails or limits the rate (status %d); it is asked again", e.Status)
	}
	return fmt.Sprintf("the OpenAPI refuses with status %d; look the code up in the API's documentation", e.Status)
}

// RemedyNeeds answers problem.NeedsOf.
func (e *Error) RemedyNeeds() problem.Needs {
	if e.Identity == "" {
		return problem.Helm
	}
	return 0
}
