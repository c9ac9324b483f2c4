package cloud

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ecr"
	"github.com/aws/smithy-go"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// ECRLogin returns a new temporary login for a registry of Amazon ECR, and none for other hosts. It
// is an auth.CredentialFunc. A client keeps its login until the registry refuses it, so there is no
// cache here. The error is a *registry.LoginError.
//
// The login is valid for all registries that the role can use: send it only by verified HTTPS.
func (a *AWS) ECRLogin(ctx context.Context, host string) (auth.Credential, error) {
	parts := ecrHost.FindStringSubmatch(strings.ToLower(host))
	if parts == nil {
		return auth.EmptyCredential, nil
	}
	dualStack, fips, region := parts[1] == "-", parts[2] != "", parts[3]
	login, err := a.requestECRLogin(ctx, func(o *ecr.Options) {
		o.Region = region
		if fips && o.BaseEndpoint == nil {
			o.EndpointOptions.UseFIPSEndpoint = aws.FIPSEndpointStateEnabled
		}
		if dualStack && o.BaseEndpoint == nil {
			o.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
		}
	})
	if err != nil {
		return auth.EmptyCredential, &registry.LoginError{Err: ecrError{err}}
	}
	return login, nil
}

// ecrError says why ECR gave no login. It does not unwrap: a timeout of the SDK must not look like the
// end of the caller's context.
type ecrError struct{ cause error }

// RemedyNeeds answers problem.NeedsOf.
func (ecrError) RemedyNeeds() problem.Needs { return problem.Helm }

// Error implements error.
func (e ecrError) Error() string {
	return fmt.Sprintf("ECR gives no login; use a profile or role that may call ecr:GetAuthorizationToken "+
		"(for Shoal's Pods: the Helm value cloudIdentity), or give a login for the registry: %v", e.cause)
}

// Refused reports whether the role lacks rights. The mirror does not treat that as an outage, during
// which it would keep serving the role's images.
func (e ecrError) Refused() bool {
	answer, ok := errors.AsType[smithy.APIError](e.cause)
	return ok && strings.HasPrefix(answer.ErrorCode(), "AccessDenied")
}

func (a *AWS) requestECRLogin(ctx context.Context, options func(*ecr.Options)) (auth.Credential, error) {
	cfg, err := a.load(ctx)
	if err != nil {
		return auth.EmptyCredential, err
	}
	answer, err := ecr.NewFromConfig(cfg, options).GetAuthorizationToken(ctx, nil)
	if err != nil {
		return auth.EmptyCredential, err
	}
	for _, data := range answer.AuthorizationData {
		pair, err := base64.StdEncoding.DecodeString(aws.ToString(data.AuthorizationToken))
		if user, password, ok := strings.Cut(string(pair), ":"); err == nil && ok {
			return auth.Credential{Username: user, Password: password}, nil
		}
	}
	return auth.EmptyCredential, errors.New("its answer has no token")
}

// UserLogins finds the logins of a command's user: those of docker's configuration, and otherwise
// temporary ones for ECR. They are for registries that are reached by verified HTTPS.
func UserLogins() (registry.Logins, error) {
	docker, err := registry.DockerLogins()
	if err != nil {
		return nil, err
	}
	var chain AWS
	return func(ctx context.Context, host, repository string) (auth.Credential, error) {
		if found, err := docker(ctx, host, repository); err != nil || found != auth.EmptyCredential {
			return found, err
		}
		return chain.ECRLogin(ctx, host)
	}, nil
}
