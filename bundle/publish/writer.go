package publish

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	certificatesv1 "k8s.io/api/certificates/v1"
	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
)

// syncGrace is how long the initial sync may take before it is reported.
const syncGrace = time.Minute

// callTime bounds each call to the API server.
const callTime = 10 * time.Second

// Authority is the CA whose roots are published. Its methods are called every second.
type Authority interface {
	Bundle() (*trust.Bundle, error)
	IsLeader() bool
}

// Pin has the CA pin. Its method is called every second.
type Pin interface {
	ServerPin() string // empty if there is none
}

// WriterConfig says what is published, and where.
type WriterConfig struct {
	REST      *rest.Config // see kube.Client
	HTTP      *http.Client
	Authority Authority
	Pin       Pin // optional
	// Manager is our field manager.
	Manager string
	// Force takes keys that another manager owned first.
	Force bool
	// Signer is the signer name of the ClusterTrustBundles; if it is empty, there are none. Lead is how much earlier
	// the canary gets new roots.
	Signer string
	Lead   time.Duration
	// ConfigMaps has the keys of each ConfigMap, by its name. Namespaces selects where they are written.
	ConfigMaps map[string][]Key
	Namespaces labels.Selector
	// Only confines some ConfigMaps, by name, to one namespace each, which need not be selected. Optional.
	Only map[string]string
	// Required selects more namespaces, by name and labels. Optional.
	Required func(string, labels.Set) bool
	// Istio replaces istiod's CA. Optional.
	Istio *Istio
	// Hint is the refresh hint in SPIFFE bundles.
	Hint    time.Duration
	Logger  *slog.Logger
	Metrics prometheus.Registerer
	// View is the server's view of the cluster. If it is nil, the Writer has its own.
	View *kube.API
}

// Key is a key of a ConfigMap. It is left out while its value is empty.
type Key struct {
	Name string
	Of   func(Contents) string
}

// Writer keeps the roots current in one cluster, while this replica is the leader.
type Writer struct {
	config  WriterConfig
	core    rest.Interface
	scheme  *runtime.Scheme
	want    atomic.Pointer[Contents] // what to publish; nil until the roots are loaded
	failing task.Failure             // why the roots cannot be loaded
	writes  *prometheus.CounterVec

	// isFormer reports whether another field manager is a former name of this publisher, given the contents of the
	// object. Such objects are taken over. It may be nil.
	isFormer  func(manager string, data map[string]string) bool
	essential map[objectKey]bool

	mu    sync.Mutex // guards the rest
	trust *bundles   // trust and maps are nil unless this replica is the leader
	maps  *configMaps
	began time.Time // when this replica became the leader
}

// NewWriter returns a publisher without contacting the API server.
func NewWriter(c WriterConfig) (*Writer, error) {
	s := runtime.NewScheme()
	s.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.ConfigMap{}, &corev1.ConfigMapList{},
		&corev1.Pod{}, &corev1.PodList{}, &corev1.Secret{}, &corev1.SecretList{})
	s.AddKnownTypes(certificatesv1.SchemeGroupVersion, &certificatesv1.ClusterTrustBundle{}, &certificatesv1.ClusterTrustBundleList{})
	s.AddKnownTypes(certificatesv1beta1.SchemeGroupVersion, &certificatesv1beta1.ClusterTrustBundle{}, &certificatesv1beta1.ClusterTrustBundleList{})
	metav1.AddToGroupVersion(s, corev1.SchemeGroupVersion)
	metav1.AddToGroupVersion(s, certificatesv1.SchemeGroupVersion)
	metav1.AddToGroupVersion(s, certificatesv1beta1.SchemeGroupVersion)
	core, err := kube.Group(c.REST, c.HTTP, s, corev1.SchemeGroupVersion)
	if err == nil && c.View == nil {
		c.View, err = kube.NewAPI(c.REST, c.HTTP)
	}
	if err != nil {
		return nil, fmt.Errorf("creating a client: %w", err)
	}
	if c.Istio != nil {
		all := map[string][]Key{}
		maps.Copy(all, c.ConfigMaps)
		all[istioRoots] = []Key{{istioRootsKey, func(c Contents) string { return c.Roots }}}
		all[istioCRLs] = []Key{{Name: istioCRLsKey}} // depends on the namespace; see configMaps.wanted
		c.ConfigMaps = all
	}
	p := &Writer{config: c, core: core, scheme: s, essential: map[objectKey]bool{}}
	p.failing = task.Failure{
		Logger: c.Logger, Message: "publishing roots failed", Recovered: "the roots can be published again", Severe: true,
	}
	p.register(c.Metrics)
	return p, nil
}

