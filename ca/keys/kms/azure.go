//go:build azurekms

package kms

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azkeys"
	"go.step.sm/crypto/kms/apiv1"
	"go.step.sm/crypto/kms/azurekms"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/text"
)

// azureService is the service for Azure Key Vault. It creates and finds keys with go.step.sm/crypto, and signs and
// deletes with the Azure SDK directly.
type azureService struct {
	vault  *azurekms.KeyVault
	client *azkeys.Client
	name   string // of the vault
}

func openAzure(ctx context.Context, u *URI) (service, error) {
	name := strings.ToLower(u.attrs["vault"])
	uri := "azurekms:vault=" + name
	if u.attrs["hsm"] == "true" {
		uri += "?hsm=true"
	}
	vault, err := azurekms.New(ctx, apiv1.Options{URI: uri})
	if err != nil {
		return nil, err
	}
	credential, err := azidentity.NewDefaultAzureCredential(nil)
	if err != nil {
		return nil, err
	}
	client, err := azkeys.NewClient("https://"+name+".vault.azure.net/", credential, nil)
	if err != nil {
		return nil, err
	}
	return azureService{vault, client, name}, nil
}

func (s azureService) create(_ context.Context, kt ca.KeyType) (string, error) {
	request := &apiv1.CreateKeyRequest{Name: "azurekms:vault=" + s.name + ";name=" + newName()}
	switch kt {
	case ca.P256:
		request.SignatureAlgorithm = apiv1.ECDSAWithSHA256
	case ca.P384:
		request.SignatureAlgorithm = apiv1.ECDSAWithSHA384
	default:
		request.SignatureAlgorithm = apiv1.SHA256WithRSA
		request.Bits = 3072
	}
	made, err := s.vault.CreateKey(request)
	if err != nil {
		return "", err
	}
	_, err = s.keyName(made.Name)
	return made.Name, err
}

// azureRef matches the name that go.step.sm/crypto gives a key: azurekms:name=chancery-HEX;vault=VAULT?version=HEX.
var azureRef = text.NewPattern(`^azurekms:name=(chancery-[0-9a-f]{32});vault=([A-Za-z0-9-]{3,24})\?version=[0-9a-f]{32}$`)

// keyName returns the key's name in a reference, which must be for this service's vault.
func (s azureService) keyName(ref string) (string, error) {
	m := azureRef.FindStringSubmatch(ref)
	if m == nil || !strings.EqualFold(m[2], s.name) {
		return "", elsewhere("azurekms:name=NAME;vault=" + s.name + "?version=HEX")
	}
	return m[1], nil
}

func (s azureService) open(_ context.Context, ref string) (crypto.Signer, error) {
	name, err := s.keyName(ref)
	if err != nil {
		return nil, err
	}
	key, err := s.vault.CreateSigner(&apiv1.CreateSignerRequest{SigningKey: ref})
	if err != nil {
		return nil, azureGone(err)
	}
	_, version, _ := strings.Cut(ref, "?version=")
	return azureSigner{key, s.client, name, version}, nil
}

// azureSigner signs without retrying a throttled request (HTTP 429), which it leaves to the pacer. The libraries would
// repeat such a request until the health check fails.
type azureSigner struct {
	crypto.Signer
	client        *azkeys.Client
	name, version string
}

// Sign signs a digest in the vault. It converts an ECDSA signature from the JWS form to ASN.1.
func (s azureSigner) Sign(_ io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	family := "RS"
	if _, is := s.Public().(*ecdsa.PublicKey); is {
		family = "ES"
	} else if _, is := opts.(*rsa.PSSOptions); is {
		family = "PS"
	}
	algorithm := azkeys.SignatureAlgorithm(family + strings.TrimPrefix(opts.HashFunc().String(), "SHA-"))
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	ctx = policy.WithRetryOptions(ctx, policy.RetryOptions{StatusCodes: []int{408, 500, 502, 503, 504}})
	signed, err := s.client.Sign(ctx, s.name, s.version, azkeys.SignParameters{Algorithm: &algorithm, Value: digest}, nil)
	if err != nil || family != "ES" {
		return signed.Result, err
	}
	half := len(signed.Result) / 2 // r and s, as in RFC 7518, section 3.4
	if half != len(digest) {
		return nil, fmt.Errorf("the %s signature has %d bytes", algorithm, len(signed.Result))
	}
	return asn1.Marshal([]*big.Int{new(big.Int).SetBytes(signed.Result[:half]), new(big.Int).SetBytes(signed.Result[half:])})
}

func (s azureService) destroy(ctx context.Context, ref string) error {
	name, err := s.keyName(ref)
	if err != nil {
		return err
	}
	_, err = s.client.DeleteKey(ctx, name, nil)
	return azureGone(err)
}

// azureGone marks the error for a missing key as keys.ErrNotFound.
func azureGone(err error) error {
	if answer, ok := errors.AsType[*azcore.ResponseError](err); ok && answer.StatusCode == http.StatusNotFound {
		return fmt.Errorf("%w: %w", keys.ErrNotFound, err)
	}
	return err
}

func (azureService) throttled(err error) bool {
	answer, ok := errors.AsType[*azcore.ResponseError](err)
	return ok && answer.StatusCode == http.StatusTooManyRequests
}

func (azureService) Close() error { return nil }
