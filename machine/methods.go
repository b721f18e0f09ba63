package machine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/proof"
)

// method is a parsed MethodConfig. Exactly one of its verifiers is set.
type method struct {
	name, group string
	kind        string // its key in the config
	lifetime    time.Duration
	// sharesSubjects is set if a name template tells apart several machines of one subject. Evicting one of them then
	// does not block the others.
	sharesSubjects bool

	oidc *proof.OIDC
	x509 *proof.X509
	aws  *proof.AWS
	tpm  *proof.TPM
}

// checkFiles returns an error if a file that the method's config names cannot be used.
func (m *method) checkFiles() error {
	switch {
	case m.x509 != nil:
		return m.x509.CheckFiles()
	case m.aws != nil:
		return m.aws.CheckFiles()
	case m.tpm != nil:
		return m.tpm.CheckFiles()
	case m.oidc != nil:
		return m.oidc.CheckFiles()
	}
	return nil
}

// outlastsMachines reports whether an AWS method accepts an instance's document for longer than its machine stays
// enrolled. A copy of the document could then enroll again after the machine has expired or was purged.
func (m *method) outlastsMachines(purgeAfter time.Duration) bool {
	outlasts := func(d time.Duration) bool { return d > 0 && m.aws.MaxAge() > d }
	return m.aws != nil && (outlasts(m.lifetime) || outlasts(purgeAfter))
}

// methodOf returns the method of a request, and what a proof must be bound to.
func (r *Registry) methodOf(q *adminv1.EnrollRequest) (*method, proof.Binding, error) {
	m := r.methods[q.GetMethod()]
	if m == nil {
		return nil, proof.Binding{}, deny(codes.Unauthenticated, csr.ReasonEnrollMethod,
			"machines.methods has no %.80q", q.GetMethod())
	}
	if !m.takesProofOf(q) {
		return nil, proof.Binding{}, deny(codes.Unauthenticated, csr.ReasonEnrollMethod,
			"method %s takes another kind of credential", m.name)
	}
	bundleKey, err := r.bundleKey()
	return m, proof.Binding{BundleKey: bundleKey, MachineKey: q.GetKey()}, err
}

// takesProofOf reports whether a request has a certificate proof exactly if the method is X.509, and a TPM proof
// exactly if it is TPM. OIDC and AWS take neither.
func (m *method) takesProofOf(q *adminv1.EnrollRequest) bool {
	hasCertificate := q.GetCertificate() != nil
	hasTPM := q.GetTpm() != nil
	return hasCertificate == (m.x509 != nil) && hasTPM == (m.tpm != nil)
}

// challenge answers the first call of an enrollment by TPM.
func (r *Registry) challenge(q *adminv1.EnrollRequest) (*adminv1.EnrollResponse, error) {
	m, binding, err := r.methodOf(q)
	if err != nil {
		return nil, err
	}
	now := time.Now().Truncate(time.Second)
	c, err := m.tpm.Challenge(endorsementOf(q.GetTpm()), binding, r.env.Sealer, now)
	if err != nil {
		return nil, err
	}
	return &adminv1.EnrollResponse{Challenge: &adminv1.TPMChallenge{
		CredentialBlob: c.CredentialBlob, EncryptedSeed: c.EncryptedSeed, Time: timestamppb.New(now),
	}}, nil
}

func endorsementOf(p *adminv1.TPMProof) proof.Endorsement {
	return proof.Endorsement{Key: p.GetEndorsementKey(), Chain: p.GetChain()}
}

