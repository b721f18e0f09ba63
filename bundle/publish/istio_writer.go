package publish

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
)

// The objects that Istio's pods mount.
const (
	istioRoots, istioRootsKey = "istio-ca-root-cert", "root-cert.pem"
	istioCRLs, istioCRLsKey   = "istio-ca-crl", "ca-crl.pem"
	istiodSecret              = "istiod-tls"
)

// Istio makes a publisher replace istiod's CA. It then maintains the Secret istiod-tls and the ConfigMaps
// istio-ca-root-cert and istio-ca-crl. The ConfigMaps are left to istiod as long as one of its pods runs a CA.
type Istio struct {
	Namespace        string // of istiod
	ZtunnelNamespace string
	DNSNames         []string   // of istiod's certificate
	KeyType          ca.KeyType // of that certificate
	// Lifetime is that of a certificate from Issue.
	Lifetime time.Duration
	// Propagation is how long a changed object may take to reach the pods that mount it.
	Propagation time.Duration
	// Issuer returns the current issuing certificate and the earliest expiry in its chain.
	Issuer func() (*x509.Certificate, time.Time, error)
	// Issue returns a certificate for DNSNames, followed by its intermediates.
	Issue func(context.Context, crypto.PublicKey) ([]*x509.Certificate, error)
	// CRLs is called every second. It returns nil until the CRLs are known.
	CRLs func() *IstioCRLs
	// Report is called every second on the leader, and with nil when this replica stops leading.
	Report func(*IstioProgress)
}

// IstioCRLs are the contents of istio-ca-crl, in PEM. An empty set turns revocation checks off.
type IstioCRLs struct {
	Generation        uint64 // of the bundle that they belong to
	Sidecars, Ztunnel string
	Problem           string // why a set is empty that should not be
	// SidecarsOnRevocation is set if Sidecars is empty only because nothing is revoked.
	SidecarsOnRevocation bool
	// Epoch grows with each change that a new issuer must wait for.
	Epoch uint64
}

// IstioProgress is what Istio's pods can be assumed to have loaded.
type IstioProgress struct {
	Generation uint64               // the newest bundle that has been in all ConfigMaps for Propagation
	Issuers    map[string]time.Time // until when istiod may present a certificate of each issuer, by key ID in hex
	Reason     string               // what a rotation would be waiting for
	Epoch      uint64               // the newest IstioCRLs.Epoch that has been in all ConfigMaps for Propagation
}

// meshState is what decides the contents of Istio's ConfigMaps, apart from the roots.
type meshState struct {
	crls      IstioCRLs
	crlsKnown bool
	yield     string // why the ConfigMaps must not be written now
	sidecar   string // a pod with a sidecar in ztunnel's namespace
}

// istioWriter is the part of a leader's work that is specific to Istio. It watches the pods of istiod and ztunnel,
// decides whether Istio's ConfigMaps may be written, and reports what Istio's pods have loaded.
type istioWriter struct {
	p       *Writer
	config  *Istio
	watches []*kube.Watch
	secret  *secret
	state   atomic.Pointer[meshState]

	mu sync.Mutex // guards the maps
	// cas has the istiod pods that run a CA, and sidecars the pods with a sidecar in ztunnel's namespace.
	cas      map[objectKey]bool
	sidecars map[objectKey]bool

	// Used only by the goroutine that calls report.
	began   time.Time // when this replica became the leader
	written version   // the last one that was seen in all ConfigMaps
	since   time.Time // when written was first seen in all ConfigMaps; zero if it is not
	loaded  version   // the last one that has been in all ConfigMaps for Propagation
}

// version identifies the contents of Istio's ConfigMaps.
type version struct{ generation, epoch uint64 }