// Run publishes while this replica is the leader, until ctx is canceled.
func (p *Writer) Run(ctx context.Context) error {
	defer p.config.HTTP.CloseIdleConnections()
	return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
		if p.config.Authority.IsLeader() {
			p.config.Logger.Info("started publishing roots in Kubernetes")
			p.lead(ctx)
			p.config.Logger.Info("stopped publishing roots in Kubernetes")
		}
	}))
}

// lead publishes until this replica stops being the leader.
func (p *Writer) lead(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.loadRoots(ctx)
	var b *bundles
	var m *configMaps
	var g sync.WaitGroup
	if p.config.Signer != "" {
		b = newBundles(p)
		g.Go(func() { b.run(ctx) })
	}
	if len(p.config.ConfigMaps) > 0 {
		m = newMaps(p)
		g.Go(func() { m.run(ctx) })
	}
	var x *istioWriter
	if p.config.Istio != nil {
		x = m.istio
		defer x.config.Report(nil)
		for _, w := range append(slices.Clip(x.watches), x.secret.watch) {
			g.Go(func() { w.Run(ctx) })
		}
		g.Go(func() { x.secret.run(ctx) })
	}
	p.set(b, m)
	for ctx.Err() == nil && p.config.Authority.IsLeader() {
		changed := p.loadRoots(ctx)
		meshChanged := x != nil && x.refresh()
		if meshChanged || (changed && m != nil) {
			m.all()
		}
		if x != nil {
			x.report(m, time.Now())
		}
		clock.Sleep(ctx, time.Second)
	}
	cancel()
	g.Wait()
	p.set(nil, nil)
}

func (p *Writer) set(b *bundles, m *configMaps) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trust = b
	p.maps = m
	p.began = time.Now()
}

func (p *Writer) parts() (*bundles, *configMaps) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.trust, p.maps
}

// loadRoots loads the current roots and reports whether they changed.
func (p *Writer) loadRoots(ctx context.Context) bool {
	b, err := p.config.Authority.Bundle()
	var c Contents
	if err == nil {
		c, err = ContentsOf(b, p.config.Hint)
	}
	p.failing.Record(ctx, err)
	if err != nil {
		return false
	}
	if p.config.Pin != nil {
		c.Pin = p.config.Pin.ServerPin()
	}
	was := p.want.Swap(&c)
	return was == nil || *was != c
}

// Unpublished lists the objects that do not have the current roots yet; a rotation waits for them. ConfigMaps left to
// another manager are excluded, but not essential ones, nor the live ClusterTrustBundle, which pods select by this CA's
// signer name. It is empty unless this replica is the leader.
func (p *Writer) Unpublished() []string {
	if !p.config.Authority.IsLeader() {
		return nil
	}
	want := p.want.Load()
	b, m := p.parts()
	if want == nil || (b == nil && m == nil) {
		return []string{"roots are not published in Kubernetes yet"}
	}
	if current, err := p.config.Authority.Bundle(); err != nil || current.Generation() != want.Generation {
		return []string{"the newest roots are not published in Kubernetes yet"}
	}
	var out []string
	if b != nil {
		out = append(out, b.unpublished(*want)...)
	}
	if m != nil {
		out = append(out, m.unpublished(*want)...)
	}
	return out
}

// Err returns why roots cannot be published. It is nil if they can, or if this replica is not the leader.
func (p *Writer) Err() error {
	if !p.config.Authority.IsLeader() {
		return nil
	}
	errs := []error{p.failing.Err()}
	b, m := p.parts()
	if b != nil {
		errs = append(errs, b.failure())
	}
	if m != nil {
		errs = append(errs, m.failure())
	}
	if m != nil && m.istio != nil {
		errs = append(errs, m.istio.problems()...)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.began) < syncGrace {
		errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, kube.ErrNotListed) })
	}
	return errors.Join(errs...)
}
