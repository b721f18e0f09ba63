//go:build azurekms

package kms

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/fake"
	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azkeys"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAzureOutageIsNoQuota(t *testing.T) {
	t.Parallel()
	vault := &keyVault{key: pkitest.NewKey(), algorithm: "ES256"}
	var mock mockState
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case mock.failing.Load():
			http.Error(w, overloaded, http.StatusServiceUnavailable)
		case mock.throttling.Load():
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			answer := pkitest.Must(vault.Do(r))
			maps.Copy(w.Header(), answer.Header)
			w.WriteHeader(answer.StatusCode)
			io.Copy(w, answer.Body)
		}
	}))
	defer server.Close()
	client := pkitest.Must(azkeys.NewClient(server.URL, new(fake.TokenCredential), &azkeys.ClientOptions{
		ClientOptions: azcore.ClientOptions{Transport: server.Client()}, DisableChallengeResourceVerification: true,
	}))
	testOutage(t, azureService{}, azureSigner{vault.key, client, "k", "1"}, &mock, server.Close)
}
