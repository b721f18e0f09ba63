// Package authority manages a server's roots and issuers. It creates and loads the authority document, keeps the active
// issuer ready to sign, renews it, and adopts issuers from plugged-in files, imports and parent CAs.
//
// A server signs only with the issuer that its document marks active. If that key cannot be opened, it signs nothing.
// The issuer and the document are atomics, so issuing never calls the store.
//
// A root is never created implicitly: Init runs on an explicit command, and MakeSuccessors only for a rotation. An
// external root enters the bundle only through a rotation, which an admin or the plugged-in files start.
package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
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
	Plugged   *Plugged      // issuer files, if any; see sources.go for when they are used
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

// Manager manages the CA. It holds the issuer that the newest authority document marks active.
type Manager struct {
	*replica.Replica // the replica's copy of the document
	config           Config
	issuer           atomic.Pointer[ca.Issuer]
	inUse            atomic.Pointer[KeyedIssuer] // the same issuer, with its key
	pair             atomic.Pointer[Pair]        // the same issuer, with a migration's second issuer
	noIssuer         atomic.Pointer[error]       // why there is no issuer
	failed           atomic.Pointer[error]       // error of the last reconcile, if any
	newest           atomic.Pointer[plugged.Set] // plugged-in files that passed all checks
	filesErr         atomic.Pointer[error]       // why the plugged-in files were last rejected
	changedTTLs      atomic.Pointer[lifetimes]   // see SetLifetimes

	warned  time.Time // time of the last warning; owned by reconcileLoop
	running time.Time // when reconcileLoop started; owned by it

	invalid   bool   // the active issuer was outside its validity at the last take; guarded by the change lock
	taken     uint64 // last version that take saw; guarded by the change lock
	cache     *Issuers
	announce  func(context.Context) error // nil result: the CRLs are distributed; see Announce
	consumers Consumers                   // see Vet; may be nil
	siblings  Siblings                    // see WaitFor; may be nil
	holds     func() bool                 // whether new revocations are held; see HoldWhile; may be nil
	wake      chan struct{}               // wakes reconcileLoop
	used      func()                      // called when the issuer or its roots change
	seen      atomic.Pointer[SwapHistory] // history of the plugged-in roots
	staged    bool                        // rotations, and not Run, renew the issuer; see Staged
	making    atomic.Pointer[makeFailure] // error of the last MakeSuccessors, if any
	saver     keySaver

	undeleted sync.Map // the references of keys that the key store has not deleted in time
}

// Init creates the first document, with a new root and issuer or from existing ones. It returns store.ErrConflict if a
// document exists. A crash leaves the store without a document, so Init can be called again.
func Init(ctx context.Context, c Config, actor string) (*document.Document, error) {
	if _, _, err := c.Store.Load(ctx); err == nil {
		return nil, fmt.Errorf(
			"creating authorities: %w: an authority document already exists; `authority show` prints it",
			store.ErrConflict)
	} else if !errors.Is(err, store.ErrMissing) {
		return nil, err
	}
	doc := document.New()
	doc.DerivedNames = c.DerivedNames
	doc.CrossSigns = c.CrossSign != nil && *c.CrossSign
	if c.IssuanceLog.Key != "" {
		doc.Logs[0] = c.IssuanceLog
	}
	if err := doc.Register(c.name(), doc.Logs[0]); err != nil {
		return nil, err
	}
	if c.MarkFile != "" { // before the document lists this server: from then on a missing mark is an error
		if err := replica.WriteHighWaterMark(c.MarkFile, c.Domain, c.Sealer, replica.Mark{}); err != nil {
			return nil, err
		}
	}
	if err := c.Log.Announce(ctx, audit.Record{Actor: actor,
		Detail: "authority init for trust domain " + c.Domain.String()}); err != nil {
		return nil, err
	}
	var err error
	switch {
	case c.Plugged != nil && len(c.Roots) > 0:
		err = errors.New("a plugged-in issuer supplies its own roots; no others can be given")
	case c.Plugged != nil:
		if err = c.Plugged.Check(c.Domain, c.Profiles); err == nil {
			err = c.adoptFiles(doc)
		}
	case len(c.Roots) > 0:
		err = c.adoptRoots(doc, c.Roots)
	default:
		err = c.generateFirst(ctx, doc, actor)
	}
	if err != nil {
		return nil, err
	}
	for root := range doc.State(c.Domain).Authorities.OfKind(document.KindRoot) {
		setSVIDKeyType(root, c.SVIDKeyType)
	}
	if _, err := document.MakeBundleKey(doc, c.Domain, c.Sealer); err != nil {
		return nil, err
	}
	data, err := doc.Encode(c.Sealer)
	if err != nil {
		return nil, err
	}
	return doc, c.Store.Create(ctx, doc.Version, data)
}

