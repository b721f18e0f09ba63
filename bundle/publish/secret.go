package publish

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const secretRootsKey = "ca.crt"

// secret keeps istiod's serving certificate current. The private key is stored only in the Secret.
type secret struct {
	p     *Writer
	at    objectKey
	maps  *configMaps
	watch *kube.Watch

	// Used only by run.
	contest contest
	pending map[string][]byte // issued, but not written yet

	mu     sync.Mutex // guards the rest
	found  *corev1.Secret
	events int                  // counts the watch's updates, so that write notices one during its call
	held   map[string]time.Time // until when istiod may present a certificate of each issuer
	issuer string               // of the certificate in found
	err    error
}

func newSecret(p *Writer, m *configMaps) *secret {
	s := &secret{p: p, at: objectKey{p.config.Istio.Namespace, istiodSecret}, maps: m, held: map[string]time.Time{}}
	s.watch = &kube.Watch{
		Client: p.core, Scheme: p.scheme, Resource: "secrets", Namespace: s.at.namespace,
		Fields: "metadata.name=" + istiodSecret, Logger: p.config.Logger, Hint: s.hint,
		Object: &corev1.Secret{}, List: func() runtime.Object { return &corev1.SecretList{} },
		Put: s.set, Drop: func(runtime.Object) { s.set(nil) },
		Replace: func(all []runtime.Object) { s.set(append(all, nil)[0]) },
	}
	return s
}

func (s *secret) hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; grant list, watch, create and patch on Secret %s, as in deploy/kubernetes/istio/rbac.yaml",
			err, s.at)
	}
	return err
}

// certificates returns the certificates in PEM text, or none if it is invalid.
func certificates(text string) []*x509.Certificate {
	all, _ := trust.ParseCertificates([]byte(text))
	return all
}

// set records the Secret from the watch, or its deletion if o is nil. istiod may present the previous issuer's
// certificate until the new one has propagated.
func (s *secret) set(o runtime.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found, _ = o.(*corev1.Secret)
	s.events++
	if s.found == nil {
		return // istiod keeps serving the certificate that it loaded
	}
	chain := certificates(string(s.found.Data[corev1.TLSCertKey]))
	if len(chain) == 0 || len(chain[0].AuthorityKeyId) == 0 || len(chain[0].AuthorityKeyId) > 64 {
		return
	}
	issuer := hex.EncodeToString(chain[0].AuthorityKeyId)
	if loaded := time.Now().Add(s.p.config.Istio.Propagation); s.held[s.issuer].After(loaded) {
		s.held[s.issuer] = loaded
	}
	s.issuer = issuer
	s.held[issuer] = chain[0].NotAfter
}

// issuers returns IstioProgress.Issuers, and why the Secret is not current.
func (s *secret) issuers(now time.Time) (map[string]time.Time, error) {
	s.mu.Lock()
	maps.DeleteFunc(s.held, func(_ string, until time.Time) bool { return now.After(until) })
	held := maps.Clone(s.held)
	s.mu.Unlock()
	return held, s.problem()
}

func (s *secret) problem() error {
	err := s.watch.Err()
	if err == nil {
		s.mu.Lock()
		err = s.err
		s.mu.Unlock()
	}
	if err != nil {
		return fmt.Errorf("istiod's certificate in Secret %s is not current: %w", s.at, err)
	}
	return nil
}

