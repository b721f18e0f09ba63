package distribute

import (
	"cmp"
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file holds back the proxies' first CRL while unknown CAs may share an external root: once Envoy has any CRL, it
// rejects the leaves of every issuer without one. A revocation that is stored in that situation is marked as held. Its
// entries do not turn on the proxies' CRLs until the config declares the other CAs.

const (
	// undeclaredAtParent is the reason with which a parent withholds CRLs from the clusters that follow it.
	undeclaredAtParent = "the root's key is external, and `siblings` does not declare the other CAs under it"
	seeSeveralCAs      = " (docs/operate/revocation.md#several-cas-under-one-root)"
)

// marksHeld reports whether a revocation that is stored now must be marked as held.
func (d *Distributor) marksHeld() bool {
	s := d.sent.selection.Load()
	if s == nil {
		// There is no selection yet. A needless mark is harmless, because it has an effect only while the selection is
		// Undeclared.
		return d.topology(time.Now()).ExternalRoot && d.state().Parent == nil
	}
	return s.Undeclared && len(s.CRLs) == 0
}

// newestHeld returns the time of the newest held revocation, or zero.
func newestHeld(s *document.DomainState) (newest time.Time) {
	for i := range s.Revocations {
		if r := &s.Revocations[i]; r.Held() {
			newest = clock.Later(newest, r.Time)
		}
	}
	return newest
}

// hasEntry reports whether a CRL has an entry whose time matches. An entry has the time of the revocation that caused
// it, in whole seconds, and so identifies that revocation.
func hasEntry(crls [][]byte, matches func(time.Time) bool) bool {
	return slices.ContainsFunc(crls, func(der []byte) bool {
		l, err := x509.ParseRevocationList(der)
		return err == nil && slices.ContainsFunc(l.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
			return matches(e.RevocationTime)
		})
	})
}

// listsUnheld reports whether this CA's own CRLs list a revocation that is not held.
func listsUnheld(s *document.DomainState, own siblings.Lists) bool {
	times := map[int64]bool{}
	for i := range s.Revocations {
		if r := &s.Revocations[i]; !r.Held() {
			times[r.Time.Unix()] = true
		}
	}
	return len(times) > 0 && hasEntry(own.CRLs, func(t time.Time) bool { return times[t.Unix()] })
}

// onlyHeld reports whether all entries of the CRLs come from held revocations. all is own followed by the CRLs of the
// clusters. The document lacks a cluster's own revocations, so an entry there counts as one if it is newer than every
// held revocation.
func onlyHeld(s *document.DomainState, own, all siblings.Lists) bool {
	newest := newestHeld(s)
	return !newest.IsZero() && !listsUnheld(s, own) && !hasEntry(all.CRLs[len(own.CRLs):], newest.Before)
}

// withheldByParent returns why the parent withholds CRLs. If the parent only holds back its own revocations, and this
// cluster has one that is not held, nothing is withheld.
func withheldByParent(s *document.DomainState, own siblings.Lists) []string {
	if s.Parent == nil || (slices.Equal(s.Parent.Withheld, []string{undeclaredAtParent}) && listsUnheld(s, own)) {
		return nil
	}
	return s.Parent.Withheld
}

// whyHeld says why proxies would not get the CRLs of a new revocation, and how to release them, or "".
func (d *Distributor) whyHeld() string {
	s := d.selection()
	if !s.Holds() {
		return ""
	}
	remedy := "List the other CAs under `siblings` in the server's config. If there are none, set `siblings: []` " +
		"and reload the servers"
	if gap := s.FileGap(); gap != "" {
		remedy = "Correct ca-crl.pem: " + gap
	}
	return "the proxies' CRL is held back, because with it they would reject the workloads of any other CA under " +
		"the external root. " + remedy + seeSeveralCAs
}

// reportHeld makes a response incomplete if its revocation is held back. For a dry run, or a revocation that matches no
// certificate yet, it only adds a warning.
func (d *Distributor) reportHeld(r *document.Revocation, dryRun bool, resp *chanceryv1.RevokeResponse) {
	mayMatch := resp.GetCount() > 0 || r.Serial != "" || (r.Node == "" && len(d.state().Downstream) > 0)
	if why := d.whyHeld(); why != "" && mayMatch && !dryRun {
		resp.Delayed = cmp.Or(resp.Delayed, why)
	} else if why != "" {
		resp.Warnings = append(resp.Warnings, why)
	}
}

// heldBack returns whyHeld, but only while a revoked certificate may still be valid. An entry on a CRL does not show
// that, because a CRL lists expired certificates for a while.
func (d *Distributor) heldBack() string {
	if !d.selection().Revoking {
		return ""
	}
	now := time.Now()
	s := d.state()
	found := anyFound(d.manager.State().Counts)
	bySerial := slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool {
		return r.Serial != "" && now.Before(*cmp.Or(r.Until, &now))
	})
	inCluster := slices.ContainsFunc(s.HierarchyCRLs(), func(c document.IssuerCRL) bool {
		return c.Entries > 0 && now.Before(c.Next)
	})
	if !found && !bySerial && !inCluster {
		return ""
	}
	return d.whyHeld()
}
