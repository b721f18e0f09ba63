package world

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/certmanager"
)

// The times of a CertManager.
const (
	// SecretLifetime is the longest lifetime of a certificate in a Secret.
	SecretLifetime = 40 * time.Minute
	// KubeletDelay is how long a changed Secret takes to reach a program, and secretPropagation what servers allow for
	// it.
	KubeletDelay      = 20 * time.Second
	secretPropagation = 30 * time.Second
)

// CertManager is a model of a cluster with cert-manager, its cainjector and a kubelet. It stands in for the servers'
// watch and their signer, so that they run the real issuers of Secrets and the real package rotate/secrets.
//
// As in cert-manager, a Secret changes only by a renewal, which begins after two thirds of the lifetime or by a
// trigger.
type CertManager struct {
	// Down stops cert-manager's controllers. Unreachable cuts the servers off from the API server.
	Down, Unreachable Switch

	mu      sync.Mutex
	all     []*Certificate
	changed notify.Signal
}

// Certificate is a Certificate with its Secret. Only the callback of CertManager.Edit may use its fields.
type Certificate struct {
	certmanager.Certificate
	Stalled   bool // its tenant keeps each issuance from finishing
	Refused   bool // it asks for something that the servers refuse
	Forgotten bool // the request of its Secret is gone, so the servers do not know the contents
	Triggers  int  // by the servers

	Stored   *Secret             // nil before the first issuance
	Mounted  *Secret             // what its program has; nil at first
	CABundle []*x509.Certificate // that cainjector fills from the Secret

	signed  *Secret   // the answer to its request, until that is stored
	pending []*Secret // stored, but not mounted yet
}

// Secret is what one issuance stores.
type Secret struct {
	Chain, Roots []*x509.Certificate

	stored    time.Time
	described *certmanager.Secret
}

// Trusts returns an error unless the roots of the Secret verify a chain, whatever its trust domain.
func (s *Secret) Trusts(chain []*x509.Certificate) error {
	return (&X509View{Roots: map[string][]*x509.Certificate{chain[0].URIs[0].Host: s.Roots}}).Trusts(chain)
}

// UseCertManager makes the replicas sign for a model from their next start on, or for none if m is nil.
func (c *CA) UseCertManager(m *CertManager) {
	w := c.world
	for _, r := range c.Replicas {
		w.certManagers.Store(r.Host, m)
	}
	w.standIns.Store("cert-manager", func(h *Host) any {
		if m, _ := w.certManagers.Load(h); m != nil && m.(*CertManager) != nil {
			return m
		}
		return nil
	})
}

// Create adds a Certificate.
func (m *CertManager) Create(namespace, name string) {
	m.Edit(func([]*Certificate) {
		m.all = append(m.all, &Certificate{Certificate: certmanager.Certificate{
			Namespace: namespace, Name: name, SecretName: name, UID: rand.Text(), Created: time.Now(), Issuing: true,
		}})
	})
}

// Delete removes the Certificates for which match returns true.
func (m *CertManager) Delete(match func(*Certificate) bool) {
	m.Edit(func([]*Certificate) { m.all = slices.DeleteFunc(m.all, match) })
}

// Edit calls f with the Certificates, and tells the servers of a change.
func (m *CertManager) Edit(f func([]*Certificate)) {
	m.View(f)
	m.changed.Notify()
}

// View calls f with the Certificates, which it must not change.
func (m *CertManager) View(f func([]*Certificate)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(m.all)
}

// Step does one second's work of cert-manager, cainjector and the kubelet.
func (m *CertManager) Step() {
	now := time.Now()
	changed := false
	m.View(func(all []*Certificate) {
		for _, c := range all {
			for len(c.pending) > 0 && now.Sub(c.pending[0].stored) >= KubeletDelay {
				c.Mounted, c.pending = c.pending[0], c.pending[1:]
			}
			changed = (m.Down.Get() == Working && c.reconcile(now)) || changed
		}
	})
	if changed {
		m.changed.Notify()
	}
}

// reconcile stores a signed certificate or begins a renewal that is due, and reports whether it did.
func (c *Certificate) reconcile(now time.Time) bool {
	switch {
	case c.signed != nil && !c.Stalled:
		c.Stored, c.signed = c.signed, nil
		c.Stored.stored = now
		c.pending = append(c.pending, c.Stored)
		for _, root := range c.Stored.Roots { // cainjector only appends
			if !slices.ContainsFunc(c.CABundle, root.Equal) {
				c.CABundle = append(slices.Clip(c.CABundle), root)
			}
		}
		c.Revision++
		c.Issuing = false
		c.Forgotten = false
		c.Refusal = nil
		c.NotAfter = c.Stored.Chain[0].NotAfter
		c.RenewalTime = now.Add(c.NotAfter.Sub(now) * 2 / 3)
		return true
	case !c.Issuing && !c.RenewalDisabled && !c.Refused && (c.Stored == nil || now.After(c.RenewalTime)):
		c.Issuing = true
		return true
	}
	return false
}

