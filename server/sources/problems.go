package sources

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file reports three findings. root.offered: a source signs under a new root, which an admin must accept.
// source.unused: the config has a source that the CA does not use. source.missing: the CA needs a source that is not
// set or does not work.

// Checker reports where the config and the authority document disagree about the sources of roots, issuers and keys.
type Checker struct {
	Domain    trust.Domain
	Authority *authority.Manager
	Rotation  *controller.Manager
	Keys      *KeyStores
	Parent    *Renewer // nil without one
	ParentErr error    // why the parent's client could not be created at the start

	// What the config sets.
	SVIDKeyType                  ca.KeyType
	HasIssuer, HasPreviousIssuer bool
	HasParent                    bool // `parent` is set; otherwise Parent is from `previous.parent`
	HasPreviousParent            bool // `previous.parent` is set in addition to `parent`
}

// Problems returns the findings about offered roots, and about sources that are missing or no longer used.
func (c *Checker) Problems() []health.Finding {
	all := slices.Concat(c.filesProblems(), c.parentProblems(), c.keyStoreProblems())
	for i, p := range all {
		if u := c.Authority.Document().Of(c.Domain).Undo; u != nil && p.ID == "source.unused" {
			all[i].Problem += ". If it is the previous root's source, `chancery rotate rollback` needs it until " +
				text.Time(u.Until)
		}
	}
	if err := c.Rotation.ReplacementError(); err != nil {
		all = append(all, health.Warn("rotation.config", "rotation.replace", "is not applied", err.Error())...)
	}
	return all
}

func offered(subject string, root *x509.Certificate) health.Finding {
	return health.Found("root.offered", health.Warning, subject,
		"offers a new root; compare the fingerprint with its owner, then run `chancery rotate start --root "+
			"--new-root %s`. The root is %.200q, with ID %s", pki.Fingerprint(root), root.Subject.String(),
		pki.ID(root))
}

func unused(key, why string) []health.Finding {
	return []health.Finding{health.Found("source.unused", health.Warning, key, "in the config is not in use: %s", why)}
}

func missing(key, why string) []health.Finding {
	return []health.Finding{health.Found("source.missing", health.Warning, key, "in the config %s", why)}
}

// rotatesRoot reports whether a root rotation is in progress, which may need the sources of both sides.
func (c *Checker) rotatesRoot() bool {
	r := c.Authority.Document().Rotating(c.Domain)
	return r != nil && r.Kind == document.KindRoot
}

// filesProblems compares the plugged-in issuer files, the config's `issuer`, with the active issuer.
func (c *Checker) filesProblems() []health.Finding {
	a := c.Authority
	issuer, err := a.Document().Active(c.Domain, document.KindIssuer)
	if err != nil {
		return nil
	}
	if !c.HasIssuer && !issuer.HasKey() && c.Parent == nil {
		return missing("issuer", fmt.Sprintf("is not set, but the active issuer %s was plugged in from files; set it "+
			"again, or if the files are lost run `chancery rotate start --root --new-root generate`", issuer.ID))
	}
	set, step, err := a.Files.Swap(time.Now())
	switch {
	case set == nil || err != nil || c.rotatesRoot() || step.Kind == authority.SwapAdd:
		return nil // nothing to compare, or a change is under way
	case step.Kind == authority.SwapOffer:
		return []health.Finding{offered("issuer", step.Root)}
	case !a.Files.InUse():
		why := fmt.Sprintf("its issuer is under root %s, and the active root is %s. Remove `issuer`, "+
			"or after a rollback restore the previous files", authority.FilesRootID(set), issuer.RootID())
		for _, root := range set.Roots {
			if pki.ID(root) == authority.FilesRootID(set) && a.Sources.IsNewRoot(root) {
				why += fmt.Sprintf(". To move to its root after all, run `chancery rotate start --root --new-root %s`",
					pki.Fingerprint(root))
			}
		}
		return unused("issuer", why)
	case authority.FilesRootID(set) != issuer.RootID() && step.Hint != "":
		return missing("issuer", fmt.Sprintf("lacks the active issuer %s; restore its files: %s", issuer.ID, step.Hint))
	case c.HasPreviousIssuer && issuer.ID == pki.ID(set.Chain[0]):
		return unused("previous.issuer", "`issuer` has the active issuer. Remove it")
	}
	return nil
}

// offeredRoot returns the parent's new root, if that waits for an admin.
func (c *Checker) offeredRoot() *x509.Certificate {
	if c.Parent == nil || c.Parent.followed != nil {
		return nil
	}
	root := collect.Find(c.Parent.Roots(), c.Authority.Sources.IsNewRoot)
	if root == nil || c.Rotation.Planner.Policy.RootToFollow() != nil {
		return nil
	}
	return root
}

// OfferedRootGauge is the metric of the finding root.offered, for a parent that no longer renews the issuer.
func (c *Checker) OfferedRootGauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_ca_parent_root_offered",
		Help: "1 while the parent CA signs under a root that an admin must accept before the issuer expires, else 0.",
	}, func() float64 {
		offers := func(p health.Finding) bool { return p.ID == "root.offered" }
		return process.Truth(len(c.Authority.Sources.ExternalRoots()) > 0 &&
			slices.ContainsFunc(c.parentProblems(), offers))
	})
}

