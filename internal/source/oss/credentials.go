package oss

import (
	"os"
	"time"

	sdk "github.com/aliyun/aliyun-oss-go-sdk/oss"

	"github.com/shoal-project/shoal/internal/source/bucket"
)

// Credentials are an access key of a user, or a temporary one of STS.
type Credentials = bucket.Credentials

// names are the field names used by ACK's OSS volumes, STS responses, Fluid, and the SDK.
var names = bucket.Names{
	Pairs: []bucket.Pair{
		{ID: "akId", Secret: "akSecret"},
		{ID: "AccessKeyId", Secret: "AccessKeySecret"},
		{ID: "fs.oss.accessKeyId", Secret: "fs.oss.accessKeySecret"},
		{ID: "OSS_ACCESS_KEY_ID", Secret: "OSS_ACCESS_KEY_SECRET"},
	},
	Tokens:      []string{"SecurityToken", "fs.oss.securityToken", "OSS_SESSION_TOKEN"},
	Expirations: []string{"Expiration"},
}

// FromSecret reads the credentials in a Kubernetes Secret. If there are none, the *bucket.CredentialsError lists the
// fields that were expected.
func FromSecret(data map[string][]byte) (Credentials, error) { return names.FromSecret(data) }

// FromEnv reads the credentials from the environment variables OSS_ACCESS_KEY_ID,
// OSS_ACCESS_KEY_SECRET and, for STS, OSS_SESSION_TOKEN. The error is a *bucket.CredentialsError.
func FromEnv() (Credentials, error) {
	c := Credentials{
		AccessKeyID:     os.Getenv("OSS_ACCESS_KEY_ID"),
		AccessKeySecret: os.Getenv("OSS_ACCESS_KEY_SECRET"),
		SecurityToken:   os.Getenv("OSS_SESSION_TOKEN"),
	}
	if c.AccessKeyID == "" || c.AccessKeySecret == "" {
		return Credentials{}, &bucket.CredentialsError{Reason: "set OSS_ACCESS_KEY_ID and OSS_ACCESS_KEY_SECRET in the environment, and OSS_SESSION_TOKEN for those of STS"}
	}
	return c, nil
}

// provider passes credentials to the SDK, which calls it before each request.
type provider struct {
	get func() (Credentials, error)
}

// GetCredentialsE implements the SDK's CredentialsProviderE.
func (p provider) GetCredentialsE() (sdk.Credentials, error) {
	c, err := p.get()
	if err == nil {
		err = c.Check(time.Now())
	}
	return signer{c}, err
}

// GetCredentials implements the SDK's CredentialsProvider. The SDK calls GetCredentialsE instead.
func (p provider) GetCredentials() sdk.Credentials {
	c, _ := p.GetCredentialsE()
	return c
}

// signer implements the SDK's Credentials.
type signer struct{ Credentials }

// GetAccessKeyID, GetAccessKeySecret and GetSecurityToken implement the SDK's Credentials.
func (s signer) GetAccessKeyID() string     { return s.AccessKeyID }
func (s signer) GetAccessKeySecret() string { return s.AccessKeySecret }
func (s signer) GetSecurityToken() string   { return s.SecurityToken }
