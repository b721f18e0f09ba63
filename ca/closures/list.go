package closures

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// This file decides whether one open connection must close, given the revocations that the agent has from a server. A
// revocation names serials, identities, or a cutoff: a time before which issued certificates are revoked.

// keyCompromise is a CRLReason of RFC 5280 section 5.3.1.
const keyCompromise = 1

// cutoffMargin allows for the whole seconds of NotBefore, and for the clocks of replicas.
const cutoffMargin = 2 * time.Second

// List is what an agent knows at one time. It is immutable. The zero List closes nothing.
type List struct {
	// Paths holds the SPIFFE ID paths of the revoked identities, sorted. Policies and secure naming reject those
	// identities.
	Paths []string
	// Changed is when the list last changed in more than Paths, or zero if it has nothing else.
	Changed time.Time
	// Settled takes the value of Changed after SettleTime, when proxies have the CRLs that came with the change. It
	// never returns to zero.
	Settled time.Time
	// Broadened is when the list last gained a reason for a broad verdict.
	Broadened time.Time
	// StolenUntil is the latest time at which a proxy may have trusted a stolen root, or zero.
	StolenUntil time.Time
	// Restored is the time of the latest restore of an identity, or zero.
	Restored time.Time

	serials        map[string]bool
	cutoffs        map[subject]time.Time
	backdate       time.Duration // of the CA's certificates; needed to estimate the time of issue
	bundle         *trust.Bundle
	roots, issuers *x509.CertPool // set with StolenUntil
}

// subject is what a cutoff applies to. The zero subject is every certificate.
type subject struct{ path, cluster, node string }

// Verdict says whether a connection must close.
type Verdict struct {
	// Reason is empty if the connection may stay open.
	Reason string
	// Broad is set if the reason also applies to honest peers, whose connections should not all close at once.
	Broad bool
}

func newList(m *chanceryv1.Closures, b *trust.Bundle) *List {
	l := &List{
		Paths: slices.Sorted(slices.Values(m.GetPaths())), serials: map[string]bool{}, cutoffs: map[subject]time.Time{},
		backdate: m.GetBackdate().AsDuration(), bundle: b,
	}
	for _, serial := range m.GetSerials() {
		l.serials[string(serial)] = true
	}
	for _, c := range m.GetCutoffs() {
		of := subject{c.GetPath(), c.GetCluster(), c.GetNode()}
		l.cutoffs[of] = clock.Later(l.cutoffs[of], c.GetTime().AsTime())
		if of.path != "" {
			l.Restored = clock.Later(l.Restored, l.cutoffs[of])
		}
	}
	return l
}

// Empty reports whether the list closes nothing.
func (l *List) Empty() bool { return len(l.Paths) == 0 && l.Changed.IsZero() }

// Judge decides on a connection, by the DER leaf that its peer has authenticated with, and the time when it began. The
// flag bound says that the proxy accepts each trust domain only under its own roots. Otherwise the thief of a root can
// claim any domain, or none.
func (l *List) Judge(der []byte, began time.Time, bound bool) Verdict {
	leaf, err := x509.ParseCertificate(der)
	// A peer is exempt from the check for stolen roots if it names none of this CA's trust domains, and the proxy has
	// verified its domain.
	federated := err == nil && bound
	if err == nil {
		for _, uri := range leaf.URIs { // a policy in Envoy matches any of them
			if domain, err := trust.ParseDomain(uri.Host); err != nil || l.bundle.Of(domain) == nil {
				continue
			}
			federated = false
			if v := l.revoked(leaf, uri.Path); v.Reason != "" {
				return v
			}
		}
	}
	if began.Before(l.StolenUntil) && !federated && (err != nil || !l.verifies(leaf)) {
		return Verdict{Reason: "the peer's certificate may be from a stolen root", Broad: true}
	}
	return Verdict{}
}

// revoked returns the verdict on a leaf whose SPIFFE ID has the given path in one of this CA's trust domains.
func (l *List) revoked(leaf *x509.Certificate, path string) Verdict {
	if _, is := slices.BinarySearch(l.Paths, path); is {
		return Verdict{Reason: "the peer's identity is revoked"}
	}
	narrow := Verdict{Reason: "the peer's certificate is revoked"}
	if l.serials[string(leaf.SerialNumber.Bytes())] || l.within(subject{path: path}, leaf) {
		return narrow
	}
	if a, _ := ca.AttestationOf(leaf); a != nil && a.Node != "" && l.within(subject{"", a.Cluster, a.Node}, leaf) {
		return narrow
	}
	if l.within(subject{}, leaf) {
		return Verdict{Reason: narrow.Reason, Broad: true}
	}
	// The revocations of other CAs arrive only as CRL entries.
	if _, reason, listed := l.bundle.FileCRLs().Entry(leaf); listed && reason == keyCompromise {
		return narrow
	}
	return Verdict{}
}

// within reports whether a leaf was issued before the cutoff of a subject, if that has one. The time of issue is only
// an estimate, so the CRL decides where it can.
func (l *List) within(of subject, leaf *x509.Certificate) bool {
	cutoff, has := l.cutoffs[of]
	if !has {
		return false
	}
	now := time.Now()
	crls := l.bundle.FileCRLs()
	issued := ca.IssuedAt(leaf, l.backdate)
	revoked, _, listed := crls.Entry(leaf)
	switch {
	// The CRL entry is from this revocation or an earlier one, so the doubt goes against the leaf. The entry of a later
	// revocation proves nothing, because that one may be routine.
	case listed && !revoked.After(cutoff.Add(cutoffMargin)):
		return issued.Before(cutoff.Add(cutoffMargin))
	// A valid leaf that is not listed is spared if its issuer's CRL is at hand, or if it may be another CA's. A new
	// handshake would admit it.
	case !listed && now.Before(leaf.NotAfter):
		attestation, _ := ca.AttestationOf(leaf)
		mayBeOfAnotherCA := attestation == nil || of == subject{}
		if mayBeOfAnotherCA || crls.Covers(leaf, now) == nil {
			return false
		}
	}
	return issued.Before(cutoff.Add(-cutoffMargin))
}

// verifies reports whether a leaf is from a current issuer, whether or not it has expired.
func (l *List) verifies(leaf *x509.Certificate) bool {
	_, err := leaf.Verify(x509.VerifyOptions{
		Roots: l.roots, Intermediates: l.issuers, CurrentTime: clock.Earlier(time.Now(), leaf.NotAfter),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err == nil
}
