package cloud

import (
	"context"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"golang.org/x/oauth2"

	"github.com/shoal-project/shoal/internal/cloud/tokencache"
)

// Azure is the credential chain of Azure: a service principal in the environment, workload identity,
// the machine's managed identity, and the login of az. Its Keys have only a Token. The zero value is
// ready, and safe for concurrent use.
type Azure struct{ tokencache.Cache }

func (*Azure) configured(context.Context) bool {
	// Without all of these, the chain would go on to the machine's identity.
	isSet := func(name string) bool { return os.Getenv("AZURE_"+name) != "" }
	return isSet("TENANT_ID") && isSet("CLIENT_ID") && (isSet("FEDERATED_TOKEN_FILE") || isSet("CLIENT_SECRET"))
}

func (a *Azure) keys(ctx context.Context) (Keys, error) {
	return bearerKeys(ctx, &a.Cache, azureToken)
}

func azureToken(ctx context.Context) (*oauth2.Token, error) {
	chain, err := azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{
		ClientOptions: policy.ClientOptions{Transport: tokenClient()},
		// The operator names the authority. Asking Azure's public cloud about it fails in closed networks.
		DisableInstanceDiscovery: true,
	})
	if err != nil {
		return nil, err
	}
	token, err := chain.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{"https://storage.azure.com/.default"}})
	return &oauth2.Token{AccessToken: token.Token, Expiry: token.ExpiresOn}, err
}

func (*Azure) ownsBucketHost(host string) bool { return AzureAccount(host) != "" }

func (*Azure) advice() string {
	return `set AZURE_STORAGE_SAS_TOKEN, AZURE_STORAGE_KEY or AZURE_STORAGE_CONNECTION_STRING, or run "az login"`
}
