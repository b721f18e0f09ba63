package restarts

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The simulation runs this package in whole servers. These tests run it against a small model of a cluster.

// workload is an owner in the model.
type workload struct {
	namespace string
	profile   reload.Profile
	want      int
	budget    bool // it forbids every eviction
	broken    bool // new pods do not become ready
	stuck     bool // no pods are created
	evictions int
}

// fixture is two replicas, of which one leads, with a cluster.
type fixture struct {
	t          testing.TB
	doc        *document.Document
	replicas   []*Controller
	leader     int
	options    Options
	auditFile  string
	revoked    *revocation.Set
	roots      [2]*x509.Certificate // the old and the new one
	issuers    [2]*x509.Certificate
	secrets    *certmanager.Snapshot
	workloads  []*workload
	owners     map[string]*workload
	pods       []*Pod
	namespaces map[string]string
	err        error
	created    int
	events     []string
	mostDown   int // owners at once
}

type replica struct {
	*fixture
	index int
}

func (r replica) Document() *document.Document  { return r.doc }
func (r replica) NextDocument() <-chan struct{} { return nil }
func (r replica) IsLeader() bool                { return r.leader == r.index }
func (r replica) ReplicaName() string           { return fmt.Sprint("r", r.index) }

// certificates is the fixture as cert-manager's cluster.
type certificates struct{ *fixture }

func (c certificates) Snapshot() *certmanager.Snapshot { return c.secrets }
func (c certificates) Changed() <-chan struct{}        { return nil }
func (c certificates) Renew(context.Context, *certmanager.Certificate, string, string) error {
	return errors.ErrUnsupported
}

func (f *fixture) Revoked() *revocation.Set     { return f.revoked }
func (f *fixture) state() *document.DomainState { return f.doc.Of(catest.Domain) }

func (f *fixture) Snapshot() Snapshot {
	s := Snapshot{Err: f.err, Namespaces: f.namespaces}
	for _, p := range f.pods {
		s.Pods = append(s.Pods, new(*p))
	}
	return s
}

func (f *fixture) Replicas(_ context.Context, namespace string, owner reload.Owner) (int, error) {
	for _, w := range f.workloads {
		if w.namespace == namespace && w.profile.Owner == owner {
			return w.want, nil
		}
	}
	return 0, nil
}

func (f *fixture) Evict(_ context.Context, p *Pod, dryRun bool) error {
	w := f.owners[p.UID]
	if w.budget {
		return apierrors.NewTooManyRequests("the budget", 10)
	}
	if dryRun {
		return nil
	}
	others := slices.DeleteFunc(f.podsOf(w), func(o *Pod) bool { return o.UID == p.UID || o.ReadySince.IsZero() || !o.Deletion.IsZero() })
	if len(others) < w.want-1 {
		f.t.Errorf("%s is evicted while only %d other pods are ready", p.Key(), len(others))
	}
	w.evictions++
	collect.Find(f.pods, func(o *Pod) bool { return o.UID == p.UID }).Deletion = time.Now().Add(3 * time.Second)
	return nil
}

func (f *fixture) Announce(_ context.Context, p *Pod, message string) error {
	f.events = append(f.events, p.Key()+": "+message)
	return nil
}

func newFixture(t testing.TB, c *Config) *fixture {
	f := &fixture{
		t: t, doc: document.New(), revoked: revocation.NewSet(nil, nil, true), secrets: new(certmanager.Snapshot),
		owners: map[string]*workload{}, namespaces: map[string]string{}, auditFile: filepath.Join(t.TempDir(), "audit"),
	}
	f.doc.Format = document.NewestFormat
	for i, name := range []string{"old", "new"} {
		root := pkitest.New(t, name, nil)
		f.roots[i] = root.Cert
		f.issuers[i] = pkitest.New(t, "issuer", root).Cert
	}
	if err := errors.Join(f.doc.Add(catest.Domain, document.KindRoot, document.Key{}, nil, f.roots[0]),
		f.doc.Add(catest.Domain, document.KindIssuer, document.Key{}, nil, f.issuers[0])); err != nil {
		t.Fatal(err)
	}
	log := pkitest.Must(audit.Open(f.auditFile))
	t.Cleanup(func() { log.Close() })
	f.options = Options{
		Settings: pkitest.Must(Parse(c)), Domain: catest.Domain, Cluster: f, Revocations: f, Log: log,
		Logger: slog.New(slog.DiscardHandler), Propagation: 3 * time.Minute, RootsMap: "roots", Secrets: certificates{f},
	}
	f.startServers()
	return f
}

// startServers replaces both replicas, which forget all that they have seen.
func (f *fixture) startServers() {
	f.replicas = nil
	for i := range 2 {
		f.options.Replica = replica{f, i}
		f.replicas = append(f.replicas, New(f.options))
	}
}

// rotate starts a root rotation, whose roots are delivered at once.
func (f *fixture) rotate(reason document.Reason) *document.Rotation {
	f.state().Rotation = &document.Rotation{
		ID: "1", Kind: document.KindRoot, Reason: reason, FromRoot: pki.ID(f.roots[0]), Started: time.Now(),
	}
	f.enter(document.PhaseDistribute)
	if err := f.doc.AddSuccessors(catest.Domain, nil, &document.Made{Certificate: f.roots[1]}, nil); err != nil {
		f.t.Fatal(err)
	}
	return f.state().Rotation
}

