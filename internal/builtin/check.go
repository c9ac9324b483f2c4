package builtin

import (
	"context"
	"net/http"
	"net/url"
)

// CheckPath is where the registry sends a Report. A POST with ?code= frees what a Report has listed.
const CheckPath = "/shoal/v1/check"

// CheckCommand prints the Report, if Shoal has its usual namespace.
const CheckCommand = "kubectl exec -n shoal-system " + Pod + " -- /shoal registry check"

// Report says whether the registry's images are whole, and what it keeps besides them.
type Report struct {
	// Images are all tags that the registry can find. Freeing takes nothing from them.
	Images []CheckedImage `json:"images"`
	// Kept is data that seems unused, but for which the registry has no proof of that.
	Kept []KeptData `json:"kept"`
	// Code stands for exactly this data. It is "" if there is none, or if there are Unlisted tags.
	Code string `json:"code,omitempty"`
	// Unlisted are tags that exist, although the store's lists lack them.
	Unlisted []string `json:"unlisted,omitempty"`
}

// CheckedImage is a tag whose manifests were read, and whose blobs were looked up.
type CheckedImage struct {
	// Name is REPOSITORY:TAG.
	Name string `json:"name"`
	// Damage says what is missing, or is "".
	Damage string `json:"damage,omitempty"`
}

// KeptData is a part of Report.Kept. A blob of several repositories counts for the first one.
type KeptData struct {
	// Repository is "" for the blobs of no known repository.
	Repository string `json:"repository"`
	Bytes      int64  `json:"bytes"`
}

// Check asks the registry for a Report. That changes no image, and may take minutes.
func (c *Client) Check(ctx context.Context) (report Report, err error) {
	err = c.ask(ctx, http.MethodGet, CheckPath, &report)
	return report, err
}

// Free deletes the data of a Report.Code, and returns it. It fails if the code is no longer that
// of the kept data.
func (c *Client) Free(ctx context.Context, code string) (freed []KeptData, err error) {
	err = c.ask(ctx, http.MethodPost, CheckPath+"?code="+url.QueryEscape(code), &freed)
	return freed, err
}
