package hub

import (
	"testing"

	"github.com/shoal-project/shoal/internal/builtin"
)

// TestReadingLogin: the password of shoal pull needs a packed image, only reads, and is no upload.
func TestReadingLogin(t *testing.T) {
	md := withoutRegistries(ownImage)
	md.Annotations, md.Status.BuiltInImage = map[string]string{builtin.UploadAnnotation: builtin.ReadingKeyOf("right")}, ownImage
	_, early := grantOf(md, "right")
	md.Status.Digest = image
	_, wrong := grantOf(md, "wrong")
	want := builtin.Grant{Reads: builtin.Version{Repository: "a/m", Tag: "v1"}}
	if grant, _ := grantOf(md, "right"); early || wrong || grant != want {
		t.Errorf("before the packing: %t; a wrong password: %t; %+v", early, wrong, grant)
	}
	o := observed{builtIn: builtInUse(md)}
	if describeBuiltIn(o, &md.Status); o.builtIn.uploadKey != "" || md.Status.Upload == nil {
		t.Errorf("%+v, %+v", o.builtIn, md.Status.Upload)
	}
}
