package modeluse

import (
	"os"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"
)

func TestAdaptersGetTheirBaseModel(t *testing.T) {
	example, err := os.ReadFile("../../../examples/adapters.yaml")
	if err != nil {
		t.Fatal(err)
	}
	const inCache = "/shoal/huggingface/models--o--m/"
	inBucket := plainFolder + "/" + Model{Kind: S3, Name: "bucket/m"}.ClaimName()
	for _, c := range []struct{ name, annotation, argument, base, path, wantBase, wantPath string }{
		{"nothing typed", "hf://o/m", "o/m", "", "", "o/m", inCache + "snapshots/{commit}"},
		{"served from the variable", "hf://o/m", "--model=$(SHOAL_MODEL)", "", "", "o/m", "/shoal/models/use-m-4e55db912a44f1e2"},
		{"a file of the model", "hf://o/m", "$(SHOAL_MODEL)/chat.jinja", "", "", "o/m", inCache + "snapshots/{commit}"},
		{"served from its path", "hf://o/m path=/model", "/model/", "", "", "o/m", "/model/"},
		{"online", "hf://o/m online=true", "o/m", "", "", "o/m", "o/m"},
		{"one of two", "hf://o/draft hf://o/m", "o/m", "o/m, u/m", "", "o/m, u/m", inCache + "snapshots/{commit}"},
		{"which of two?", "hf://o/draft hf://o/m", "o/m", "", "", "", ""},
		{"another base", "hf://o/m", "o/m", "o/other", "", "o/other", ""},
		{"a bucket", "s3://bucket/m", "$SHOAL_MODEL", "o/m", "", "o/m", inBucket},
		{"a variable as the path", "s3://bucket/m", "start.sh", "o/m", "$(SHOAL_MODEL)", "o/m", inBucket},
		{"the user's path", "hf://o/m", "o/m", "o/m", "/mine", "o/m", "/mine"},
		{"ModelScope by name", "modelscope://o/m", "o/m", "", "", "o/m", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var d appsv1.Deployment
			if err := yaml.UnmarshalStrict(example, &d); err != nil {
				t.Fatal(err)
			}
			models, err := Parse(c.annotation)
			if err != nil {
				t.Fatal(err)
			}
			spec := &d.Spec.Template.Spec
			got := spec.Volumes[0].CSI.VolumeAttributes
			spec.Containers[0].Args, got["baseModel"], got["baseModelPath"] = []string{c.argument}, c.base, c.path
			for range 2 { // the API server may call a webhook again
				warnings, err := Inject(spec, models)
				if err != nil || got["baseModel"] != c.wantBase || got["baseModelPath"] != c.wantPath || (warnings != nil) != (c.wantPath == "") {
					t.Fatalf("%v, %q, %v", got, warnings, err)
				}
			}
		})
	}
}
