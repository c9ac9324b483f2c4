package controlplane

import (
	"fmt"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestImagePullSecret: a member passes the logins for images on to its mirrors. The model does not
// wait for that Secret, and does not get its login.
func TestImagePullSecret(t *testing.T) {
	const engine = "private.test/team/engine:latest"
	r := newRegion(t)
	member := newMemberServer(t)
	r.put(folder, modelFiles(1, 1<<20))
	r.join("member-1", "", member)
	md := theSample(t, "one")
	md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	md.Spec.Targets.Clusters.PreloadConfig = &v1alpha1.PreloadConfig{
		Images: []v1alpha1.ContainerImage{"private.test/team/engine", "public.test/a:1"}, ImagePullSecret: "engine",
	}
	r.server.create(t, md)
	mirrorsGet := func(logins int, password string) {
		t.Helper()
		await(t, func() string {
			set, err := r.tracker.Desired(within(t), "", "", 0)
			if err != nil || len(set.Models) != 1 {
				return fmt.Sprint(set, err)
			}
			m := set.Models[0]
			if !slices.Contains(m.Images, engine) || m.Login == nil || m.Login.ACRInstance == "" ||
				len(m.ImageLogins) != logins || m.ImageLogins[engine].Password != password {
				return fmt.Sprintf("mirrors are told %+v", m)
			}
			return ""
		})
	}
	mirrorsGet(0, "")
	r.server.secret(t, "engine", "kubernetes.io/dockerconfigjson", map[string]string{".dockerconfigjson": `{"auths": {
		"private.test": {"username": "u", "password": "p"}, "other.test": {"username": "o", "password": "o"}}}`})
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", // spares the minute until the hub looks again
		"--patch", `{"spec":{"targets":{"clusters":{"preloadConfig":{"priority":1}}}}}`)
	mirrorsGet(1, "p")
	await(t, func() string {
		got := member.kubectl(t, "get", "secret", "-n", shoalNS, "-l", "shoal.dev/hub", "-o",
			`go-template={{range .items}}{{index .data ".dockerconfigjson" | base64decode}}{{end}}`)
		if got != `{"auths":{},"imageLogins":{"`+engine+`":{"username":"u","password":"p"}}}` {
			return "the member has " + got
		}
		return ""
	})
}