func (s *secret) run(ctx context.Context) {
	task.Loop{
		Every: time.Second,
		// The first write waits for a ConfigMap, so the backoff stays short.
		Retry: backoff.Backoff{Initial: time.Second, Max: 8 * time.Second, Jitter: 0.5},
		Failure: &task.Failure{
			Logger:  s.p.config.Logger.With("secret", s.at.String()),
			Message: "cannot update istiod's certificate; retrying",
		},
	}.Run(ctx, func(ctx context.Context) error {
		err := s.reconcile(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = err
		if errors.Is(err, kube.ErrNotListed) {
			return task.ErrIdle
		}
		return err
	})
}

// reconcile writes a new certificate if the Secret needs one, no other manager owns the Secret, and proxies would trust
// the certificate. A certificate that could not be written is kept for the next attempt.
func (s *secret) reconcile(ctx context.Context) error {
	if err := errors.Join(s.watch.Err(), s.maps.watchErr()); err != nil {
		return err
	}
	want := s.p.want.Load()
	if want == nil {
		return errors.New("no roots to publish")
	}
	s.mu.Lock()
	found := s.found
	events := s.events
	s.mu.Unlock()
	issuer, expiry, err := s.p.config.Istio.Issuer()
	if err != nil {
		return err
	}
	current := func(data map[string][]byte) bool { return s.current(data, want.Roots, issuer, expiry) }
	var owners ownership
	if found != nil {
		owners = s.p.owners(found.ManagedFields, map[string]string{secretRootsKey: string(found.Data[secretRootsKey])},
			"f:data\x00f:"+corev1.TLSCertKey, "f:data\x00f:"+corev1.TLSPrivateKeyKey, "f:data\x00f:"+secretRootsKey)
		if current(found.Data) && !owners.unclaimed() {
			return nil
		}
	}
	if owners.other != "" && !owners.ours && !s.p.config.Force {
		return fmt.Errorf("%s manages it; stop that and delete the Secret, or set publishing.force", owners.other)
	}
	if owners.other != "" && time.Now().Before(s.contest.until) {
		return fmt.Errorf("%s keeps overwriting it", owners.other)
	}
	if !current(s.pending) {
		s.pending, err = s.issue(ctx, want.Roots)
		if err != nil {
			return err
		}
	}
	if err := s.trusted(s.pending); err != nil {
		return err
	}
	force, err := s.contest.force(s.at.name, owners, s.p.config.Force, time.Now())
	if err != nil {
		return err
	}
	return s.write(ctx, found, events, force)
}

// write stores the pending certificate.
func (s *secret) write(ctx context.Context, found *corev1.Secret, events int, force bool) error {
	kind := corev1.SecretTypeTLS
	if found != nil {
		kind = found.Type // immutable
	}
	err := s.p.apply(ctx, s.p.core, "secrets", s.p.config.Manager, applied{
		APIVersion: "v1", Kind: "Secret", Type: string(kind), Data: base64Values(s.pending),
		Metadata: metadata{
			Namespace: s.at.namespace, Name: s.at.name,
			Annotations: map[string]string{ByAnnotation: s.p.config.Manager},
		},
	}, force)
	if err != nil {
		return s.hint(err)
	}
	s.p.config.Logger.Info("updated istiod's certificate", "secret", s.at.String())
	s.mu.Lock()
	if s.events == events { // do not issue again while the watch catches up
		s.found = &corev1.Secret{Type: kind, Data: s.pending}
	}
	s.mu.Unlock()
	s.pending = nil
	return nil
}

// current reports whether data needs no renewal. A certificate is renewed after a third of its lifetime, unless the
// issuer's own expiry would allow no later one.
func (s *secret) current(data map[string][]byte, roots string, issuer *x509.Certificate, expiry time.Time) bool {
	pair, err := tls.X509KeyPair(data[corev1.TLSCertKey], data[corev1.TLSPrivateKeyKey])
	if err != nil || string(data[secretRootsKey]) != roots {
		return false
	}
	leaf := pair.Leaf
	if have, _ := ca.TypeOf(leaf.PublicKey); have != s.p.config.Istio.KeyType {
		return false
	}
	// Backdating does not count, or a short certificate would be due at once.
	lifetime := min(pki.Lifetime(leaf), s.p.config.Istio.Lifetime)
	due := time.Until(leaf.NotAfter) < lifetime*2/3 && expiry.After(leaf.NotAfter)
	if due || !pki.Issued(issuer, leaf) || !slices.Equal(leaf.DNSNames, s.p.config.Istio.DNSNames) {
		return false
	}
	chainFits := len(pair.Certificate) == 1 || slices.Equal(pair.Certificate[1], issuer.Raw)
	return chainFits && verify(data, roots) == nil
}

// verify checks a certificate as pilot-agent and the API server do.
func verify(data map[string][]byte, roots string) error {
	chain := certificates(string(data[corev1.TLSCertKey]))
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: pki.Pool(chain[1:])}
	o.Roots.AppendCertsFromPEM([]byte(roots))
	_, err := chain[0].Verify(o)
	return err
}

// trusted returns an error unless the roots that proxies mount verify the certificate. istiod switches to the Secret
// at its next start, so one under another CA would cut off the whole mesh.
func (s *secret) trusted(data map[string][]byte) error {
	at := objectKey{s.at.namespace, istioRoots}
	var roots string
	s.maps.mu.Lock()
	if o := s.maps.objects[at]; o != nil {
		roots = o.data[istioRootsKey]
	}
	s.maps.mu.Unlock()
	if roots == "" {
		return fmt.Errorf("waiting for ConfigMap %s", at)
	}
	if err := verify(data, roots); err != nil {
		return fmt.Errorf("proxies would not trust it with the roots in ConfigMap %s (%w); a running mesh needs "+
			"Chancery to start with its CA (docs/move-in/istio.md)", at, err)
	}
	return nil
}

func (s *secret) issue(ctx context.Context, roots string) (map[string][]byte, error) {
	key, err := ca.GenerateKey(s.p.config.Istio.KeyType)
	if err != nil {
		return nil, err
	}
	keyPEM, err := trust.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	chain, err := s.p.config.Istio.Issue(ctx, key.Public())
	if err != nil {
		return nil, err
	}
	return map[string][]byte{
		corev1.TLSCertKey:       trust.EncodeCertificates(chain...),
		corev1.TLSPrivateKeyKey: keyPEM,
		secretRootsKey:          []byte(roots),
	}, nil
}

func base64Values(data map[string][]byte) map[string]string {
	out := map[string]string{}
	for k, v := range data {
		out[k] = base64.StdEncoding.EncodeToString(v)
	}
	return out
}
