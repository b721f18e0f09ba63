//go:build awskms

package kms

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/kms"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/keystest"
)

const awsURI = "awskms:region=eu-central-1"

func TestAWSContract(t *testing.T) {
	keystest.StartLocalKMS(t).Use(t)
	keystest.Run(t, keystest.Config{Open: func(t *testing.T) keystest.Store { return openURI(t, awsURI) }, Types: cloudTypes})
}

// TestAWSContractForReal makes keys in AWS; they are deleted by it or its administrator.
func TestAWSContractForReal(t *testing.T) {
	uri := fromEnv(t, "CHANCERY_TEST_AWSKMS", awsURI)
	keystest.Run(t, keystest.Config{Open: func(t *testing.T) keystest.Store { return openURI(t, uri) }, Types: cloudTypes})
}

// A service that goes away and comes back: errors while it is away, which do not say that the key is gone, and signatures
// afterwards, all with the same signer.
func TestAWSOutage(t *testing.T) {
	k := keystest.StartLocalKMS(t)
	k.Use(t)
	s := openURI(t, awsURI)
	ref, key := keystest.New(t, s, ca.P256)
	k.Kill()
	_, opened := openURI(t, awsURI).Open(t.Context(), ref)
	_, generated := s.Generate(t.Context(), ca.P256)
	for what, err := range map[string]error{"signing": keys.Check(key), "opening": opened, "making": generated, "deleting": s.Delete(t.Context(), ref)} {
		if err == nil || errors.Is(err, keys.ErrNotFound) || !strings.Contains(err.Error(), awsURI) || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("%s without the service: %v", what, err)
		}
	}
	k.Start(t)
	if err := keys.Check(key); err != nil {
		t.Errorf("after the service came back: %v", err)
	}
}

// AWS denies calls until a policy on the new key's tags takes effect.
func TestAWSDeniesANewKey(t *testing.T) {
	keystest.StartLocalKMS(t).Use(t)
	backend, err := url.Parse(cmp.Or(os.Getenv("AWS_ENDPOINT_URL_KMS"), os.Getenv("AWS_ENDPOINT_URL")))
	if err != nil {
		t.Fatal(err)
	}
	var denied sync.Map
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		call := r.Header.Get("X-Amz-Target")
		if _, again := denied.LoadOrStore(call, true); again || strings.HasSuffix(call, "CreateKey") {
			httputil.NewSingleHostReverseProxy(backend).ServeHTTP(w, r)
			return
		}
		http.Error(w, `{"__type": "AccessDeniedException", "Message": "not authorized"}`, http.StatusBadRequest)
	}))
	defer front.Close()
	t.Setenv("AWS_ENDPOINT_URL_KMS", front.URL)
	if _, err := openURI(t, awsURI).Generate(t.Context(), ca.P256); err != nil {
		t.Error(err)
	}
	if _, ok := denied.Load("TrentService.Sign"); !ok {
		t.Error("no signature was denied")
	}
}

// A key that was disabled is no key that is gone; one that waits for its deletion is.
func TestAWSKeyStates(t *testing.T) {
	keystest.StartLocalKMS(t).Use(t)
	s := openURI(t, awsURI)
	ref, key := keystest.New(t, s, ca.P256)
	id, err := awsKeyID(ref)
	if err != nil {
		t.Fatal(err)
	}
	client := s.service.(awsService).client
	if _, err := client.DisableKey(t.Context(), &kms.DisableKeyInput{KeyId: aws.String(id)}); err != nil {
		t.Fatal(err)
	}
	if err := keys.Check(key); err == nil || errors.Is(err, keys.ErrNotFound) || !strings.Contains(err.Error(), "disabled") {
		t.Errorf("signing with a disabled key: %v", err)
	}
	if _, err := client.EnableKey(t.Context(), &kms.EnableKeyInput{KeyId: aws.String(id)}); err != nil {
		t.Fatal(err)
	}
	if err := keys.Check(key); err != nil {
		t.Errorf("enabled again: %v", err)
	}
	if err := openURI(t, awsURI).Delete(t.Context(), ref); err != nil {
		t.Fatal(err)
	}
	if err := keys.Check(key); err == nil {
		t.Error("a key that waits for its deletion signs")
	}
	if _, err := openURI(t, awsURI).Open(t.Context(), ref); !errors.Is(err, keys.ErrNotFound) {
		t.Errorf("a key that waits for its deletion: %v", err)
	}
}

func BenchmarkAWS(b *testing.B) {
	keystest.StartLocalKMS(b).Use(b)
	keystest.Benchmark(b, "local-kms p256", openURI(b, awsURI))
}

// With a role, the server needs no permission on any existing key. AWS throttles with a code, and status 400.
func TestAWSRoleAndThrottling(t *testing.T) {
	const role = "arn:aws:iam::111122223333:role/chancery"
	var created struct {
		Policy string
		Tags   []any
	}
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewDecoder(r.Body).Decode(&created)
		http.Error(w, `{"__type": "ThrottlingException", "Message": "Rate exceeded"}`, http.StatusBadRequest)
	}))
	defer service.Close()
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL_KMS": service.URL, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b",
		"AWS_EC2_METADATA_DISABLED": "true",
	} {
		t.Setenv(name, value)
	}
	s := openURI(t, awsURI+";role="+role)
	if _, err := s.service.create(t.Context(), ca.P256); !s.service.throttled(err) {
		t.Errorf("%v does not count as throttling", err)
	}
	var policy struct {
		Statement []struct {
			Principal struct{ AWS string }
			Action    []string
		}
	}
	if err := json.Unmarshal([]byte(created.Policy), &policy); err != nil || len(policy.Statement) != 2 || created.Tags != nil {
		t.Fatalf("the key is created with %+v: %v", created, err)
	}
	for _, s := range policy.Statement {
		if signs := slices.Contains(s.Action, "kms:Sign") || slices.Contains(s.Action, "kms:*"); signs != (s.Principal.AWS == role) {
			t.Errorf("%s may sign: %t", s.Principal.AWS, signs)
		}
	}
}
