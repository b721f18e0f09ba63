package server

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server/sources"
)

// checkStoreTimeout keeps a store that does not answer from holding up `status`.
const checkStoreTimeout = 3 * time.Second

// stateCheck checks what a starting server would do with its state.
type stateCheck struct {
	*Settings
	running *core // nil unless this process serves from the same store

	data   []byte // the stored document; nil if running is set
	sealer *keys.Sealer
	doc    *document.Document
	log    document.LogState // this replica's issuance log, once checkLog has read it
}

// checkState checks the stored CA against the config: the document, the issuance log, the replica and the active
// issuer's key.
func (s *Settings) checkState(ctx context.Context, c *config.Check, running *core) {
	k := &stateCheck{Settings: s}
	if running != nil && s.sameStore(running.settings) {
		k.running = running
	}
	if !k.load(ctx, c) {
		return
	}
	c.Refuse(s.checkDocument(k.doc))
	if c.Err != nil {
		return
	}
	s.InLine(k.doc)
	if c.Host("issuanceLog", k.checkLog) {
		c.Host("state.dir or state.replica", func() error { return k.checkReplica(ctx) })
	}
	if root, err := k.doc.Active(s.domain, document.KindRoot); err == nil && len(s.grants) > 0 {
		_, err := k.doc.ClusterSigner(s.domain, root)
		c.Skip("issuers", err)
	}
	issuer, err := k.doc.Active(s.domain, document.KindIssuer)
	switch {
	case err != nil && s.parent == nil:
		c.Refuse(fmt.Errorf("parent is not set: %w: %w", err, authority.ErrOffline))
	case err != nil: // the parent signs the first one
	case issuer.HasKey():
		c.Host("keys", func() error { return k.checkKey(ctx, issuer) })
	default:
		c.Host("issuer", func() error { return k.checkPlugged(issuer) })
	}
}

// checkDocument compares the config's trust domains with those of the CA.
func (s *Settings) checkDocument(doc *document.Document) error {
	return cmp.Or(s.CheckDomain(doc), s.federation.Check(doc, s.aliases))
}

// sameStore reports whether two configs use the same store. It recognizes a SQLite file under another name too, because
// a running server that opened its own database again would lose its locks.
func (s *Settings) sameStore(other *Settings) bool {
	if s.stateStore.Shared() {
		return reflect.DeepEqual(s.State.Postgres, other.State.Postgres) &&
			reflect.DeepEqual(s.State.Kubernetes, other.State.Kubernetes)
	}
	a, _ := os.Stat(s.State.SQLite)
	b, _ := os.Stat(other.State.SQLite)
	return os.SameFile(a, b)
}

// load reads the state, and reports whether it has the document. It records a failure under the key that caused it.
func (k *stateCheck) load(ctx context.Context, c *config.Check) bool {
	storeKey := "state." + k.stateStore.Kind()
	if k.running != nil {
		return c.Host("state.sealingKey", k.useRunning)
	}
	var state *State
	var err error
	isRead := c.Host(storeKey, func() error {
		ctx, cancel := context.WithTimeout(ctx, checkStoreTimeout)
		defer cancel()
		state, err = k.ReadState(ctx)
		return k.judgeStore(err)
	})
	if !isRead {
		return false
	}
	if state == nil {
		return c.Host("state.sealingKey", func() error { return err })
	}
	if errors.Is(err, replica.ErrRolledBack) {
		c.Refuse(fmt.Errorf("%s: %w", storeKey, err))
	} else {
		c.Skip(storeKey, err)
	}
	k.data = state.Data
	k.sealer = state.Sealer
	k.doc = state.Document
	return true
}

// judgeStore returns what an error of ReadState, which may be nil, says about the config of the store.
func (k *stateCheck) judgeStore(err error) error {
	if FailedPart(err) != PartStore {
		err = nil
	}
	if p := k.State.Postgres; err != nil && p != nil && p.PasswordFile != "" {
		if _, err := keys.ReadSecret("passwordFile", p.PasswordFile); err != nil {
			return err
		}
	}
	_, otherHost := errors.AsType[x509.HostnameError](err)
	switch {
	case errors.Is(err, store.ErrMissing):
		return k.explainStore(err)
	case otherHost: // unlike an outage, this does not pass
		return err
	case !k.stateStore.Shared():
		return cmp.Or(config.CanAppend(k.State.SQLite), config.Inconclusive(err))
	}
	return config.Inconclusive(err)
}

// useRunning takes the document from the running server, if the config's sealing key would open it.
func (k *stateCheck) useRunning() (err error) {
	k.sealer, err = k.loadSealerLike(k.running.sealer)
	if err != nil {
		return err
	}
	k.doc = k.running.authority.Document()
	return nil
}

