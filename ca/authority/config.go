package authority

import (
	"cmp"
	"crypto/x509"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Manager.
type Config struct {
	Domain    trust.Domain
	Store     store.Store
	Sealer    *keys.Sealer
	Log       *audit.Log
	Logger    *slog.Logger
	Replica   string        // name of this server among those that share the store; "server" if empty
	MarkFile  string        // high-water mark file, which detects rollbacks; empty for none
	Profiles  []*ca.Profile // each issuer is checked against them before use
	Plugged   *Plugged      // issuer files, if any; see Sources for when they are used
	SavedKeys string        // file in which the server saves the keys from Plugged for its next start; empty for none
	// IssuanceLog is the issuance log that Log is mirrored to; zero for none. The document must list the same for this
	// server.
	IssuanceLog document.LogState
	Keys        keys.Store // where new keys are made; nil = in memory, to be sealed into the document
	KeyType     ca.KeyType // of new roots; default p256
	// IssuerKeyType is the type of new issuers of classical SVIDs. The default is ca.IssuerType of their root.
	IssuerKeyType ca.KeyType
	// SVIDKeyType is the type of the issuers and SVIDs under a new ML-DSA root. The default is P-256.
	SVIDKeyType ca.KeyType
	// DerivedNames is what Init stores as the document's field of that name.
	DerivedNames bool
	// CrossSign says whether the old root cross-signs the new one in a planned rotation, and SVIDs carry that
	// certificate. If it is nil, Document.CrossSigns, which Init has stored, decides whether the old root signs, and
	// SVIDs do not carry the certificate until an admin asks for that.
	CrossSign *bool
	// RootTTL and IssuerTTL are the lifetimes of new authorities. Zero selects the defaults of package ca.
	RootTTL, IssuerTTL time.Duration
	// Roots are the roots of an external CA. Init adopts them and generates no key; the issuer comes from Request and
	// Import.
	Roots []*x509.Certificate
	// Parented is set if a parent CA signs the issuers under external roots (package parent/renewal). Open then needs
	// no issuer.
	Parented bool
	// Secrets is the result of Profile.ForSecrets if this server signs certificates in Secrets, and otherwise nil. It
	// does not belong in Profiles, whose lifetimes bound what rotations wait for.
	Secrets *ca.Profile
	// Idle promises that the caller signs no SVID before it calls Manager.Serve; see replica.Config.
	Idle bool
}

// Plugged names the directory of a plugged-in issuer.
type Plugged struct {
	Dir    string
	Layout plugged.Layout
	// Previous, if set, names the files that these replace. They only supply their issuer's key after a restart.
	Previous *Plugged
	// ForgetKey keeps the key out of Config.SavedKeys.
	ForgetKey bool
}

// name returns this replica's name.
func (c Config) name() string { return cmp.Or(c.Replica, "server") }

// Own returns the entry of this server in a document; nil if it is not registered there.
func (c Config) Own(d *document.Document) *document.LogState {
	return d.Own(c.name(), c.IssuanceLog.Key)
}
