//go:build awskms

package kms

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/chancery-project/chancery/ca/keys/keystest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAWSOutageIsNoQuota(t *testing.T) {
	private := pkitest.NewKey()
	var mock mockState
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in struct{ Message []byte }
		json.NewDecoder(r.Body).Decode(&in)
		switch {
		case mock.failing.Load():
			http.Error(w, `{"__type": "KMSInternalException", "message": "`+overloaded+`"}`, http.StatusInternalServerError)
		case mock.throttling.Load():
			http.Error(w, `{"__type": "ThrottlingException", "message": "Rate exceeded"}`, http.StatusBadRequest)
		case in.Message == nil:
			json.NewEncoder(w).Encode(map[string][]byte{"PublicKey": pkitest.Must(x509.MarshalPKIXPublicKey(private.Public()))})
		default:
			json.NewEncoder(w).Encode(map[string][]byte{"Signature": pkitest.Must(private.Sign(rand.Reader, in.Message, crypto.SHA256))})
		}
	}))
	defer server.Close()
	(&keystest.LocalKMS{Endpoint: server.URL}).Use(t)
	s := openURI(t, awsURI).service
	key := pkitest.Must(s.open(t.Context(), "awskms:key-id=1234abcd-12ab-34cd-56ef-1234567890ab"))
	testOutage(t, s, key, &mock, server.Close)
}
