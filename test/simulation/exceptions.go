package simulation

import (
	"crypto/x509"
	"regexp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// Exception is a limit of the product, under which one of the first two checks need not hold.
//
// The user must be told of it when it applies. By default, status must not be clean, which the fourth check enforces.
// With Told, the command that caused the exception must print something that matches it, or the exception does not
// apply. With ByDoctor, `doctor` may report it on the agent's host instead.
type Exception struct {
	Name       string
	Page, Says string // a page of the manual, and the words with which it states the limit
	Told       string
	ByDoctor   bool

	// covers reports whether the exception applies now. With Told, a command must also have opened a window.
	covers func(*sim, violation) bool
}

// Exceptions are all the exceptions. A new one does not fix a fault.
var Exceptions = []Exception{{
	Name: "peer without CRLs", Page: "docs/operate/revocation.md", Says: "federated trust domains",
	Told: `(?i)federated`,
	covers: func(_ *sim, v violation) bool {
		return v.withdrawal != nil && v.withdrawal.holder != nil && v.verifier.federatedWith(v.withdrawal.holder)
	},
}, {
	Name: "outage", Page: "docs/operate/outages.md", Says: "Until the SVIDs expire",
	covers: func(s *sim, v violation) bool {
		return v.is(world.ErrExpired, world.ErrNoSVID, world.ErrRevoked) && s.cutOff(v.prover)
	},
}, {
	Name: "late news", Page: "docs/operate/revocation.md", Says: "A disconnected agent keeps its last CRLs",
	covers: func(s *sim, v violation) bool {
		if v.reason == issuing {
			return false
		}
		lateKey := v.token && v.is(world.ErrUnknownKey)
		lateImport := v.check == accepted && v.prover.site.Name == "peer" && v.verifier != v.prover
		late := v.reason == still || lateKey || lateImport
		notSent := v.withdrawal != nil && s.disturbed(v.withdrawal.site)
		missedTaint := lateKey && s.inWindow("tainted JWT key") && s.cutOff(v.prover)
		return late && (s.cutOff(v.verifier) || notSent || missedTaint)
	},
}, {
	Name: "wrong clock", Page: "docs/operate/outages.md", Says: "work again within 3 minutes",
	covers: (*sim).causedByClock,
}, {
	Name: "tainted JWT key", Page: "docs/identities/jwt.md", Says: "until they next fetch the keys", Told: `.`,
	covers: func(s *sim, v violation) bool {
		aboutKey := (v.token && v.check == accepted) ||
			(v.withdrawal != nil && v.withdrawal.what == "key" && v.reason == still)
		return aboutKey && v.verifier.site.Name == "peer"
	},
}, {
	Name: unreportedKeys, Page: "docs/identities/jwt.md", Says: "only when it has reported its keys again",
	covers: func(s *sim, v violation) bool {
		ofCluster := v.token && v.is(world.ErrUnknownKey) && v.prover.site.parent != nil && v.verifier.site != v.prover.site
		return ofCluster && s.inWindow(unreportedKeys) && (s.disturbed(v.prover.site) || v.verifier.site.Name == "peer")
	},
}, {
	Name: "deadline", Page: "docs/operate/rotation.md",
	Says: "After the deadline, the rotation skips every gate",
	Told: `"deadline"`,
	covers: func(s *sim, v violation) bool {
		lags := func(w *workload) bool { return s.cutOff(w) || w.site.Name == "peer" }
		if !v.lacksTrust() {
			return false
		}
		return lags(v.verifier) || lags(v.prover) || (s.layout.Sibling && v.verifier.site != v.prover.site)
	},
}, {
	Name: leftBehind, Page: "docs/operate/rotation.md",
	Says: "at most 10 minutes for consumers that are disconnected or have exited", Told: `"absentUntil"`,
	covers: func(s *sim, v violation) bool { return v.lacksTrust() && (s.cutOff(v.verifier) || s.cutOff(v.prover)) },
}, {
	// No gate waits for a revoked identity. Until its agent returns, it has only a revoked SVID, which its peers reject.
	Name: "revoked while absent", Page: "docs/operate/rotation.md", Says: "or its identity is revoked",
	covers: func(s *sim, v violation) bool {
		if !v.lacksTrust() || v.token || !s.cutOff(v.verifier) {
			return false
		}
		held := v.verifier.X509()
		return held != nil && held.LeafSince.Before(v.verifier.restored) && s.isWithdrawn(serialOf(held.Leaf()))
	},
}, {
	Name: "override", Page: "docs/operate/rotation.md",
	Says: "The consumers that lag may then reject their peers", Told: `"overrides": \[\s*\{`,
	covers: func(_ *sim, v violation) bool { return v.lacksTrust() },
}, {
	// It excuses nothing between workloads. See secretsMayBreak.
	Name: skippedSecret, Page: "docs/operate/rotation.md", Says: "The programs that use a skipped Secret",
	Told:   `"overrides": \[\s*\{`,
	covers: func(*sim, violation) bool { return false },
}, {
	Name: "peer that cannot fetch", Page: "docs/operate/outages.md", Says: "Workloads trust its last bundle",
	covers: func(s *sim, v violation) bool {
		return v.verifier.site.Name == "peer" && v.verifier != v.prover && v.reason != again &&
			(s.cutOff(v.verifier) || s.disturbed(s.site("main")))
	},
}, {
	Name: "lost authority", Page: "docs/operate/recovery.md",
	Says:   "The restored CA does not have such an issuer",
	Told:   `(?m)^(root|issuer|JWT key|the migration|the removal of root|Roots, issuers and JWT keys)`,
	covers: func(_ *sim, v violation) bool { return v.lacksTrust() },
}, {
	// The checks forget these revocations and taints, so that no violation is left to cover.
	Name: "lost revocations", Page: "docs/operate/recovery.md", Says: "If the store is empty",
	Told:   `Revocations made after the export are lost|the removal of trust domain`,
	covers: func(*sim, violation) bool { return false },
}, {
	Name: "lost issuance log", Page: "docs/operate/recovery.md", Says: "issuance log is gone",
	covers: func(s *sim, v violation) bool {
		return v.withdrawal != nil && v.withdrawal.what == "certificate" && s.inWindow("lost issuance log")
	},
}, {
	Name: "forgotten cluster", Page: "docs/clusters/downstream.md",
	Says: "Calls between it and the others fail until it has caught up", Told: `.`,
	covers: func(s *sim, v violation) bool {
		left := func(w *workload) bool { return w != nil && w.site.parent != nil && s.disturbed(w.site) }
		return left(v.verifier) || (v.check == accepted && left(v.prover))
	},
}, {
	Name: "cluster without the tainted root", Page: "docs/clusters/downstream.md", Says: "never gets the tainted root",
	covers: func(s *sim, v violation) bool {
		r := s.site("main").rotation.Rotation
		lacksTainted := func(w *workload) bool {
			return w.site.parent != nil && !slices.ContainsFunc(w.X509().OwnRoots(), func(c *x509.Certificate) bool {
				return idOf(c) == r.FromRoot
			})
		}
		replacing := r != nil && r.Reason == "compromised" && v.is(world.ErrUnknownRoot, world.ErrNoCRL)
		return replacing && (lacksTainted(v.verifier) || lacksTainted(v.prover))
	},
}, {
	Name: "new cluster", Page: "docs/clusters/downstream.md", Says: "reject a new cluster's first certificates",
	covers: func(s *sim, v violation) bool {
		if !v.is(world.ErrNoCRL) || v.prover.site.parent == nil {
			return false
		}
		age := time.Since(v.prover.site.added)
		return age < restartLag || (age < s.layout.TTL+recoveryLag && (s.cutOff(v.verifier) || s.cutOff(v.prover)))
	},
}, {
	Name: "tainted root", Page: "docs/operate/rotation.md", Says: "workloads trust whatever the thief signs",
	covers: func(s *sim, v violation) bool {
		if v.withdrawal == nil || v.withdrawal.chain == nil || s.strict { // revocations hold throughout a recovery
			return false
		}
		root := v.verifier.X509().RootOf(v.withdrawal.chain)
		return root != nil && s.isWithdrawn(idOf(root))
	},
}, {
	Name: "followed SPIRE", Page: "docs/operate/revocation.md", Says: "That turns CRLs off for all proxies",
	covers: func(s *sim, v violation) bool {
		return v.withdrawal != nil && v.withdrawal.what == "certificate" && s.inWindow("followed SPIRE")
	},
}, {
	Name: "frozen program", Page: "docs/operate/outages.md",
	Says:   "each workload that lacks its current SVID",
	covers: func(_ *sim, v violation) bool { return v.verifier.Frozen() || (v.prover != nil && v.prover.Frozen()) },
}, {
	// No Kubernetes API server lists the pods, so status cannot tell that this one still runs.
	Name: "absent sidecar", Page: "docs/operate/operations.md", Says: "from one that was switched off", ByDoctor: true,
	covers: func(s *sim, v violation) bool {
		lacksSVID := v.is(world.ErrExpired, world.ErrNoSVID, world.ErrRevoked)
		return lacksSVID && !v.prover.isMachine() && s.isImpaired(v.prover.Agent.Host)
	},
}}

// KnownFault is a fault of the product that is not fixed yet. Unlike an exception, it has no excuse.
//
// The script of its name in testdata/known must fail with Kind, so a fix has to remove both. Random runs tolerate the
// violations that covers selects. Without covers, a run that reaches the fault fails.
type KnownFault struct {
	Name, Kind string
	covers     func(*sim, violation) bool
}

// KnownFaults are the expected failures.
var KnownFaults []KnownFault

// knownFault returns the known fault that covers a violation, unless it has the name in except.
func (s *sim) knownFault(v violation, except string) *KnownFault {
	for i, f := range KnownFaults {
		if f.covers != nil && f.Name != except && f.covers(s, v) {
			return &KnownFaults[i]
		}
	}
	return nil
}

// excuse is why a violation is no failure.
type excuse struct {
	name     string // of an exception or a known fault; empty for none
	hidden   bool   // status need not know of the violation
	byDoctor bool
}

func (s *sim) excuse(v violation) (x excuse) {
	if f := s.knownFault(v, s.expected); f != nil {
		return excuse{name: f.Name, hidden: true}
	}
	if s.strict && v.check == accepted && !v.token && !v.verifier.federatedWith(v.prover) {
		return x
	}
	for _, e := range Exceptions {
		if (e.Told == "" || s.inWindow(e.Name)) && e.covers(s, v) {
			x = excuse{e.Name, x.hidden || e.Told != "", x.byDoctor || e.ByDoctor}
		}
	}
	x.hidden = x.hidden || v.verifier.site.Name == "peer" // only the status of main's family is checked
	return x
}

// window is a time in which an exception may apply.
type window struct {
	name  string
	from  time.Time // zero if it opens at once
	until time.Time
	open  func() bool // if not nil, until starts to count when this is first false
	after time.Duration
}

// told opens a window for an exception, if the command's output tells of it. It lasts for a time after open, which may
// be nil, has become false.
func (s *sim) told(name string, r reply, after time.Duration, open func() bool) bool {
	e := Exceptions[slices.IndexFunc(Exceptions, func(e Exception) bool { return e.Name == name })]
	if !regexp.MustCompile(e.Told).MatchString(r.text()) {
		return false
	}
	s.windows = append(s.windows, window{name: name, until: time.Now().Add(after), open: open, after: after})
	return true
}

func (s *sim) inWindow(name string) (in bool) {
	for i := range s.windows {
		w := &s.windows[i]
		if w.name != name {
			continue
		}
		if w.open != nil && !w.open() {
			w.open = nil
			w.until = time.Now().Add(w.after)
		}
		in = in || (!time.Now().Before(w.from) && (w.open != nil || time.Now().Before(w.until)))
	}
	return in
}
