package azure

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/azuretest"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// suiteWith returns the suite for a Secret with one field.
func suiteWith(name, value string) buckettest.Suite[azuretest.Blob, model.File] {
	return buckettest.Suite[azuretest.Blob, model.File]{
		Scheme: "az", ListRight: "SAS: List", GetRight: "SAS: Read", ErrChanged: source.ErrChanged,
		NewServer: func(c buckettest.Config) buckettest.Server[azuretest.Blob] {
			return &azuretest.Server{Faults: c.Faults}
		},
		NewObject: azuretest.Bytes,
		NewSource: func(t *testing.T, c buckettest.Client) buckettest.Source[model.File] {
			cfg := Config{Account: azuretest.Account, Endpoint: c.Endpoint, Config: bucket.Config{
				Bucket: c.Bucket, Path: c.Path,
				Options: remote.Options{ReadAhead: c.ReadAhead, RangeBytes: c.RangeBytes, Stall: c.Stall, Retry: c.Retry},
			}}
			if c.KeyID != "" {
				cfg.Login = func() (Login, error) { return FromSecret(map[string][]byte{name: []byte(value)}) }
			}
			s, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(s.Close)
			return s
		},
	}
}

var withKey, withSAS = suiteWith(keyName, azuretest.Key), suiteWith(sasName, azuretest.SAS)

func TestNames(t *testing.T) {
	t.Run("key", withKey.Names)
	t.Run("SAS", withSAS.Names)
}

func TestOverFaults(t *testing.T) { withKey.OverFaults(t) }

func TestChange(t *testing.T) { withKey.Change(t) }

// TestErrors also shows that no error contains the SAS.
func TestErrors(t *testing.T) {
	type failure = buckettest.Failure[azuretest.Blob]
	refuse := func(method string, status int, code, want string) failure {
		return failure{
			Fault: buckettest.Only(method, "", buckettest.Forever, buckettest.Refuse(status, code)),
			Want:  []string{buckettest.Bucket, want, code},
		}
	}
	link := azuretest.Blob{Content: []byte("../a"), Metadata: "<is_symlink>true</is_symlink>"}
	withSAS.Errors(t, map[string]failure{
		"missing bucket": {Client: func(c *buckettest.Client) { c.Bucket = "other" }, Want: []string{"other/", "no such container"}},
		"link":           {Object: &link, Want: []string{buckettest.Bucket, "symbolic link"}},
		"archived":       refuse("GET", 409, "BlobArchived", "rehydrate"),
		"firewall":       refuse("HEAD", 403, "AuthorizationFailure", "firewall"),
		"another server": refuse("GET", 200, "", "check the endpoint"),
	})
}

func TestFoldersAndChecksums(t *testing.T) {
	store := new(azuretest.Server)
	for name, b := range map[string]azuretest.Blob{
		"a": {Metadata: "<hdi_isfolder>true</hdi_isfolder>"},
		"b": {Metadata: "<x>1</x><Hdi_isfolder>True</Hdi_isfolder>"},
		"c": azuretest.Bytes(nil),
		"d": {Content: []byte("x"), ETag: "0x1"},
	} {
		store.Put(buckettest.Bucket, "m/v1/"+name, b)
	}
	files, err := withKey.NewSource(t, buckettest.NewClient(buckettest.Serve(t, store))).List(wait.Context(t))
	if len(files) != 2 || files[0].Checksum != "md5:d41d8cd98f00b204e9800998ecf8427e" || files[1].Checksum != `etag:"0x1"` {
		t.Errorf("%v, %v", files, err)
	}
}