func newIstioWriter(p *Writer) *istioWriter {
	x := &istioWriter{
		p: p, config: p.config.Istio, cas: map[objectKey]bool{}, sidecars: map[objectKey]bool{}, began: time.Now(),
	}
	for _, ns := range slices.Compact([]string{x.config.Namespace, x.config.ZtunnelNamespace}) {
		x.watches = append(x.watches, &kube.Watch{
			Client: p.core, Scheme: p.scheme, Resource: "pods", Namespace: ns, Logger: p.config.Logger,
			Object: &corev1.Pod{}, List: func() runtime.Object { return &corev1.PodList{} }, Trim: trimPod,
			Put:     func(o runtime.Object) { x.update(func() { x.pod(o, true) }) },
			Drop:    func(o runtime.Object) { x.update(func() { x.pod(o, false) }) },
			Replace: func(all []runtime.Object) { x.update(func() { x.replace(ns, all) }) },
		})
	}
	x.refresh()
	return x
}

const sidecarAnnotation = "sidecar.istio.io/status"

// trimPod keeps what runsCA and hasSidecar read.
func trimPod(o runtime.Object) runtime.Object {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return o
	}
	out := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name}}
	out.Status.Phase = p.Status.Phase
	if runsCA(p) || hasSidecar(p) {
		out.Labels = p.Labels
		out.Annotations = p.Annotations
		out.Spec.Containers = p.Spec.Containers
		out.Spec.Volumes = p.Spec.Volumes
	}
	return out
}

// runsCA reports whether a pod is an istiod that has not been told to turn its CA off.
func runsCA(p *corev1.Pod) bool {
	i := slices.IndexFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == "discovery" })
	if p.Labels["app"] != "istiod" || i < 0 {
		return false
	}
	enabled := true
	for _, e := range p.Spec.Containers[i].Env {
		if v, err := strconv.ParseBool(e.Value); e.Name == "ENABLE_CA_SERVER" {
			enabled = v || err != nil
		}
	}
	return enabled
}

// hasSidecar reports whether an Envoy in the pod loads the CRLs. Gateways and waypoints mount them since Istio 1.31.5.
func hasSidecar(p *corev1.Pod) bool {
	envoy := p.Annotations[sidecarAnnotation] != "" || p.Labels["gateway.istio.io/managed"] != ""
	return envoy && slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.ConfigMap != nil && v.ConfigMap.Name == istioCRLs
	})
}

func (x *istioWriter) update(change func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	change()
}

// pod records whether a pod runs a CA or has a sidecar. The caller holds mu.
func (x *istioWriter) pod(o runtime.Object, exists bool) {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return
	}
	at := objectKey{p.Namespace, p.Name}
	delete(x.cas, at)
	delete(x.sidecars, at)
	if !exists || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
		return
	}
	if p.Namespace == x.config.Namespace && runsCA(p) {
		x.cas[at] = true
	}
	if p.Namespace == x.config.ZtunnelNamespace && hasSidecar(p) {
		x.sidecars[at] = true
	}
}

func (x *istioWriter) replace(ns string, all []runtime.Object) {
	inside := func(at objectKey, _ bool) bool { return at.namespace == ns }
	maps.DeleteFunc(x.cas, inside)
	maps.DeleteFunc(x.sidecars, inside)
	for _, o := range all {
		x.pod(o, true)
	}
}

// firstOf returns the lowest of the pods' names, or "".
func firstOf(pods map[objectKey]bool) (first string) {
	for at := range pods {
		if name := at.String(); first == "" || name < first {
			first = name
		}
	}
	return first
}

// refresh updates the state and reports whether it changed.
func (x *istioWriter) refresh() bool {
	var next meshState
	if crls := x.config.CRLs(); crls != nil {
		next.crls = *crls
		next.crlsKnown = true
	}
	for _, w := range x.watches {
		if _, listed := w.Lag(time.Now()); !listed {
			next.yield = notListed
		}
	}
	x.update(func() {
		next.sidecar = firstOf(x.sidecars)
		if pod := firstOf(x.cas); pod != "" && !x.p.config.Force {
			next.yield = fmt.Sprintf("istiod's own CA still runs in pod %s; finish the cut-over with "+
				"ENABLE_CA_SERVER=false (docs/move-in/istio.md)", pod)
		}
	})
	if was := x.state.Load(); was != nil && *was == next {
		return false
	}
	x.state.Store(&next)
	return true
}

const notListed = "Istio's pods are not listed yet"

// yields reports whether one of Istio's ConfigMaps must not be written now.
func (x *istioWriter) yields(name string) bool {
	s := x.state.Load()
	return s.yield != "" || (name == istioCRLs && !s.crlsKnown)
}