// Open loads the document, registers this server in it, and opens the active issuer. If the document is missing, the
// error names the command to run. An issuer that is expired or not yet valid is left for Run to replace.
func Open(ctx context.Context, c Config) (*Manager, error) {
	a, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	if c.Plugged != nil && c.Plugged.ForgetKey { // even if the start fails
		a.saveKeys()
	}
	if err := a.openActive(ctx, a.openPlugged()); err != nil {
		return nil, err
	}
	a.saveKeys()
	return a, nil
}

// openActive opens the active issuer. The server starts without one if a source or a rotation can still supply one.
// rejected is why the plugged-in files cannot be used, which matters only if they must have the key.
func (a *Manager) openActive(ctx context.Context, rejected error) error {
	c := a.config
	doc := a.Document()
	now := time.Now()
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	switch {
	case err != nil && a.offline() && c.Parented:
		return nil
	case err != nil && a.offline():
		return fmt.Errorf("%w: %w", err, ErrOffline)
	case err != nil:
		return err
	}
	// In the switch below, a case without a body starts the server without an issuer.
	use, err := a.activeOf(ctx, doc)
	switch {
	case err == nil:
		a.swap(ctx, use)
		return nil
	case a.expiredRoots(now) != nil: // only a running server can replace them
	case !issuer.HasKey() && rejected != nil:
		return rejected
	case !issuer.HasKey(): // another replica may store the key, or a rotation replaces it
	// no source can supply an issuer, so an admin must import one first
	case issuer.Expired(now) && a.offline() && !c.Parented && c.Plugged == nil && a.stateOf(doc).Rotation == nil:
		return fmt.Errorf("%w: %w", err, ErrOffline)
	// A valid issuer that does not open is a fault. An invalid one is tolerated, because its root may still renew it,
	// or the clock may be corrected.
	case !outsideValidity(issuer, now):
		return err
	}
	a.noIssuer.Store(&err)
	return nil
}

// load opens the document without opening an issuer.
func load(ctx context.Context, c Config) (*Manager, error) {
	a := &Manager{
		config: c, announce: func(context.Context) error { return nil }, wake: make(chan struct{}, 1), used: func() {},
	}
	var err error
	a.Replica, err = replica.Open(ctx, replica.Config{
		Name: c.name(), Domain: c.Domain, Store: c.Store, Sealer: c.Sealer, Logger: c.Logger, Log: c.Log,
		MarkFile: c.MarkFile,
		Issuance: c.IssuanceLog, MaxTTL: MaxTTL(c.Profiles), Idle: c.Idle,
	})
	if err != nil {
		return nil, err
	}
	a.config.Domain = a.Replica.Domain()
	a.cache = a.newIssuers()
	a.OnTake(a.take)
	a.OnWrite(a.dropKeys)
	a.SetLeaderCheck(a.checkCanLead)
	return a, nil
}

// newIssuers returns an empty issuer cache.
func (a *Manager) newIssuers() *Issuers {
	c := a.config
	return &Issuers{
		config: IssuersConfig{
			Domain: c.Domain, Sealer: c.Sealer, Keys: c.Keys, KeyType: c.IssuerKeyType, Log: c.Log,
			Profiles: c.Profiles,
		},
		manager: a,
	}
}

// offline reports whether the root key is external.
func (a *Manager) offline() bool {
	root, err := a.Document().Active(a.config.Domain, document.KindRoot)
	return err == nil && !root.HasKey()
}

// Issuer returns the active issuer, or the reason why nothing can be issued.
func (a *Manager) Issuer() (*ca.Issuer, error) { return a.usable(a.issuer.Load()) }

