package machines

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/api/machinesv1"
	"github.com/chancery-project/chancery/internal/machine/enroll/proof"
	"github.com/chancery-project/chancery/internal/machine/rows"
	"github.com/chancery-project/chancery/internal/text"
)

// method is a parsed MethodConfig. Exactly one of oidc and x509 is set.
type method struct {
	name, group string
	lifetime    time.Duration
	oidc        *proof.OIDC
	x509        *proof.X509
}

// byMethod verifies the credential of a configured method.
func (r *Registry) byMethod(ctx context.Context, q *machinesv1.EnrollRequest) (*candidate, error) {
	m := r.methods[q.GetMethod()]
	if m == nil {
		return nil, deny(codes.Unauthenticated, csr.ReasonEnrollMethod, "machines.methods has no %.80q", q.GetMethod())
	}
	bundleKey, err := r.bundleKey()
	if err != nil {
		return nil, err
	}
	got, err := m.verify(ctx, q, bundleKey)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(got.Name, m.generateName(got.Subject, q.GetKey()))
	if err := checkName("name", name); err != nil {
		return nil, deny(codes.Unauthenticated, proof.ReasonClaim, "%v", err)
	}
	return &candidate{
		name: name, credential: got.Credential, lifetime: m.lifetime, replaces: true, share: shareOfMethods,
		machine: document.Machine{
			Path: cmp.Or(got.Path, defaultPath(name)), Group: m.group, Method: m.name, Subject: got.Subject,
		},
		check: func(v rows.View, _ time.Time) (bool, *csr.Denial) {
			return rows.UsedTokens.Get(v, got.Use) != nil, m.checkEvictions(v, name, got)
		},
		spend: func(tx *rows.Tx, _ time.Time) { rows.UsedTokens.Put(tx, got.Use, new(got.Expires.UTC())) },
	}, nil
}

func (m *method) verify(ctx context.Context, q *machinesv1.EnrollRequest, bundleKey []byte) (proof.Result, error) {
	p := q.GetCertificate()
	switch {
	case m.oidc != nil && p == nil:
		return m.oidc.Verify(ctx, string(q.GetCredential()), time.Now())
	case m.x509 != nil && p != nil:
		return m.x509.Verify(
			proof.Possession{Chain: p.GetChain(), Time: p.GetTime().AsTime(), Signature: p.GetSignature()},
			proof.Binding{BundleKey: bundleKey, MachineKey: q.GetKey()}, time.Now())
	}
	return proof.Result{}, deny(codes.Unauthenticated, csr.ReasonEnrollMethod,
		"method %s takes another kind of credential", m.name)
}

// generateName names a machine of a method without a name template. A certificate's subject is one machine, but many
// may share that of an OIDC token, such as the jobs of a repository.
func (m *method) generateName(subject string, key []byte) string {
	if m.x509 != nil {
		key = []byte(subject)
	}
	sum := sha256.Sum256(key)
	return fmt.Sprintf("%s-%x", text.Clip(m.name, 64), sum[:8])
}

// checkEvictions refuses an evicted machine. It is recognized by its name, and also by its subject wherever it could
// come back under another name: with a generated one, or by another method.
func (m *method) checkEvictions(v rows.View, name string, got proof.Result) *csr.Denial {
	refuse := func(evicted string, e *document.Eviction) *csr.Denial {
		return deny(codes.PermissionDenied, csr.ReasonMachineEvicted,
			"machine %s was evicted at %s; an admin can run `chancery machine allow %[1]s`", evicted, text.Time(e.Time))
	}
	if e := rows.Evictions.Get(v, name); e != nil {
		return refuse(name, e)
	}
	for _, e := range rows.Evictions.Find(v, rows.OfSubject(got.Subject)) {
		if got.Name == "" || e.Value.Method != m.name {
			return refuse(e.Name, e.Value)
		}
	}
	return nil
}
