// Package certmanager has issuers signed through cert-manager: it creates a CertificateRequest, waits for it and
// deletes it.
//
// A denied or failed request is deleted, so that the next attempt creates a new one. A pending request is left in
// place until it is abandoned; it is named after its key, so the next attempt finds it. The package never approves
// requests.
package certmanager

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

var requests = schema.GroupVersionResource{Group: "cert-manager.io", Version: "v1", Resource: "certificaterequests"}

const (
	firstPoll   = 200 * time.Millisecond
	maxPoll     = 5 * time.Second
	callTimeout = 10 * time.Second
	maxAnswer   = 4 << 20 // etcd holds less than 2 MiB of an object
	// maxRecreate limits how often one call recreates a request that something keeps deleting.
	maxRecreate = 3
)

// Config selects the cert-manager issuer.
type Config struct {
	API       *rest.Config
	Namespace string // where requests are made
	Issuer    string // name
	Kind      string // Issuer or ClusterIssuer, or of another group
	Group     string // cert-manager.io, or an external issuer's
	TTL       time.Duration
}

// Parent is an issuer of cert-manager's.
type Parent struct {
	config Config
	client dynamic.ResourceInterface
}

// New creates the client without contacting the API server.
func New(c Config) (*Parent, error) {
	cfg := rest.CopyConfig(c.API)
	cfg.UserAgent = "chancery"
	cfg.Timeout = callTimeout
	cfg.QPS = -1
	cfg.ContentType = "application/json"
	cfg.AcceptContentTypes = "application/json"
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return bounded{next} })
	client, err := dynamic.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("creating a client for CertificateRequests: %w", err)
	}
	return &Parent{c, client.Resource(requests).Namespace(c.Namespace)}, nil
}

// Sign creates or finds the CertificateRequest for the CSR's key, and waits for its outcome.
func (p *Parent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("parsing the issuer CSR: %w", err)
	}
	name := nameOf(csr)
	where := fmt.Sprintf("CertificateRequest %s/%s", p.config.Namespace, name)
	poll := backoff.Backoff{Initial: firstPoll, Max: maxPoll}
	made := 0
	var last error
	for {
		o, err := p.client.Get(ctx, name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err) && made == maxRecreate:
			return nil, fmt.Errorf("%s: repeatedly deleted before it was signed", where)
		case apierrors.IsNotFound(err):
			made++
			if _, err = p.client.Create(ctx, p.object(name, der), metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
				return nil, p.failed(ctx, where, "creating the request", err, last)
			}
		case err != nil:
			return nil, p.failed(ctx, where, "reading the request", err, last)
		default:
			chain, err := p.decide(ctx, o, csr)
			if chain != nil { // it comes without an error
				return chain, nil
			} else if err != nil && !errors.Is(err, errPending) {
				return nil, fmt.Errorf("%s: %w", where, err)
			}
			last = err
		}
		if !clock.Sleep(ctx, poll.Next()) {
			return nil, p.failed(ctx, where, "waiting for the request", ctx.Err(), last)
		}
	}
}

// nameOf returns the name of the CertificateRequest for a CSR. It depends only on the key.
func nameOf(csr *x509.CertificateRequest) string {
	sum := sha256.Sum256(csr.RawSubjectPublicKeyInfo)
	return "chancery-issuer-" + hex.EncodeToString(sum[:10])
}

// Abandon deletes the CertificateRequest for a CSR whose key is being discarded, if there is one.
func (p *Parent) Abandon(ctx context.Context, der []byte) error {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return fmt.Errorf("parsing the issuer CSR: %w", err)
	}
	if err := p.client.Delete(ctx, nameOf(csr), metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("deleting CertificateRequest %s/%s: %s", p.config.Namespace, nameOf(csr), https.Clean(err.Error()))
	}
	return nil
}

// failed returns the error for a step that failed. If ctx has ended, it reports last instead, which is why the request
// was still pending.
func (p *Parent) failed(ctx context.Context, where, doing string, err, last error) error {
	if last != nil && ctx.Err() != nil {
		return fmt.Errorf("%s: %w; the request was left unchanged", where, last)
	}
	return fmt.Errorf("%s: %s: %s", where, doing, https.Clean(err.Error()))
}

// errPending means that the request is neither signed nor rejected yet.
var errPending = errors.New("request is pending")

// decide returns the chain of a signed request, an error for a failed one, errPending, or neither for a stale one that
// must be recreated. It deletes all but pending requests.
func (p *Parent) decide(ctx context.Context, o *unstructured.Unstructured, csr *x509.CertificateRequest) ([]*x509.Certificate, error) {
	if !p.ours(o, csr) { // left by an earlier process with another key or config
		return nil, p.remove(ctx, o)
	}
	state := conditions(o)
	if bad, why := state.bad(); bad != "" {
		return nil, errors.Join(fmt.Errorf("%s: %s", bad, why), p.remove(ctx, o))
	}
	if state["Ready"].status != "True" {
		return nil, fmt.Errorf("%w: %s", errPending, state.waitsFor())
	}
	chain, err := signed(o)
	if err := p.remove(ctx, o); err != nil && chain == nil {
		return nil, err
	}
	return chain, err
}

