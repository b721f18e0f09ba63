package authority

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust/pki"
)

// current returns the last accepted files with the path that applies now, or nil.
func (f *Files) current() *plugged.Set {
	return withPathInUse(f.newest.Load(), f.replica.Document(), f.config.Domain)
}

// under returns the plugged-in files if their issuer is under a root, and otherwise nil.
func (f *Files) under(root string) *plugged.Set {
	if set := f.current(); set != nil && FilesRootID(set) == root {
		return set
	}
	return nil
}

// InUse reports whether the plugged-in files supply the issuers under the active root.
func (f *Files) InUse() bool {
	if f.config.Plugged == nil {
		return false
	}
	doc := f.replica.Document()
	issuer, err := doc.Active(f.config.Domain, document.KindIssuer)
	return err == nil && (!issuer.HasKey() || f.under(issuer.RootID()) != nil)
}

// Roots returns the roots that are in the plugged-in files now, even if the files were rejected.
func (f *Files) Roots() []*x509.Certificate {
	if p := f.config.Plugged; p != nil {
		if set, err := plugged.Read(p.Dir, p.Layout); err == nil {
			return set.Roots
		}
	}
	return nil
}

// Path returns the path from the issuer in the plugged-in files to a root, or nil if they have another root.
func (f *Files) Path(root *x509.Certificate) []*x509.Certificate {
	set := f.under(pki.ID(root))
	if set == nil {
		return nil
	}
	path, _ := pki.Verify(set.Chain, []*x509.Certificate{root}, pki.Names{}, time.Now())
	return path
}

// Swap returns the last accepted plugged-in files and the root change that they request. The set is nil if there are
// none.
func (f *Files) Swap(now time.Time) (*plugged.Set, SwapStep, error) {
	set := f.current()
	seen := f.history.Load()
	if set == nil || seen == nil {
		return nil, SwapStep{}, nil
	}
	step, err := CheckSwap(f.replica.Document(), f.config.Domain, set, *seen, f.config.Plugged.Dir, now)
	return set, step, err
}

// replacesIssuer reports whether the files' issuer may replace the active one without a rotation: it is under the
// active root, or under another untainted root of the bundle if the active issuer also came from the files.
func (f *Files) replacesIssuer(doc *document.Document) bool {
	set := f.current()
	state := doc.OrEmpty(f.config.Domain)
	using, err := doc.Active(f.config.Domain, document.KindIssuer)
	if set == nil || err != nil {
		return false
	}
	root := state.Authorities.Get(document.KindRoot, FilesRootID(set))
	if root == nil { // it may be stored under another ID, which filesAdopter.sync corrects
		bundle, err := doc.Bundle(f.config.Domain)
		return err == nil && state.Rotation == nil && !using.HasKey() && pki.Leads(set.Chain, bundle.Roots()...)
	}
	spare := state.Rotation == nil && root.Tainted == nil
	filesInUse := !using.HasKey()
	return root.ID == using.RootID() || (spare && filesInUse)
}

// dropped reports whether a prepared issuer, which may be nil, came from plugged-in files that have another one now.
// A replica that never read it could neither sign its CRL nor acknowledge the document.
func (f *Files) dropped(x *document.Authority) bool {
	set := f.current()
	return x != nil && !x.HasKey() && set != nil && x.ID != pki.ID(set.Chain[0])
}

// checkCurrent returns an error if the files have an issuer under a root that a rotation has stopped using. The
// error makes this replica give up the leadership, so that one with current files can lead.
func (f *Files) checkCurrent(doc *document.Document) error {
	r := doc.OrEmpty(f.config.Domain).Rotation
	if r == nil || r.Back || !r.HasSigned() || r.Phase == document.PhaseIssue || f.under(r.FromRoot) == nil {
		return nil
	}
	return fmt.Errorf(
		"the files in %s contain an issuer under root %s, which rotation %s replaces; put the files of issuer %s there",
		f.config.Plugged.Dir, r.FromRoot, r.ID, r.ToIssuer)
}

// lacksKey returns the error for a plugged-in issuer that is missing from this server's files.
func (f *Files) lacksKey(x *document.Authority) error {
	if f.config.Plugged == nil {
		return errPlugged
	}
	if rejected := f.rejected.Load(); f.newest.Load() == nil && rejected != nil && *rejected != nil {
		return fmt.Errorf("the files in %s were rejected: %w", f.config.Plugged.Dir, *rejected)
	}
	err := fmt.Errorf("the authority document names issuer %s, but the files in %s lack its key",
		x.ID, f.config.Plugged.Dir)
	if set := f.newest.Load(); set != nil {
		return fmt.Errorf("%w: they contain issuer %x. Give every replica the named issuer's files, or those of a "+
			"new issuer under root %s, and keep them there until it signs", err, pki.KeyID(set.Chain[0]), x.RootID())
	}
	return err
}
