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

// This file holds back the proxies' first CRL while unknown CAs may share the root; see package siblings.

const (
	// undeclaredAtParent is the reason with which a parent withholds CRLs from the clusters that follow it.
	undeclaredAtParent = "the root's key is external, and `siblings` does not declare the other CAs under it"
	seeSeveralCAs      = " (docs/operate/revocation.md#several-cas-under-one-root)"
)

// marksHeld reports whether a revocation that is stored now is held.
func (d *Distributor) marksHeld() bool {
	s := d.sent.selection.Load()
	if s == nil { // the mark has no effect once the selection is known not to be Undeclared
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

// hasEntry reports whether a CRL has an entry whose time matches. That is the time of its revocation, in seconds.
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

// onlyHeld returns siblings.Topology.Held. all is own with the CRLs of the clusters, whose own revocations the document
// lacks. An entry that is newer than every held revocation is one of those.
func onlyHeld(s *document.DomainState, own, all siblings.Lists) bool {
	newest := newestHeld(s)
	return !newest.IsZero() && !listsUnheld(s, own) && !hasEntry(all.CRLs[len(own.CRLs):], newest.Before)
}

// withheldByParent returns why the parent withholds CRLs. Its hold does not apply to a revocation of this cluster.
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

// reportHeld makes a response incomplete if its revocation is held back. It warns if nothing is on the CRLs for it yet.
func (d *Distributor) reportHeld(r *document.Revocation, dryRun bool, resp *chanceryv1.RevokeResponse) {
	mayMatch := resp.GetCount() > 0 || r.Serial != "" || (r.Node == "" && len(d.state().Downstream) > 0)
	if why := d.whyHeld(); why != "" && mayMatch && !dryRun {
		resp.Delayed = cmp.Or(resp.Delayed, why)
	} else if why != "" {
		resp.Warnings = append(resp.Warnings, why)
	}
}

// heldBack is whyHeld while a held revocation may have a valid certificate. A CRL lists expired ones for a while.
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