// usable checks that an issuer may sign now, and caps the expiry of its certificates while the store has not confirmed
// the document. i may be nil.
func (a *Manager) usable(i *ca.Issuer) (*ca.Issuer, error) {
	if why := a.MaySign(); why != nil {
		return nil, why
	}
	switch why := a.noIssuer.Load(); {
	case i == nil && why != nil:
		return nil, a.withExpiredRoots(*why)
	case i == nil:
		return nil, errors.New("no issuer yet")
	}
	if err := checkValidity(i, time.Now()); err != nil {
		return nil, a.withExpiredRoots(err)
	}
	return a.bounded(i, time.Now())
}

// Bundle returns the roots of the newest document.
func (a *Manager) Bundle() (*trust.Bundle, error) { return a.Document().Bundle(a.config.Domain) }

// InUse returns the active issuer, even if it has expired, or nil if there is none. It is not for signing.
func (a *Manager) InUse() *ca.Issuer { return a.issuer.Load() }

// swap starts using an issuer. The caller holds the change lock or has exclusive access.
func (a *Manager) swap(ctx context.Context, use KeyedIssuer) {
	i := use.Issuer
	a.cache.Keep(use)
	a.inUse.Store(&use)
	a.issuer.Store(i)
	a.updatePair(ctx)
	a.config.Logger.Info("issuer in use", "issuer", i.SKI(), "not_after", i.NotAfter().UTC(), "generation",
		i.Bundle().Generation())
	a.used()
}

// OnUse sets a function that is called whenever the issuer or its roots change. It must not block. Call it before Run.
func (a *Manager) OnUse(f func()) { a.used = f }

// take switches to the active issuer of a newly adopted document. If that issuer cannot be opened, issuing stops: a
// server never falls back to another issuer.
func (a *Manager) take(ctx context.Context, doc *document.Document) {
	if a.taken != doc.Version {
		defer a.wakeReconcile()
		a.evictIssuers(doc)
	}
	a.taken = doc.Version
	if invalid := issuerInvalid(doc, a.config.Domain, time.Now()); invalid != a.invalid { // also after a clock jump
		a.invalid = invalid
		defer a.wakeReconcile()
	}
	use, err := a.activeOf(ctx, doc)
	current := a.inUse.Load()
	switch {
	case err == nil && current != nil && current.Issuer == use.Issuer:
		a.updatePair(ctx)
	case err == nil:
		a.swap(ctx, use)
	default:
		why := a.noIssuer.Swap(&err)
		a.inUse.Store(nil)
		a.pair.Store(nil)
		if had := a.issuer.Swap(nil) != nil; had || why == nil || (*why).Error() != err.Error() {
			a.config.Logger.Error("cannot issue certificates: the active issuer is unusable on this server",
				"reason", err.Error())
		}
	}
}

// evictIssuers forgets the issuers, with their keys, that are neither in the document nor in the plugged-in files.
func (a *Manager) evictIssuers(doc *document.Document) {
	keep := map[string]bool{}
	for _, state := range doc.Domains {
		for i := range state.Authorities {
			keep[state.Authorities[i].ID] = true
		}
	}
	if set := a.newest.Load(); set != nil {
		keep[pki.ID(set.Chain[0])] = true
	}
	a.cache.evict(func(id string) bool { return keep[id] })
}

// activeOf opens and checks the document's active issuer, reusing the current one if it matches.
func (a *Manager) activeOf(ctx context.Context, doc *document.Document) (KeyedIssuer, error) {
	x, err := doc.Active(a.config.Domain, document.KindIssuer)
	if err == nil {
		err = a.Ours(doc)
	}
	if err != nil {
		return KeyedIssuer{}, err
	}
	if current := a.inUse.Load(); current != nil && a.cache.Is(current.Issuer, doc, x) {
		return *current, nil
	}
	use, err := a.cache.Open(ctx, doc, x)
	if err != nil {
		return KeyedIssuer{}, err
	}
	return use, a.cache.Check(use.Issuer)
}

// Run watches the document and the plugged-in files until ctx is canceled. While this server is the leader, it renews
// the issuer at half of its lifetime and activates new issuers from the files.
func (a *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.reconcileLoop(ctx) })
	if a.config.Plugged != nil {
		wg.Go(func() { a.pollFiles(ctx) })
	}
	return a.Replica.Run(ctx)
}