// byMethod verifies the credential of a configured method.
func (r *Registry) byMethod(ctx context.Context, q *adminv1.EnrollRequest) (*candidate, error) {
	m, binding, err := r.methodOf(q)
	if err != nil {
		return nil, err
	}
	got, err := m.verify(ctx, q, binding, r.env.Sealer)
	if err != nil {
		return nil, err
	}
	// Without a name template, the name is generated from the subject. For OIDC it is generated from the machine's key
	// instead, because many machines may share a subject, such as the jobs of a repository.
	holder := []byte(got.Subject)
	if m.oidc != nil {
		holder = q.GetKey()
	}
	name := cmp.Or(got.Name, generatedName(m.name, holder))
	if err := checkName("name", name); err != nil {
		return nil, deny(codes.Unauthenticated, proof.ReasonClaim, "%v", err)
	}
	c := &candidate{
		name: name, credential: got.Credential, lifetime: m.lifetime, share: shareOfMethods,
		machine: document.Machine{
			Path: cmp.Or(got.Path, defaultPath(name)), Group: m.group, Method: m.name, Subject: got.Subject,
		},
	}
	if m.aws != nil {
		m.allowOncePerInstance(c, got)
	} else {
		m.allowOncePerCredential(c, got)
	}
	return c, nil
}

// allowOncePerCredential prevents a replay by recording the credential as used. A new credential may replace the
// enrollment.
func (m *method) allowOncePerCredential(c *candidate, got proof.Result) {
	c.replaces = true
	c.check = func(v rows.Reader, _ time.Time) (bool, *csr.Denial) {
		return rows.UsedTokens.Get(v, got.Use) != nil, m.checkEvictions(v, c.name, got)
	}
	c.spend = func(tx *rows.Tx, _ time.Time) { rows.UsedTokens.Put(tx, got.Use, new(got.Expires.UTC())) }
}

// allowOncePerInstance prevents a replay with checkInstance, because an EC2 instance's document can be reused.
func (m *method) allowOncePerInstance(c *candidate, got proof.Result) {
	c.check = func(v rows.Reader, now time.Time) (bool, *csr.Denial) {
		retried, taken := c.checkInstance(v, now)
		return retried, cmp.Or(m.checkEvictions(v, c.name, got), taken)
	}
	c.spend = func(*rows.Tx, time.Time) {}
}

// checkInstance lets only the first enrollment of an EC2 instance succeed, across all methods. Every process on the
// instance can read its document, so a second enrollment proves nothing. retried is set if the same key has already
// enrolled.
func (c *candidate) checkInstance(v rows.Reader, now time.Time) (retried bool, _ *csr.Denial) {
	for _, have := range rows.Machines.Find(v, rows.OfInstance(c.machine.Subject)) {
		switch m := have.Value; {
		case m.Expired(now):
		case have.Name == c.name && m.Method == c.machine.Method && bytes.Equal(m.Key, c.machine.Key):
			retried = true
		default:
			return false, deny(codes.AlreadyExists, proof.ReasonInstanceEnrolled,
				"this instance has been enrolled as machine %s since %s; %s", have.Name, text.Time(m.Enrolled),
				replaceAdvice(have.Name, m))
		}
	}
	return retried, nil
}

// verify checks the request's credential with the method's verifier.
func (m *method) verify(
	ctx context.Context, q *adminv1.EnrollRequest, b proof.Binding, mac proof.MACKey,
) (proof.Result, error) {
	switch now := time.Now(); {
	case m.oidc != nil:
		return m.oidc.Verify(ctx, string(q.GetCredential()), now)
	case m.x509 != nil:
		p := q.GetCertificate()
		return m.x509.Verify(
			proof.Possession{Chain: p.GetChain(), Time: p.GetTime().AsTime(), Signature: p.GetSignature()}, b, now)
	case m.aws != nil:
		got, err := m.aws.Verify(q.GetCredential(), now)
		got.Subject = rows.InstancePrefix + got.Subject
		return got, err
	default:
		p := q.GetTpm()
		return m.tpm.Verify(endorsementOf(p), b, mac, p.GetSecret(), p.GetTime().AsTime(), now)
	}
}

// generatedName names a machine of a method without a name template: METHOD-HASH, with a hash of holder.
func generatedName(method string, holder []byte) string {
	sum := sha256.Sum256(holder)
	return fmt.Sprintf("%s-%x", text.Clip(method, 64), sum[:8])
}
