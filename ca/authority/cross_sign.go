package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// CrossSigner has the old root certify the root that a rotation generates.
type CrossSigner struct {
	config Config
	cache  *Issuers
}

// ErrCrossSignOff means that only the config keeps the old root from cross-signing the new one.
var ErrCrossSignOff = errors.New("rotation.crossSign is off")

// Check returns why the active root will not cross-sign the root that a rotation generates, or nil.
func (x *CrossSigner) Check(doc *document.Document, r *document.Rotation) error {
	old, err := doc.Active(x.config.Domain, document.KindRoot)
	if err != nil {
		return err
	}
	cert, err := old.X509()
	if err != nil {
		return err
	}
	keyType, _ := ca.TypeOf(cert.PublicKey)
	enabled := doc.CrossSigns
	if x.config.CrossSign != nil {
		enabled = *x.config.CrossSign
	}
	switch {
	case r.Reason == document.ReasonCompromised || len(doc.OrEmpty(x.config.Domain).Authorities.Tainted()) > 0:
		return errors.New("a key is compromised")
	case r.Migration != nil:
		return errors.New("the new root belongs to another trust domain")
	case !old.HasKey():
		return errors.New("this server does not have the old root's key")
	// The cross-certificate and the new issuer would be two CAs below the old root.
	case cert.MaxPathLen == 0 || cert.MaxPathLen == 1:
		return fmt.Errorf("the old root has path length %d, and would need 2", cert.MaxPathLen)
	case time.Until(cert.NotAfter) < MaxTTL(x.config.Profiles):
		return errors.New("an SVID could outlast the old root")
	case keyType.PostQuantum() || x.config.KeyType.PostQuantum():
		return errors.New("one of the roots has an ML-DSA key, which would add kilobytes to every handshake")
	case !enabled:
		return ErrCrossSignOff
	}
	return nil
}

// ServesNew reports whether SVIDs carry a new cross-certificate without waiting for an admin's command.
func (x *CrossSigner) ServesNew() bool { return x.config.CrossSign != nil && *x.config.CrossSign }

// openRoot opens the root that must cross-sign the one that a rotation is about to generate, or returns nil.
func (x *CrossSigner) openRoot(ctx context.Context, doc *document.Document, r *document.Rotation) (*ca.Issuer, error) {
	generatesRoot := r.Kind == document.KindRoot && r.ToRoot == ""
	if !generatesRoot || x.Check(doc, r) != nil {
		return nil, nil
	}
	signer, _, err := x.cache.Root(ctx, doc, r.FromRoot)
	if err != nil {
		return nil, x.failed(r, err)
	}
	return signer, nil
}

// failed handles a failure of the old root's key. It returns an error that stops the rotation, because the
// rotation's plan has promised a cross-certificate. If the rotation was started with --force, it audits that there will
// be none, and returns nil.
func (x *CrossSigner) failed(r *document.Rotation, err error) error {
	err = fmt.Errorf("the old root cannot cross-sign the new one: %w", err)
	forced := slices.ContainsFunc(r.Overrides, func(o document.Override) bool { return o.Gate == "chain" })
	switch {
	case errors.Is(err, keys.ErrThrottled), errors.Is(err, context.Canceled): // the key itself may work
		return err
	case !forced:
		return fmt.Errorf("%w. To rotate without a cross-certificate, run `chancery rotate rollback`, and start "+
			"again with --force", err)
	}
	x.config.Logger.Warn("rotating without a cross-certificate", "rotation", r.ID, "reason", err.Error())
	detail := fmt.Sprintf("rotation %s proceeds with --force, although %v", r.ID, err)
	return x.config.Log.AppendAsync(audit.Record{Event: audit.Admin, Actor: r.Actor, Detail: detail})
}

// sign has the old root, signer, certify a generated root. If the result is never stored, neither is the new
// root's key, so the certificate is then harmless. It returns nil without an error if failed lets the rotation
// proceed.
func (x *CrossSigner) sign(
	ctx context.Context, signer *ca.Issuer, root *x509.Certificate, r *document.Rotation,
) (*document.CrossSigned, error) {
	cert, err := signer.CrossSign(ctx, root, audit.Requester{Method: "rotation " + r.ID, User: r.Actor})
	if err != nil {
		return nil, x.failed(r, err)
	}
	return &document.CrossSigned{
		Signer: r.FromRoot, Root: pki.ID(root), Certificate: string(trust.EncodeCertificates(cert)),
		Until: cert.NotAfter.Add(-MaxTTL(x.config.Profiles)).UTC(), Stopped: !x.ServesNew(),
	}, nil
}