// parentProblems compares the parent's last answer, its offer, with the CA's roots. An offer has a chain if the parent
// has signed, and otherwise an error.
func (c *Checker) parentProblems() []health.Finding {
	if c.Parent == nil || c.Parent.followed != nil { // a followed parent's roots need no admin
		return nil
	}
	a := c.Authority
	key := "parent"
	if !c.HasParent {
		key = "previous.parent"
	}
	offer := c.Parent.renewer.Offer()
	externalRoots := a.Sources.ExternalRoots()
	if root := c.offeredRoot(); root != nil {
		p := offered(key, root)
		if i := a.Signing.InUse(); i != nil && len(externalRoots) > 0 {
			p.Problem += ". The issuer under the old root expires at " + text.Time(i.NotAfter())
		}
		return []health.Finding{p}
	} else if c.Rotation.Planner.Policy.RootToFollow() != nil {
		return nil
	}
	// trusted: the parent signs under a root that is in the bundle.
	trusted := false
	if bundle, err := a.Document().Bundle(c.Domain); err == nil {
		trusted = slices.ContainsFunc(bundle.All(), offer.Under)
	}
	switch {
	case c.ParentErr != nil && offer.Chain == nil:
		return missing(key, "cannot be used: "+c.ParentErr.Error())
	case c.rotatesRoot(): // a root rotation may need both sources, so neither is unused
	case offer.Chain != nil && !trusted && len(offer.Roots) == 0 && len(externalRoots) > 0 && !c.leftRoot(offer.Chain):
		return []health.Finding{health.Found("root.offered", health.Warning, key,
			"signs under an unknown root, %.200q, and does not send it; get that certificate from its owner, then "+
				"run `chancery rotate start --root --new-root FILE`", offer.Chain[len(offer.Chain)-1].Issuer.String())}
	case offer.Err != nil && offer.Chain == nil && len(externalRoots) == 0: // such as a former parent after a migration
		return unused(key, "the issuers under the active root have another source. Remove it, or correct it before "+
			"you move to its root: "+offer.Err.Error())
	case offer.Err != nil && offer.Chain == nil && c.HasPreviousParent:
		return missing(key, "does not sign: "+offer.Err.Error())
	case offer.Chain != nil && !trusted && c.isTainted(offer.Chain):
		return unused(key, "it signs under a root that was given up as compromised. Remove it, or give that CA a "+
			"root with a new key. If only an issuer was stolen, see docs/move-in/existing-ca.md#readmit-a-root")
	case offer.Chain != nil && (len(externalRoots) == 0 || !trusted):
		return unused(key, "the issuers under the active root have another source. Remove it, or move to its root "+
			"with `chancery rotate start --root --new-root FILE`")
	case c.HasPreviousParent && len(externalRoots) > 0 && offer.Under(externalRoots[0].Certificate):
		return unused("previous.parent", "`parent` signs under the active root. Remove it")
	}
	return nil
}

// isTainted reports whether a chain has a tainted key, or names a tainted root that it does not include.
func (c *Checker) isTainted(chain []*x509.Certificate) bool {
	state := c.Authority.Document().Of(c.Domain)
	return state.Taints().CheckUntainted(chain...) != nil ||
		state.Taints().Ever()[string(document.KindRoot)+document.RootOf(chain)] != nil
}

// leftRoot reports whether a chain names a root that a rotation has removed.
func (c *Checker) leftRoot(chain []*x509.Certificate) bool {
	return slices.ContainsFunc(c.Authority.Document().Of(c.Domain).Past, func(p document.PastRotation) bool {
		return p.FromRoot == document.RootOf(chain) && p.Outcome != document.OutcomeAborted
	})
}

// keyStoreProblems reports a key store that is throttled or did not open, and a previous one that is no longer needed.
func (c *Checker) keyStoreProblems() []health.Finding {
	k := c.Keys
	switch {
	case k.throttled():
		return []health.Finding{health.Found("keys.throttled", health.Warning, "keys.kms",
			"has refused signatures; this server now makes at most %.0f signatures a second", k.SignRate())}
	case k.Err() != nil:
		key := "keys"
		if k.currentErr == nil {
			key = "previous.keys"
		}
		return missing(key, fmt.Sprintf("did not open; correct it and restart: %v", cmp.Or(k.currentErr, k.previousErr)))
	case k.previous != nil && !k.needsPrevious(c.Authority.Document().KeyRefs()):
		return unused("previous.keys", "it holds no key that the CA needs. Remove it")
	}
	return nil
}

// CredentialProblems reports a credential for Vault that cannot be renewed.
func (c *Checker) CredentialProblems() (all []health.Finding) {
	if c.Parent == nil {
		return nil
	}
	for _, v := range c.Parent.vaults {
		if v == nil {
			continue
		}
		if err := v.failure.Load(); err != nil && *err != nil {
			all = append(all, health.Found("parent.credential", health.Warning, "Vault at "+v.address,
				"needs another credential: %s", renewal.Shorten(*err)))
		}
	}
	return all
}

// SVIDTypeProblems reports SVIDs that are not what the config suggests.
func (c *Checker) SVIDTypeProblems() []health.Finding {
	issuer := c.Authority.Signing.InUse()
	if issuer == nil || c.rotatesRoot() {
		return nil
	}
	have := issuer.SVIDKeyType()
	want := cmp.Or(c.SVIDKeyType, ca.P256)
	text := ""
	if have.PostQuantum() && have != want {
		text = fmt.Sprintf("is %s, but SVIDs have %s keys until the root is rotated", want, have)
	} else if want.PostQuantum() && have != want {
		text = fmt.Sprintf("is %s, but SVIDs have classical keys until the root is rotated", want)
	} else if i := slices.IndexFunc(issuer.Chain(), isClassical); i >= 0 && have.PostQuantum() {
		text = fmt.Sprintf("is %s, but the SVIDs are not post-quantum, because CA %.200q has a classical key",
			want, issuer.Chain()[i].Subject.String())
	} else {
		return nil
	}
	return []health.Finding{health.Found("keys.svid-type", health.Warning, "keys.svidType", "%s", text)}
}

func isClassical(c *x509.Certificate) bool { return c.PublicKeyAlgorithm != x509.MLDSA }
