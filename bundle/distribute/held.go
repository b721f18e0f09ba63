package distribute

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file holds back the proxies' first CRL while unknown CAs may share an external root: once Envoy has any CRL, it
// rejects the leaves of every issuer without one. A revocation that is stored in that situation is marked as held. Its
// entries do not turn on the proxies' CRLs until the config declares the other CAs.
//
// A parent decides for its fleet. It tells the clusters that the other CAs are undeclared, and they then mark their own
// revocations too. The parent has only their CRLs, so each cluster reports that all of its entries are held.

const (
	// undeclaredAtParent is the reason with which a parent withholds CRLs from the clusters that follow it, and
	// heldAtCluster begins a cluster's Report.Unenforced in reply. Other releases compare both, so do not reword them.
	undeclaredAtParent = "the root's key is external, and `siblings` does not declare the other CAs under it"
	heldAtCluster      = "its proxies' CRL is held back."
	seeSeveralCAs      = " (docs/operate/revocation.md#several-cas-under-one-root)"

	undeclaredAdvice = "Other CAs may share the external root, so proxies would not get the CRL of a revocation. "
	declareSiblings  = "List the other CAs under `siblings` in the %s config. If there are none, set `siblings: []` " +
		"and reload the servers" + seeSeveralCAs
)

// heldCRLs tells whether the proxies' CRL is held back, and how to release it.
type heldCRLs struct {
	config  *Config
	sender  *sender
	manager *revocation.Manager
}

// marksHeld reports whether a revocation that is stored now must be marked as held.
func (h heldCRLs) marksHeld() bool {
	s := h.sender.chosen.Load()
	if s == nil {
		// There is no selection yet. A needless mark is harmless, because it has an effect only while the selection is
		// Undeclared.
		state := h.config.state()
		return topologyOf(h.config, time.Now()).ExternalRoot && (state.Parent == nil || parentHolds(state))
	}
	return s.Undeclared && len(s.CRLs) == 0
}

// remedy says how to release the CRLs, or returns "" unless those of a new revocation would be held back.
func (h heldCRLs) remedy() string {
	switch s := h.sender.selection(); {
	case !s.Holds():
		return ""
	case h.config.state().Parent != nil:
		return fmt.Sprintf(declareSiblings, "parent's")
	case s.FileGap() != "":
		return "Correct ca-crl.pem: " + s.FileGap() + seeSeveralCAs
	}
	return fmt.Sprintf(declareSiblings, "server's")
}

// whyHeld says why proxies would not get the CRLs of a new revocation, and how to release them, or "".
func (h heldCRLs) whyHeld() string {
	remedy := h.remedy()
	if remedy == "" {
		return ""
	}
	return "the proxies' CRL is held back, because with it they would reject the workloads of any other CA under " +
		"the external root. " + remedy
}

// report makes a response incomplete if its revocation is held back. For a dry run, or a revocation that matches no
// certificate yet, it only adds a warning.
func (h heldCRLs) report(r *document.Revocation, dryRun bool, resp *chanceryv1.RevokeResponse) {
	mayMatch := resp.GetCount() > 0 || r.Serial != "" || (r.Node == "" && len(h.config.state().Downstream) > 0)
	if why := h.whyHeld(); why != "" && mayMatch && !dryRun {
		resp.Delayed = cmp.Or(resp.Delayed, why)
	} else if why != "" {
		resp.Warnings = append(resp.Warnings, why)
	}
}

// heldBack returns whyHeld, but only while a revoked certificate may still be valid. An entry on a CRL does not show
// that, because a CRL lists expired certificates for a while.
func (h heldCRLs) heldBack() string {
	if !h.sender.selection().Revoking {
		return ""
	}
	now := time.Now()
	s := h.config.state()
	found := anyFound(h.manager.State().Counts)
	bySerial := slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool {
		return r.Serial != "" && now.Before(*cmp.Or(r.Until, &now))
	})
	inCluster := slices.ContainsFunc(s.Hierarchy().CRLs(), func(c document.IssuerCRL) bool {
		return c.Entries > 0 && now.Before(c.Next)
	})
	if !found && !bySerial && !inCluster {
		return ""
	}
	return h.whyHeld()
}

// HeldAdviceAtInit is Monitor.HeldAdvice for a new CA that has an external root, no parent to follow and no siblings.
func HeldAdviceAtInit() string {
	return undeclaredAdvice + fmt.Sprintf(declareSiblings, "server's") + "."
}

// isHeld reports whether a revocation is marked as held, and has not come into effect since. It has if the CA had only
// a generated root in between, and a rotation from that root has brought the present external one. Holding it again
// would make proxies accept what they have rejected.
func isHeld(s *document.DomainState, r *document.Revocation) bool {
	if !r.Held() {
		return false
	}
	generated := false
	for root := range s.Authorities.OfKind(document.KindRoot) {
		since := root.Created
		if x := s.Rotation; x != nil && x.Reason == document.ReasonUndo && (x.ToRoot == root.ID) != x.Back {
			since = x.Started
		}
		if !root.HasKey() && !since.After(r.Time) {
			return true
		}
		generated = generated || root.HasKey()
	}
	return !generated
}

// newestHeld returns the time of the newest held revocation, or zero.
func newestHeld(s *document.DomainState) (newest time.Time) {
	for i := range s.Revocations {
		if r := &s.Revocations[i]; isHeld(s, r) {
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
		if r := &s.Revocations[i]; !isHeld(s, r) {
			times[r.Time.Unix()] = true
		}
	}
	return len(times) > 0 && hasEntry(own.CRLs, func(t time.Time) bool { return times[t.Unix()] })
}

// onlyHeld reports whether all entries of a parent's CRLs come from held revocations. all is own followed by the CRLs
// of the clusters. The document lacks a cluster's own revocations. So unless a cluster reports that it holds back, an
// entry that is newer than every held revocation counts as not held.
func onlyHeld(s *document.DomainState, own, all siblings.Lists) bool {
	held := map[string]bool{}
	for _, x := range s.Downstream {
		for _, c := range x.CRLs {
			if c.Entries > 0 && x.Report != nil && strings.HasPrefix(x.Report.Unenforced, heldAtCluster) {
				held[string(c.CRL)] = true
			}
		}
	}
	others := collect.Filter(all.CRLs[len(own.CRLs):], func(der []byte) bool { return !held[string(der)] })
	newest := newestHeld(s)
	return (!newest.IsZero() || len(held) > 0) && !listsUnheld(s, own) && !hasEntry(others, newest.Before)
}

// parentHolds reports whether this CA follows a parent that withholds CRLs only because other CAs are undeclared.
func parentHolds(s *document.DomainState) bool {
	return s.Parent != nil && slices.Equal(s.Parent.Withheld, []string{undeclaredAtParent})
}
