// Package manifests reads manifests from upstreams, and remembers which account may read which manifest or blob. Package
// mirror calls it for requests and for desired models, packages access and fill for permissions.
//
// A manifest is returned only after its digest was checked, and only to an account to which upstream has sent it. Upstream
// is asked again after a minute. While it does not answer, its last answer applies, also after a restart. The size of all
// files is limited.
package manifests
