package attest

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/smallstep/pkcs7"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Account is the AWS account of the instances.
const Account = "111122223333"

var regionKey = sync.OnceValue(func() *rsa.PrivateKey { return pkitest.Must(rsa.GenerateKey(rand.Reader, 2048)) })

// Region returns a test certificate in the place of one of AWS's.
func Region(t testing.TB) *pkitest.CA {
	return pkitest.New(t, "test region", nil, func(s *pkitest.Spec) { s.Key = regionKey() })
}

// Instance returns the signed identity document of an instance that has just started, with some fields replaced.
func Instance(signer *pkitest.CA, fields map[string]any) []byte {
	doc := map[string]any{
		"accountId": Account, "region": "eu-west-1", "instanceId": "i-0123456789abcdef0", "imageId": "ami-1",
		"pendingTime": time.Now().UTC().Format(time.RFC3339), "billingProducts": nil, "version": "2017-09-30",
	}
	maps.Copy(doc, fields)
	signed := pkitest.Must(pkcs7.NewSignedData(pkitest.Must(json.MarshalIndent(doc, "", "  "))))
	signed.SetDigestAlgorithm(pkcs7.OIDDigestAlgorithmSHA256)
	if err := signed.AddSigner(signer.Cert, signer.Key, pkcs7.SignerInfoConfig{}); err != nil {
		panic(err)
	}
	return pkitest.Must(signed.Finish())
}

// Metadata serves a signed document by IMDSv2 on loopback, and points the process at it until the test ends.
func Metadata(t testing.TB, signed []byte) {
	mux := http.NewServeMux()
	token := rand.Text()
	mux.HandleFunc("PUT /latest/api/token", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-aws-ec2-metadata-token-ttl-seconds") == "" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		fmt.Fprint(w, token)
	})
	mux.HandleFunc("GET /latest/dynamic/instance-identity/rsa2048", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-aws-ec2-metadata-token") != token {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		for line := range slices.Chunk(signed, 57) {
			fmt.Fprintln(w, base64.StdEncoding.EncodeToString(line))
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
}