func TestFromURL(t *testing.T) {
	const (
		short, web        = "az://models/a b", "https://shoal.blob.core.windows.net/models/a%20b"
		account, key, sas = accountName + "=shoal ", keyName + "=" + azuretest.Key, sasName + "=?" + azuretest.SAS
		connection        = connectionName + "=AccountName=shoal;AccountKey=" + azuretest.Key
		public            = "https://shoal.blob.core.windows.net"
	)
	store := new(azuretest.Server)
	store.Put("models", "a b/c", azuretest.Bytes(nil))
	for name, c := range map[string]struct{ url, env, endpoint, problem string }{
		"key":               {short, account + key, public, ""},
		"SAS":               {short, account + sas, public, ""},
		"connection string": {short, connection, public, ""},
		"another cloud":     {short, connection + ";EndpointSuffix=core.test;", "https://shoal.blob.core.test", ""},
		"its SAS":           {short, connectionName + "=BlobEndpoint=" + public + "/;SharedAccessSignature=" + azuretest.SAS, public, ""},
		"endpoint":          {short, connection + " AZURE_STORAGE_SERVICE_ENDPOINT=http://store.test", "http://store.test", ""},
		"web":               {web, key, public, ""},
		"web with SAS":      {web + "?" + azuretest.SAS, "", public, ""},
		"unescaped SAS":     {web + "?sig=THE-+SIGNATURE=", "", public, ""},

		"no account":      {short, key, "", "set " + accountName},
		"no login":        {short, account, "", "az login"},
		"another account": {web, accountName + "=other " + sas, "", "az login"},
		"key as account":  {short, accountName + "=THE-KEY", "", "lower-case"},
		"wrong key":       {web, keyName + "=AAAA", "", "does not accept"},
		"damaged key":     {web, keyName + "=THE-KEY", "", "base64"},
		"damaged string":  {web, connection + ";THE-KEY", "", "part 3"},
		"SAS in the path": {short + "?" + azuretest.SAS, account, "", sasName},
		"cut by a shell":  {web + "?sv=1", "", "", "quote it"},
		"expired":         {web + "?se=2020-01-01T00:00:00Z&" + azuretest.SAS, "", "", "expired at 2020"},
		"SAS of a blob":   {web + "?sr=b&sig=THE-", "", "", "for the container"},
		"no container":    {public + "?" + azuretest.SAS, "", "", "CONTAINER"},
		"wrong escape":    {web + "%?" + azuretest.SAS, "", "", "%25"},
	} {
		t.Run(name, func(t *testing.T) {
			cloudtest.Start(t, "")
			for entry := range strings.FieldsSeq(c.env) {
				name, value, _ := strings.Cut(entry, "=")
				t.Setenv(name, value)
			}
			s, err := FromURL(c.url, Config{Transport: cloudtest.Transport(t, store)})
			if err == nil {
				_, err = s.List(wait.Context(t))
			}
			if c.problem != "" {
				buckettest.Explained(t, err, c.problem)
			} else if err != nil || s.String() != short+"/ at "+c.endpoint {
				t.Errorf("%v, %v", s, err)
			}
		})
	}
}

// Azure has several answers for an anonymous request to a private container.
func TestRoleAfterRefusal(t *testing.T) {
	cloudtest.Start(t, "managed identity")
	for status, code := range map[int]string{404: "ResourceNotFound", 409: "PublicAccessNotPermitted"} {
		store := &azuretest.Server{Faults: func(r *http.Request) (f buckettest.Fault) {
			if r.Header.Get("Authorization") == "" {
				f = buckettest.Refuse(status, code)
			}
			return f
		}}
		store.Put("models", "a", azuretest.Bytes(nil))
		s, err := FromURL("https://shoal.blob.core.windows.net/models", Config{Transport: cloudtest.Transport(t, store)})
		if err == nil {
			_, err = s.List(wait.Context(t))
		}
		if err != nil {
			t.Error(err)
		}
	}
}

// Order, spaces, lines and quotes do not change a connection string.
func TestConnectionStringForms(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	for seed := range byte(200) {
		key := buckettest.Noise(seed, 1+random.IntN(64))
		parts := []string{"AccountName=shoal", pick("AccountKey=", "accountkey = ") + base64.StdEncoding.EncodeToString(key), "Other=1"}
		random.Shuffle(len(parts), func(i, k int) { parts[i], parts[k] = parts[k], parts[i] })
		quote := pick("", `"`)
		text := pick("", "\ufeff") + quote + strings.Join(parts, pick(";", "; ", ";\r\n")) + pick("", ";") + quote + pick("", "\n")
		login, err := FromSecret(map[string][]byte{connectionName: []byte(text)})
		if err != nil || login.account != "shoal" || !bytes.Equal(login.key, key) {
			t.Fatalf("%q: %v", text, err)
		}
	}
}

func FuzzLogin(f *testing.F) {
	f.Add("AccountName=shoal;EndpointSuffix=core.test", "https://shoal.blob.core.windows.net/models")
	f.Add("BlobEndpoint=http://[", "https://shoal.blob.core.windows.net/%")
	f.Fuzz(func(t *testing.T, text, address string) {
		const secret = "THE-SECRET"
		login, err := FromSecret(map[string][]byte{connectionName: []byte(text + ";SharedAccessSignature=sig=" + secret)})
		var cfg Config
		_, urlErr := cfg.setWebURL(address+"?sig="+secret, login)
		if shown := fmt.Sprint(login, err, cfg, urlErr); strings.Contains(shown, secret) && !strings.Contains(text+address, "THE") {
			t.Error(shown)
		}
	})
}

func FuzzListing(f *testing.F) {
	seed := []byte(`<EnumerationResults><Blobs><Blob><Name Encoded="true">a%EF%BF%BF</Name>
<Properties><ResourceType>directory</ResourceType></Properties></Blob></Blobs><NextMarker/></EnumerationResults>`)
	if objects, _, err := parseListing(seed); len(objects) != 1 || objects[0].Key != "a\uffff/" {
		f.Errorf("%v, %v", objects, err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, raw []byte) {
		objects, _, _ := parseListing(raw)
		for _, o := range objects {
			if o.Size < 0 {
				t.Error(o)
			}
		}
	})
}

func TestLinksAndEncodings(t *testing.T) { suiteWith(keyName, azuretest.Key).LinksAndEncodings(t) }
