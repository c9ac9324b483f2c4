package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
)

// roleOfEKS is what EKS adds to the Pods of a ServiceAccount with a role. Here, the token is fixed, and STS is an imitation.
const roleOfEKS = `{spec: {template: {spec: {
  volumes: [{name: aws-iam-token, secret: {secretName: aws-iam-token}}],
  containers: [{name: controller, volumeMounts: [{name: aws-iam-token, mountPath: /eks}], env: [
    {name: AWS_ROLE_ARN, value: %q}, {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /eks/token},
    {name: AWS_ENDPOINT_URL_STS, value: %q}, {name: AWS_EC2_METADATA_DISABLED, value: "true"}]}]}}}}`

// TestBucketGuide follows docs/s3.md with its own files and commands. The bucket admits only the key of the role.
func TestBucketGuide(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	page, err := os.ReadFile(filepath.Join(root, "docs/s3.md"))
	must(t, err)
	block := func(with string) string {
		t.Helper()
		for _, m := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			if strings.Contains(m[1], with) {
				return m[1]
			}
		}
		t.Fatalf("docs/s3.md has no block with %s", with)
		return ""
	}
	u, model := newFirstUser(t, 3), newModel("in a bucket", 4<<20)
	model.reach = map[string]string{}
	store := s3test.New(s3test.Config{
		Regions: map[string]string{"acme-models": "eu-west-1"},
		Keys:    map[string]buckettest.Key{cloudtest.KeyID: {Secret: cloudtest.Secret, Token: cloudtest.Token}},
	})
	for name, content := range model.files {
		store.Put("acme-models", "qwen3-8b/v1/"+name, s3test.Bytes(content))
	}
	endpoint, sts := model.serve(t, "store", store), model.serve(t, "sts", &cloudtest.Server{Life: time.Hour})
	pool := u.cluster.Nodes[:2]
	for _, n := range pool {
		u.run("kubectl", "label", "node", n.Name, "pool=gpu")
	}
	u.follow([]string{"make build image", "ctr --namespace k8s.io images import bin/shoal-image.tar # on every node"})
	importReader(t, u.cluster.Nodes...)

	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "values.yaml"), []byte(block("cloudIdentity:")), 0o600))
	u.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, "--create-namespace", "--wait", room,
		"--values", filepath.Join(dir, "values.yaml"), "--set=hub.roles.endpoints={"+endpoint+"}")
	role := u.run("kubectl", "--namespace", shoalNS, "get", "serviceaccount", "shoal-controller",
		`--output=jsonpath={.metadata.annotations.eks\.amazonaws\.com/role-arn}`)
	u.expect(role, "role/shoal-read")
	u.run("kubectl", "--namespace", shoalNS, "create", "secret", "generic", "aws-iam-token", "--from-literal=token=pod-token")
	u.run("kubectl", "--namespace", shoalNS, "patch", "deployment/shoal-controller", "--patch", "---\n"+fmt.Sprintf(roleOfEKS, role, sts))
	u.run("kubectl", "--namespace", shoalNS, "rollout", "status", "deployment/shoal-controller", "--timeout=3m")

	here := strings.NewReplacer("s3: {", fmt.Sprintf("s3: {endpoint: %q, ", endpoint), "nodeCount: 50", fmt.Sprint("nodeCount: ", len(pool)))
	object := here.Replace(block("kind: ModelDistribution"))
	must(t, os.WriteFile(filepath.Join(dir, "model.yaml"), []byte(object), 0o600))
	u.run("/bin/sh", "-ec", "cd "+dir+"\n"+block("kubectl apply"))
	if nodes := u.nodesOf("qwen3-8b-v1"); len(nodes) != len(pool) {
		t.Errorf("the pool has %d nodes, and these have the model: %+v", len(pool), nodes)
	}
	u.expect(block("claimName"), "qwen3-8b-v1")
	model.reads(t, u.client, reader("in-the-pool", pool[0].Name, claim("qwen3-8b-v1")))

	u.run("kubectl", "delete", "pod/in-the-pool", "mdist/qwen3-8b-v1")
	u.run("/bin/sh", "-ec", "AWS_ENDPOINT_URL="+endpoint+" "+strings.Replace(block("--in-cluster"), "shoal distribute", "bin/shoal distribute", 1))
	u.run("kubectl", "wait", "--for=condition=Preloaded", "mdist/qwen3-8b-v1", "--timeout=3m")
	model.reads(t, u.client, reader("outside", u.cluster.Nodes[2].Name, claim("qwen3-8b-v1")))
}
