package cloud

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/smithy-go/logging"

	"github.com/shoal-project/shoal/internal/egress"
)

// AWS is the credential chain of AWS: the environment, IRSA, profiles, Pod Identity, and the role of
// the machine. The zero value is ready, and safe for concurrent use.
type AWS struct {
	once   sync.Once
	config aws.Config
	err    error
}

const (
	// requestTime limits a request for credentials. The SDK has no limit, and shares one request among
	// all callers: one that hangs would block them forever.
	requestTime = 10 * time.Second
	// renewBefore keeps credentials from expiring on their way, or because of a slow clock.
	renewBefore = 5 * time.Minute
)

// load reads the environment and the profiles. It sends no request.
func (a *AWS) load(ctx context.Context) (aws.Config, error) {
	a.once.Do(func() {
		// The SDK needs this type to apply AWS_CA_BUNDLE. Its errors name a proxy that fails.
		client := awshttp.NewBuildableClient().WithTimeout(requestTime).
			WithTransportOptions(func(t *http.Transport) { egress.Follow(t) })
		a.config, a.err = config.LoadDefaultConfig(context.WithoutCancel(ctx),
			config.WithDefaultRegion("us-east-1"),             // STS needs one
			config.WithDefaultsMode(aws.DefaultsModeStandard), // "auto" asks the metadata service
			config.WithLogger(logging.Nop{}),
			config.WithHTTPClient(client),
			config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
			config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) {
				o.ExpiryWindow = renewBefore
			}))
	})
	return a.config, a.err
}

// Profile returns the region and the endpoint that belong to the credentials. Both may be empty.
func (a *AWS) Profile(ctx context.Context) (region, endpoint string) {
	cfg, _ := a.load(ctx) // keys reports the error; a public bucket needs no profile
	return cfg.Region, aws.ToString(cfg.BaseEndpoint)
}

func (a *AWS) configured(ctx context.Context) bool {
	cfg, err := a.load(ctx)
	return err != nil || !aws.IsCredentialsProvider(cfg.Credentials, (*ec2rolecreds.Provider)(nil))
}

func (a *AWS) keys(ctx context.Context) (Keys, error) {
	cfg, err := a.load(ctx)
	if err != nil {
		return Keys{}, err
	}
	c, err := cfg.Credentials.Retrieve(ctx)
	return Keys{ID: c.AccessKeyID, Secret: c.SecretAccessKey, Token: c.SessionToken, From: c.Source}, err
}

func (*AWS) ownsBucketHost(host string) bool { return s3Host.MatchString(host) }

func (*AWS) advice() string {
	return "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a profile or role of AWS"
}