// Times returns the settings that stand in for the config.
func (m *CertManager) Times() (maxDuration, propagation time.Duration) {
	return SecretLifetime, secretPropagation
}

// Changed implements secrets.Cluster.
func (m *CertManager) Changed() <-chan struct{} { return m.changed.Next() }

var errUnreachable = errors.New("the API server does not answer")

// Snapshot implements secrets.Cluster.
func (m *CertManager) Snapshot() *certmanager.Snapshot {
	s := new(certmanager.Snapshot)
	if m.Unreachable.Get() != Working {
		s.Err = errUnreachable
		return s
	}
	m.View(func(all []*Certificate) {
		for _, c := range all {
			seen := new(c.Certificate)
			switch {
			case c.Stored == nil:
				seen.Content = certmanager.Empty
			case !c.Forgotten:
				seen.Content = certmanager.Issued
				seen.Secret = c.Stored.described
			}
			if c.signed != nil {
				seen.Next = c.signed.described
			}
			s.Certificates = append(s.Certificates, seen)
			s.Bundles = append(s.Bundles, &certmanager.Bundle{
				Kind: "ValidatingWebhookConfiguration", Name: c.Name, Roots: c.CABundle,
				FromCertificate: c.Key(), Source: seen,
			})
		}
	})
	return s
}

// Renew implements secrets.Cluster.
func (m *CertManager) Renew(_ context.Context, seen *certmanager.Certificate, _, _ string) error {
	if m.Unreachable.Get() != Working {
		return errUnreachable
	}
	m.Edit(func(all []*Certificate) {
		for _, c := range all {
			if c.UID == seen.UID && c.Revision == seen.Revision && !c.Issuing {
				c.Issuing = true
				c.Triggers++
			}
		}
	})
	return nil
}

// Sign answers the requests while a server is the leader, until ctx is canceled.
func (m *CertManager) Sign(ctx context.Context, a *authority.Manager, revocations revocation.Source) error {
	return task.Loop{Changed: task.Signals{m.Changed}}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		var asking []*Certificate
		m.View(func(all []*Certificate) {
			asking = collect.Filter(all, func(c *Certificate) bool { return c.Issuing && c.signed == nil })
		})
		if len(asking) == 0 {
			return task.Never, nil
		}
		for _, c := range asking {
			if a.IsLeader() && m.Unreachable.Get() == Working && m.Down.Get() == Working {
				m.answer(ctx, c, a, revocations)
			}
		}
		return 3 * time.Second, nil
	})
}

// answer signs or refuses a request. After a transient error, the request stays pending.
func (m *CertManager) answer(ctx context.Context, c *Certificate, a *authority.Manager, revocations revocation.Source) {
	var copied Certificate
	m.View(func([]*Certificate) { copied = *c })
	if copied.Refused {
		m.Edit(func([]*Certificate) {
			c.Issuing = false
			c.Refusal = &certmanager.Refusal{Final: true, Message: "the name is not granted", Since: time.Now()}
		})
		return
	}
	began := time.Now()
	signed, err := copied.sign(ctx, a, revocations)
	if err != nil || ctx.Err() != nil || time.Since(began) > 30*time.Second {
		return
	}
	m.Edit(func([]*Certificate) {
		if c.Issuing && c.signed == nil && c.Revision == copied.Revision {
			c.signed = signed
		}
	})
}

// sign issues the next certificate, as package csr/certmanager does.
func (c *Certificate) sign(ctx context.Context, a *authority.Manager, revocations revocation.Source) (*Secret, error) {
	id, err := ca.SecretID(a.CurrentDomain(), c.Namespace, c.Name)
	if err != nil || revocations.Revoked().Identity(id.String()) {
		return nil, fmt.Errorf("%s is invalid or revoked", c.Key())
	}
	current := ""
	if c.Stored != nil && !c.Forgotten {
		current = hex.EncodeToString(c.Stored.Chain[0].AuthorityKeyId)
	}
	signer, err := a.Secrets.For(ctx, id, current)
	if err != nil {
		return nil, err
	}
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // cannot fail
	token, err := signer.Issuer.Prepare(a.Secrets.Profile(), ca.Request{
		ID: signer.ID, PublicKey: key.Public(), DNSNames: []string{c.Name + "." + c.Namespace + ".svc"},
		Requester: audit.Requester{Cluster: Cluster, Namespace: c.Namespace},
	})
	if err != nil {
		return nil, err
	}
	issued, err := signer.Issuer.Issue(ctx, token)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(issued.DER)
	if err != nil {
		return nil, err
	}
	return &Secret{
		Chain: append([]*x509.Certificate{leaf}, signer.Issuer.Chain()...), Roots: signer.Roots,
		described: &certmanager.Secret{
			ID: signer.ID, Serial: leaf.SerialNumber, IssuerKeyID: leaf.AuthorityKeyId, NotBefore: leaf.NotBefore,
			NotAfter: leaf.NotAfter, DNSNames: leaf.DNSNames, Chain: signer.Issuer.Chain(), Roots: signer.Roots,
			Signed: time.Now().Truncate(time.Second),
		},
	}, nil
}