// crls returns the CRLs for a namespace. ztunnel tolerates an incomplete set, but a sidecar beside it does not.
func (x *istioWriter) crls(namespace string) string {
	s := x.state.Load()
	switch {
	case namespace != x.config.ZtunnelNamespace:
		return s.crls.Sidecars
	case s.sidecar == "" || s.crls.Sidecars == s.crls.Ztunnel:
		return s.crls.Ztunnel
	}
	return ""
}

// inherits reports whether a ConfigMap that istiod wrote may be taken over. The roots may be only if no unexpired one
// would be removed: a mesh under another CA would lose its trust in istiod.
func (x *istioWriter) inherits(name string, data map[string]string, want Contents) bool {
	if name == istioCRLs {
		return true
	}
	theirs := certificates(data[istioRootsKey])
	ours := certificates(want.Roots)
	return !slices.ContainsFunc(theirs, func(c *x509.Certificate) bool {
		return time.Now().Before(c.NotAfter) && !slices.ContainsFunc(ours, func(o *x509.Certificate) bool {
			return trust.SameKey(o.PublicKey, c.PublicKey)
		})
	})
}

// report passes on what Istio's pods have loaded. A new leader is silent for Propagation, because it does not know
// what its predecessor replaced just before; the predecessor's last report applies until then.
func (x *istioWriter) report(m *configMaps, now time.Time) {
	want := x.p.want.Load()
	s := x.state.Load()
	if want == nil {
		return
	}
	reason := s.yield
	current := version{min(want.Generation, s.crls.Generation), s.crls.Epoch}
	if reason == "" {
		reason = m.staleForIstio(*want)
	}
	switch {
	case reason != "":
		x.since = time.Time{}
	case x.since.IsZero() || current != x.written:
		x.written = current
		x.since = now
	case now.Sub(x.since) >= x.config.Propagation:
		x.loaded = current
	}
	issuers, err := x.secret.issuers(now)
	if now.Sub(x.began) < x.config.Propagation {
		return
	}
	switch {
	case reason != "":
	case err != nil:
		reason = err.Error()
	default:
		reason = fmt.Sprintf("kubelets may take %s to update %s and %s in pods", x.config.Propagation, istioRoots,
			istiodSecret)
	}
	progress := &IstioProgress{Generation: x.loaded.generation, Epoch: x.loaded.epoch, Issuers: issuers, Reason: reason}
	if err != nil && len(issuers) == 0 {
		progress.Generation = 0 // istiod may be serving a certificate that is unknown here
	}
	x.config.Report(progress)
}

// staleForIstio names Istio's outdated ConfigMaps, regardless of who manages them.
func (m *configMaps) staleForIstio(want Contents) string {
	if err := m.watchErr(); err != nil {
		return err.Error()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var stale []string
	m.eachState(want, func(at objectKey, o *object, state string) {
		if !m.isIstios(at.name) || state == "current" {
			return
		}
		// No pod has mounted a ConfigMap that is only about to be created.
		aboutToBeCreated := o.data == nil && o.err == nil
		if !aboutToBeCreated && !m.withoutReaders(at, o) {
			stale = append(stale, at.String())
		}
	})
	if len(stale) == 0 {
		return ""
	}
	return text.Phrase(len(stale), "ConfigMap is outdated: ", "ConfigMaps are outdated, such as ") + some(stale)
}

// problems returns what an operator should know.
func (x *istioWriter) problems() []error {
	errs := []error{x.secret.problem()}
	for _, w := range x.watches {
		errs = append(errs, w.Err())
	}
	s := x.state.Load()
	if s.yield != "" && s.yield != notListed {
		errs = append(errs, errors.New(s.yield))
	}
	if s.crls.Problem != "" {
		errs = append(errs, errors.New(s.crls.Problem))
	}
	if s.sidecar != "" && s.crls.Sidecars == "" && s.crls.Ztunnel != "" {
		errs = append(errs, fmt.Errorf("ztunnel gets no CRLs, because they would cut off the sidecar of pod %s; "+
			"move that pod to another namespace", s.sidecar))
	}
	return errs
}
