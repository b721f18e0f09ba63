//go:build azurekms

package kms

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/fake"
	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azkeys"
	"go.step.sm/crypto/kms/uri"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/keystest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestAzureContractForReal makes keys in an Azure Key Vault; they are deleted by it or its administrator.
func TestAzureContractForReal(t *testing.T) {
	name := fromEnv(t, "CHANCERY_TEST_AZUREKMS", "azurekms:vault=NAME")
	keystest.Run(t, keystest.Config{Open: func(t *testing.T) keystest.Store { return openURI(t, name) }, Types: cloudTypes})
}

// What go.step.sm/crypto calls a key is what we take for a reference.
func TestAzureReferences(t *testing.T) {
	version := strings.Repeat("0a", 16)
	made := uri.New("azurekms", url.Values{"vault": {"my-vault"}, "name": {newName()}})
	made.RawQuery = url.Values{"version": {version}}.Encode()
	s := azureService{name: "my-vault"}
	if name, err := s.keyName(made.String()); err != nil || !strings.HasPrefix(name, "chancery-") {
		t.Errorf("%s: %q, %v", made, name, err)
	}
	for _, bad := range []string{strings.Replace(made.String(), "my-vault", "other", 1), strings.TrimSuffix(made.String(), version), "azurekms:name=web;vault=my-vault?version=" + version} {
		if _, err := s.keyName(bad); err == nil {
			t.Errorf("%s is taken for a key of ours", bad)
		}
	}
}

// keyVault answers the SDK's requests for signatures in memory.
type keyVault struct {
	key       crypto.Signer
	algorithm azkeys.SignatureAlgorithm
	throttle  int // so many requests
}

func (v *keyVault) Do(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	var in azkeys.SignParameters
	switch {
	case r.Header.Get("Authorization") == "":
		w.Header().Set("WWW-Authenticate", `Bearer authorization="https://login.test/tenant" resource="https://vault.test"`)
		w.WriteHeader(http.StatusUnauthorized)
	case v.throttle > 0:
		v.throttle--
		w.WriteHeader(http.StatusTooManyRequests)
	case json.NewDecoder(r.Body).Decode(&in) != nil, *in.Algorithm != v.algorithm, r.URL.Path != "/keys/k/1/sign":
		w.WriteHeader(http.StatusBadRequest)
	default:
		json.NewEncoder(w).Encode(azkeys.KeyOperationResult{Result: v.sign(in.Value)})
	}
	answer := w.Result()
	answer.Request = r
	return answer, nil
}

func (v *keyVault) sign(digest []byte) []byte {
	key, is := v.key.(*ecdsa.PrivateKey)
	if !is {
		return pkitest.Must(v.key.Sign(rand.Reader, digest, crypto.SHA256))
	}
	r, s, _ := ecdsa.Sign(rand.Reader, key, digest)
	size := key.Params().BitSize / 8
	return append(r.FillBytes(make([]byte, size)), s.FillBytes(make([]byte, size))...)
}

func TestAzureSignsAndReportsTheFirstThrottling(t *testing.T) {
	for algorithm, key := range map[azkeys.SignatureAlgorithm]crypto.Signer{
		"ES256": pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)),
		"ES384": pkitest.Must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader)),
		"RS256": pkitest.Must(rsa.GenerateKey(rand.Reader, 2048)),
	} {
		options := &azkeys.ClientOptions{ClientOptions: azcore.ClientOptions{Transport: &keyVault{key, algorithm, 1}}}
		s := azureSigner{key, pkitest.Must(azkeys.NewClient("https://a.vault.test", new(fake.TokenCredential), options)), "k", "1"}
		if err := keys.Check(s); !(azureService{}).throttled(err) {
			t.Errorf("%s, throttled: %v", algorithm, err)
		}
		if err := keys.Check(s); err != nil {
			t.Errorf("%s: %v", algorithm, err)
		}
	}
}