func (f *fixture) enter(phase document.Phase) {
	r := f.state().Rotation
	r.Phase = phase
	r.Since = time.Now()
	r.Delivered = time.Now()
}

func (f *fixture) leaveAbsent() {
	r := f.state().Rotation
	r.Overrides = append(r.Overrides, document.Override{Gate: wait.AbsentConsumers.Gate()})
}

// renew gives the Secret a/tls a certificate for 90 days under one of the roots.
func (f *fixture) renew(under int, roots ...*x509.Certificate) {
	c := certmanager.Certificate{Namespace: "a", Name: "tls", SecretName: "tls", Content: certmanager.Issued}
	if len(f.secrets.Certificates) > 0 {
		c = *f.secrets.Certificates[0]
	}
	now := time.Now()
	c.Revision++
	c.NotAfter = now.Add(90 * day)
	c.RenewalTime = now.Add(60 * day)
	c.Secret = &certmanager.Secret{
		ID: pkitest.Must(ca.SecretID(catest.Domain, "a", "tls")), Serial: big.NewInt(int64(c.Revision)), Signed: now,
		NotBefore: now, NotAfter: c.NotAfter, IssuerKeyID: f.issuers[under].SubjectKeyId, Chain: f.issuers[under : under+1],
		Roots: roots,
	}
	f.secrets = &certmanager.Snapshot{Certificates: []*certmanager.Certificate{&c}}
}

const day = 24 * time.Hour

var (
	fromVolume = reload.Read{Source: reload.Files}
	fromSecret = reload.Read{Source: reload.Secret, Name: "tls"}
)

// deploy adds a Deployment whose pods have a value of the annotation. Its key is NAMESPACE/NAME.
func (f *fixture) deploy(key, value string, replicas int, reads ...reload.Read) *workload {
	namespace, name, _ := strings.Cut(key, "/")
	w := &workload{namespace: namespace, want: replicas, profile: reload.Profile{
		Value: value, Owner: reload.Owner{APIVersion: "apps/v1", Kind: "Deployment", Name: name}, Reads: reads,
	}}
	f.workloads = append(f.workloads, w)
	return w
}

func (f *fixture) podsOf(w *workload) []*Pod {
	return slices.DeleteFunc(slices.Clone(f.pods), func(p *Pod) bool { return f.owners[p.UID] != w })
}

// step does what Kubernetes would. Like a StatefulSet, it replaces a pod only in the step after that is gone.
func (f *fixture) step() {
	now := time.Now()
	have := map[*workload]int{}
	down := map[*workload]bool{}
	f.pods = slices.DeleteFunc(f.pods, func(p *Pod) bool {
		w := f.owners[p.UID]
		have[w]++
		if p.ReadySince.IsZero() && !w.broken && now.Sub(p.Created) >= 2*time.Second {
			p.ReadySince = now
		}
		if w.evictions > 0 && (p.ReadySince.IsZero() || !p.Deletion.IsZero()) {
			down[w] = true
		}
		return !p.Deletion.IsZero() && now.After(p.Deletion)
	})
	f.mostDown = max(f.mostDown, len(down))
	for _, w := range f.workloads {
		for ; have[w] < w.want && !w.stuck; have[w]++ {
			f.created++
			name := fmt.Sprint(w.profile.Owner.Name, "-", f.created)
			p := &Pod{Profile: new(w.profile), Namespace: w.namespace, Name: name, UID: name, Created: now}
			p.Reads = slices.Clone(p.Reads)
			for i := range p.Reads {
				p.Reads[i].Started = now
			}
			f.owners[p.UID] = w
			f.pods = append(f.pods, p)
		}
	}
}

// run lets the cluster and both replicas work.
func (f *fixture) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		f.step()
		for _, k := range f.replicas {
			k.reconcile(f.t.Context(), time.Now())
		}
	}
}

func (f *fixture) evidence() *Evidence { return f.replicas[f.leader].Evidence }

func (f *fixture) report() phases.RestartsReport { return f.evidence().Report(f.state(), time.Now()) }

func (f *fixture) waits() string {
	var lines []string
	for _, w := range f.report().Waits {
		lines = append(lines, w.Why)
	}
	return strings.Join(lines, "\n")
}

func (f *fixture) findings() string {
	var lines []string
	for _, x := range f.evidence().Problems() {
		lines = append(lines, fmt.Sprint(x.ID, " ", x.Severity, " ", x.Problem))
	}
	return strings.Join(lines, "\n")
}

// expect fails unless an owner has lost that many pods in all, and neither the gate nor a finding names anything.
func (f *fixture) expect(when string, w *workload, evictions int) {
	f.t.Helper()
	if w.evictions != evictions {
		f.t.Fatalf("%s: %s has had %d evictions, want %d", when, w.profile.Owner, w.evictions, evictions)
	}
	if f.state().Rotation != nil && f.waits() != "" {
		f.t.Fatalf("%s: the gate waits for %s", when, f.waits())
	}
	if f.findings() != "" {
		f.t.Fatalf("%s: %s", when, f.findings())
	}
}

func contains(t testing.TB, got string, want ...string) {
	t.Helper()
	for _, s := range want {
		if !strings.Contains(got, s) {
			t.Errorf("%q is not in: %s", s, got)
		}
	}
}