// reconcileEvery is the longest time between reconciles. It is shortened for short-lived issuers.
const reconcileEvery = time.Minute

func (a *Manager) reconcileLoop(ctx context.Context) {
	a.running = time.Now()
	loop := task.Loop{Wake: a.wake, Changed: task.Signals{a.Elected}}
	loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		a.Reconcile(ctx)
		i := a.issuer.Load()
		if i == nil {
			return reconcileEvery, nil
		}
		return min(reconcileEvery, max(pki.Lifetime(i.Certificate())/20, time.Second)), nil
	})
}

// Reconcile runs one pass of the leader's work. Other replicas only keep the keys that a rotation needs. Run calls it
// periodically.
func (a *Manager) Reconcile(ctx context.Context) {
	defer a.saveKeys()
	if err := a.KeepSigningKeys(ctx); err != nil && ctx.Err() == nil {
		a.config.Logger.Error("cannot store a key that the rotation needs; retrying", "reason", err.Error())
	}
	if a.IsLeader() {
		a.DropDead(ctx, a.Clock().Earliest(time.Now()))
		a.reconcileIssuer(ctx, time.Now())
		a.reconcileSecond(ctx, time.Now())
		a.dropNeedlessRequest(ctx)
	}
	a.retryDeletions(ctx)
}

func (a *Manager) wakeReconcile() { notify.Wake(a.wake) }

// warnEvery is the interval between warnings about an issuer that only an admin can renew.
const warnEvery = time.Hour

// reconcileIssuer replaces an issuer that is past half of its lifetime, or warns if the root key is external. Only the
// leader calls it. Each call takes at most one step: it prepares the next issuer, activates it, or drops a prepared
// issuer that cannot sign.
func (a *Manager) reconcileIssuer(ctx context.Context, now time.Time) {
	i := a.issuer.Load()
	doc := a.Document()
	next := doc.Prepared(a.config.Domain)
	activeInvalid := issuerInvalid(doc, a.config.Domain, now)
	a.failed.Store(nil) // an attempt may outlast the next checkCanLead
	var err error
	switch {
	case a.filesApply(doc):
		err = a.reconcilePlugged(ctx, doc, now)
	case a.UsesFiles() && !a.leftFiles(next): // the files were rejected, or wait for a rotation
		err = a.checkFilesCurrent(doc)
	case next != nil && a.isStray(doc, next):
		err = a.dropStray(ctx)
	case next != nil && activeInvalid: // no leaf is valid any more, so there is no CRL to wait for
		err = a.activate(ctx, a.ChangeAsLeader, next.ID)
	case i == nil && !activeInvalid: // other replicas may sign with it; the local failure was logged
		return
	case next != nil && (next.Wanted || a.due(next, i.Certificate(), now)):
		if err = a.announced(ctx, next, i.Certificate(), now); err == nil {
			err = a.activate(ctx, a.ChangeAsLeader, next.ID)
		}
	case next != nil || (a.config.Parented && a.offline()): // next is not due yet, or package renewal asks the parent
		return
	case activeInvalid:
		err = a.renew(ctx)
	// Nothing is to do before half of the lifetime. After that a rotation renews the issuer, unless the rotation is
	// stuck and the issuer is about to expire.
	case !IssuerHalfExpired(doc, a.config.Domain, now) ||
		(a.leftToRotation(doc) && i.NotAfter().Sub(now) >= a.lead(i.Certificate())/2):
		return
	default:
		err = a.prepare(ctx)
	}
	a.logResult(err, i, now)
}

// logResult logs the outcome of a reconcile. It also stores a failure for checkCanLead. i is the active issuer, or nil.
func (a *Manager) logResult(err error, i *ca.Issuer, now time.Time) {
	waits, isWaiting := errors.AsType[*pendingError](err)
	switch {
	case err == nil || errors.Is(err, replica.ErrNotLeader): // the new leader takes over
	// already logged, or it only needs time
	case isWaiting && (now.Sub(a.warned) < warnEvery || errors.As(err, new(PollingError))):
	case isWaiting:
		a.warned = now
		a.config.Logger.Warn("the next issuer is waiting to be activated", "reason", waits.Error())
	case !errors.Is(err, ErrOffline) || i == nil:
		a.failed.Store(&err)
		a.config.Logger.Error("issuer renewal failed; the old issuer stays in use", "reason", err.Error())
	case now.Sub(a.warned) >= warnEvery: // ErrOffline: only an admin can renew the issuer
		a.warned = now
		a.config.Logger.Warn("issuer is past half of its lifetime", "issuer", i.SKI(), "not_after", i.NotAfter().UTC(),
			"left", i.NotAfter().Sub(now).Truncate(time.Minute).String(), "reason", err.Error())
	}
}