// checkLog checks that the issuance log can be opened or created, and is the one that the document lists for this
// replica.
func (k *stateCheck) checkLog() error {
	if k.IssuanceLog != "" {
		key, err := issuelog.PublicKey(k.IssuanceLog)
		own := k.doc.Own(k.State.Replica, "")
		isNew := errors.Is(err, fs.ErrNotExist) && (own == nil || own.DeclaredDead != nil)
		recovered := k.doc.Of(k.domain).Recovered
		if isNew || (recovered != nil && slices.Contains(recovered.Logs, key)) { // the start creates a log
			return config.CanMakeDir(k.IssuanceLog)
		}
		if err == nil {
			k.log, err = logStateOf(key)
		}
		if err := cmp.Or(err, config.CanMakeDir(k.IssuanceLog)); err != nil {
			return err
		}
	}
	if own := k.doc.Own(k.State.Replica, k.log.Key); own != nil {
		return own.Check(k.log)
	}
	return nil
}

// checkReplica checks the replica's name and its high-water mark against the document.
func (k *stateCheck) checkReplica(ctx context.Context) error {
	c := replica.Config{Name: k.State.Replica, Domain: k.domain, Sealer: k.sealer, Issuance: k.log}
	_, missing := os.Stat(k.stateStore.MarkFile())
	// A running server's own mark follows its document, and a start removes one from before a recovery.
	if missing != nil || (k.running == nil && !k.MarkPredatesRecovery(k.doc.Of(k.domain).Recovered, k.sealer)) {
		c.MarkFile = k.stateStore.MarkFile()
	}
	err := c.Check(k.doc, k.data)
	if err != nil && k.running == nil && k.mayHaveChanged(ctx) {
		return config.Inconclusive(errors.New("the state has changed during the check"))
	}
	return err
}

// mayHaveChanged reports whether the stored document may differ from the one that was read, as when another process is
// serving.
func (k *stateCheck) mayHaveChanged(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, checkStoreTimeout)
	defer cancel()
	_, version, err := k.stateStore.Read(ctx)
	return err != nil || version != k.doc.Version
}

// checkKey checks that the active issuer's key opens and signs. It does not open a key store that is a service.
func (k *stateCheck) checkKey(ctx context.Context, issuer *document.Authority) error {
	c := authority.IssuersConfig{Domain: k.domain, Sealer: k.sealer, Profiles: k.Profiles()}
	isService := func(c sources.KeysConfig) bool { return c.PKCS11 != "" || c.KMS != "" || c.Secrets != nil }
	if isService(k.Keys) || isService(k.Previous.Keys) {
		return config.Inconclusive(errors.New("the check does not open a key store, because a wrong PIN could lock it"))
	}
	stores := sources.OpenKeyStores(ctx, k.keys, k.previousKeys, k.sealer, slog.New(slog.DiscardHandler))
	defer stores.Close()
	c.Keys = stores.Store()
	if r := k.running; r != nil && r.settings.Keys == k.Keys && r.settings.Previous.Keys == k.Previous.Keys {
		c.Keys = r.keys.Store() // decrypting a key again would cost each `status` 64 MiB
	}
	issuers := authority.NewIssuers(c)
	opened, err := issuers.Open(ctx, k.doc, issuer)
	if err != nil {
		err = cmp.Or(stores.Err(), err)
	} else {
		err = issuers.Check(opened.Issuer)
	}
	cert, _ := issuer.X509()
	isValid := cert != nil && !time.Now().Before(cert.NotBefore) && !issuer.Expired(time.Now())
	if !isValid || k.Issuer != nil { // the server then starts, and may get another issuer
		return config.Inconclusive(err)
	}
	return cmp.Or(err, config.Inconclusive(stores.Err()))
}

// checkPlugged checks that the plugged-in files, or the saved copy, have the active issuer's key.
func (k *stateCheck) checkPlugged(issuer *document.Authority) error {
	p := k.plugged()
	if p == nil {
		return config.Inconclusive(fmt.Errorf("it is not set, so the server lacks the key of issuer %s", issuer.ID))
	}
	_, err := plugged.Read(p.Dir, p.Layout)
	switch {
	case k.HasSavedKey(k.doc) || k.Previous.Issuer.mayHold(issuer): // the server starts without these files
	case err != nil:
		return err
	case !k.Issuer.mayHold(issuer):
		return config.Inconclusive(fmt.Errorf("%s lacks the key of the active issuer, %s", p.Dir, issuer.ID))
	}
	return config.Inconclusive(p.Check(k.doc.CurrentDomain(k.domain), k.Profiles()))
}