// signed returns the chain of a signed request. status.certificate has the issuer's certificate and those above it, and
// the optional status.ca has the topmost one that the signer knows.
func signed(o *unstructured.Unstructured) ([]*x509.Certificate, error) {
	var chain []*x509.Certificate
	for _, field := range []string{"certificate", "ca"} {
		text, _, err := unstructured.NestedString(o.Object, "status", field)
		if err != nil {
			return nil, fmt.Errorf("status.%s is not a string", field)
		}
		if text == "" && field == "ca" {
			break
		}
		pem, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			return nil, fmt.Errorf("status.%s is not base64", field)
		}
		certs, err := trust.ParseCertificates(pem)
		if err != nil {
			return nil, fmt.Errorf("status.%s: %w", field, err)
		}
		for _, c := range certs {
			if !slices.ContainsFunc(chain, c.Equal) {
				chain = append(chain, c)
			}
		}
	}
	return chain, nil
}

// remove deletes exactly this object, not a later one of its name.
func (p *Parent) remove(ctx context.Context, o *unstructured.Unstructured) error {
	uid := o.GetUID()
	err := p.client.Delete(ctx, o.GetName(), metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("deleting the request: %s", https.Clean(err.Error()))
	}
	return nil
}

// object returns the CertificateRequest for a CSR.
func (p *Parent) object(name string, der []byte) *unstructured.Unstructured {
	request := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "cert-manager.io/v1", "kind": "CertificateRequest",
		"metadata": map[string]any{
			"name": name, "namespace": p.config.Namespace, "labels": map[string]any{"app.kubernetes.io/managed-by": "chancery"},
		},
		"spec": map[string]any{
			"request": base64.StdEncoding.EncodeToString(request), "isCA": true, "duration": p.config.TTL.String(),
			"usages":    []any{"cert sign", "crl sign"},
			"issuerRef": map[string]any{"name": p.config.Issuer, "kind": p.config.Kind, "group": p.config.Group},
		},
	}}
}

// ours reports whether an object matches the request. It compares the CSR's key, because the signature differs each
// time.
func (p *Parent) ours(o *unstructured.Unstructured, csr *x509.CertificateRequest) bool {
	text, _, _ := unstructured.NestedString(o.Object, "spec", "request")
	data, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return false
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return false
	}
	have, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil || string(have.RawSubjectPublicKeyInfo) != string(csr.RawSubjectPublicKeyInfo) {
		return false
	}
	for field, want := range map[string]string{"name": p.config.Issuer, "kind": p.config.Kind, "group": p.config.Group} {
		if have, _, _ := unstructured.NestedString(o.Object, "spec", "issuerRef", field); have != want {
			return false
		}
	}
	duration, _, _ := unstructured.NestedString(o.Object, "spec", "duration")
	asked, err := time.ParseDuration(duration)
	isCA, _, _ := unstructured.NestedBool(o.Object, "spec", "isCA")
	return err == nil && asked == p.config.TTL && isCA
}

type condition struct{ status, reason, message string }

type conditionsByType map[string]condition

func conditions(o *unstructured.Unstructured) conditionsByType {
	list, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions")
	out := conditionsByType{}
	for _, x := range list {
		m, _ := x.(map[string]any)
		text := func(k string) string { s, _ := m[k].(string); return s }
		out[text("type")] = condition{text("status"), text("reason"), https.Clean(text("message"))}
	}
	return out
}

// bad returns the condition and reason of a request that will never be signed.
func (c conditionsByType) bad() (what, why string) {
	switch {
	case c["Denied"].status == "True":
		return "denied", c["Denied"].message
	case c["InvalidRequest"].status == "True":
		return "invalid", c["InvalidRequest"].message
	case c["Ready"].status == "False" && (c["Ready"].reason == "Failed" || c["Ready"].reason == "Denied"):
		return "failed", c["Ready"].message
	}
	return "", ""
}

// waitsFor describes why a request is still pending.
func (c conditionsByType) waitsFor() string {
	switch {
	case c["Ready"].message != "":
		return c["Ready"].message
	case c["Approved"].status != "True":
		return "waiting for approval"
	}
	return "cert-manager has not signed it yet"
}

// bounded limits the size of API server responses.
type bounded struct{ next http.RoundTripper }

// RoundTrip sends a request, and limits the response's body to maxAnswer bytes.
func (b bounded) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := b.next.RoundTrip(r)
	if err == nil {
		resp.Body = &limited{resp.Body, maxAnswer}
	}
	return resp, err
}

type limited struct {
	io.ReadCloser
	left int
}

// Read fails once more than the limit has been read.
func (l *limited) Read(b []byte) (int, error) {
	n, err := l.ReadCloser.Read(b)
	l.left -= n
	if l.left < 0 {
		return n, fmt.Errorf("API server response is larger than %d bytes", maxAnswer)
	}
	return n, err
}