// checkCanLead returns an error if this server could not manage the issuer as leader: it cannot open the active issuer,
// or the last attempt failed, for example because the root key does not open. Plugged-in files may lack the active
// issuer's key and still supply the next one.
func (a *Manager) checkCanLead() error {
	active, err := a.Document().Active(a.config.Domain, document.KindIssuer)
	// While a rotation replaces a plugged-in issuer, possibly no replica has that issuer's key, and one must still
	// lead.
	replacing := err == nil && !active.HasKey() && pendingRoot(a.stateOf(a.Document())) != nil
	if a.issuer.Load() == nil && !replacing && !a.mayReplaceIssuer() {
		_, err := a.Issuer()
		return err
	}
	if err := a.SecondIssuerErr(); err != nil {
		return err
	}
	if failed := a.failed.Load(); failed != nil {
		return *failed
	}
	state := a.stateOf(a.Document())
	if failed := a.making.Load(); failed != nil && state.Succession().LacksSuccessor(failed.rotation, time.Now()) {
		return failed.err
	}
	return nil
}

// mayReplaceIssuer reports whether a server that has no issuer could supply the next one: its plugged-in files have
// one, or the active issuer is invalid, so that no replica could use it.
func (a *Manager) mayReplaceIssuer() bool {
	if a.UsesFiles() {
		return a.newest.Load() != nil
	}
	return issuerInvalid(a.Document(), a.config.Domain, time.Now())
}

// renew creates an issuer under the active root and activates it at once. It is for when no issuer works; otherwise see
// prepare.
func (a *Manager) renew(ctx context.Context) error {
	return a.createSuccessor(ctx, func(
		next *document.Document, key document.Key, cert *x509.Certificate,
	) (*document.Authority, error) {
		old, err := next.Active(a.config.Domain, document.KindIssuer)
		if err != nil {
			return nil, err
		}
		replaced := old.ID
		if err := next.ReplaceIssuer(a.config.Domain, key, a.config.Sealer, cert); err != nil {
			return nil, err
		}
		x, err := next.Active(a.config.Domain, document.KindIssuer)
		if err == nil {
			next.State(a.config.Domain).Succession().Renewed(replaced, x.ID)
		}
		return x, err
	})
}

// createSuccessor creates the next issuer and calls put to add it to the document. The issuer is checked before the
// document is stored, so that the next start never finds an unusable one.
func (a *Manager) createSuccessor(
	ctx context.Context,
	put func(next *document.Document, key document.Key, cert *x509.Certificate) (*document.Authority, error),
) error {
	c := a.config
	doc := a.Document()
	before, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		return err
	}
	cert, key, err := a.cache.NewIssuer(ctx, doc, "", a.lifetimes().issuer)
	if err != nil {
		a.deleteUnusedKeys(ctx, key) // or each retry would leave one behind while the root key fails
		return fmt.Errorf("creating the next issuer: %w", err)
	}
	mayBeStored := false
	err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
		active, err := next.Active(c.Domain, document.KindIssuer)
		if err != nil || active.ID != before.ID || next.Prepared(c.Domain) != nil || a.underOtherRoot(next, cert) {
			return cmp.Or(err, replica.ErrUnchanged) // another one was created concurrently
		}
		x, err := put(next, key, cert)
		if err != nil {
			return err
		}
		mayBeStored = true
		return a.cache.Try(ctx, next, x)
	})
	if !mayBeStored { // no document can refer to the key
		a.deleteUnusedKeys(ctx, key)
	}
	return err
}

// Expiries returns the expiry of each certificate that the CA depends on, by its name in metrics.
func (a *Manager) Expiries() map[string]time.Time { return a.pair.Load().Expiries() }
