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
	settings *Settings
	running  *runningServer // nil unless this process serves from the same store

	data   []byte // the stored document; nil if running is set
	sealer *keys.Sealer
	doc    *document.Document
	log    document.LogState // this replica's issuance log, once checkLog has read it
}

// checkState checks the stored CA against the config: the document, the issuance log, the replica and the active
// issuer's key.
func checkState(ctx context.Context, s *Settings, c *config.Check, running *runningServer) {
	k := &stateCheck{settings: s}
	if running != nil && sameStore(s, running.started) {
		k.running = running
	}
	if !k.load(ctx, c) {
		return
	}
	c.Refuse(s.checkDocument(k.doc))
	if c.Err != nil {
		return
	}
	s.Storage.InLine(k.doc)
	if c.Host("issuanceLog", k.checkLog) {
		c.Host("state.dir or state.replica", func() error { return k.checkReplica(ctx) })
	}
	if root, err := k.doc.Active(s.Storage.domain, document.KindRoot); err == nil && len(s.grants) > 0 {
		_, err := k.doc.ClusterSigner(s.Storage.domain, root)
		c.Skip("issuers", err)
	}
	issuer, err := k.doc.Active(s.Storage.domain, document.KindIssuer)
	switch {
	case err != nil && s.Sources.parent == nil && k.doc.Rotating(s.Storage.domain) == nil:
		c.Refuse(fmt.Errorf("parent is not set: %w: %w", err, authority.ErrOffline))
	case err != nil: // the parent signs the first one, or the rotation brings one
	case issuer.HasKey():
		c.Host("keys", func() error { return k.checkKey(ctx, issuer) })
	default:
		c.Host("issuer", func() error { return k.checkPlugged(issuer) })
	}
}

// sameStore reports whether two configs use the same store. It recognizes a SQLite file under another name too, because
// a running server that opened its own database again would lose its locks.
func sameStore(s, other *Settings) bool {
	if s.Storage.store.Shared() {
		return reflect.DeepEqual(s.State.Postgres, other.State.Postgres) &&
			reflect.DeepEqual(s.State.Kubernetes, other.State.Kubernetes)
	}
	a, _ := os.Stat(s.State.SQLite)
	b, _ := os.Stat(other.State.SQLite)
	return os.SameFile(a, b)
}

// load reads the state, and reports whether it has the document. It records a failure under the key that caused it.
func (k *stateCheck) load(ctx context.Context, c *config.Check) bool {
	s := k.settings
	storeKey := "state." + s.Storage.store.Kind()
	if k.running != nil {
		return c.Host("state.sealingKey", k.useRunning)
	}
	var state *State
	var err error
	isRead := c.Host(storeKey, func() error {
		ctx, cancel := context.WithTimeout(ctx, checkStoreTimeout)
		defer cancel()
		state, err = s.Storage.ReadState(ctx)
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
	s := k.settings
	if FailedPart(err) != PartStore {
		err = nil
	}
	if p := s.State.Postgres; err != nil && p != nil && p.PasswordFile != "" {
		if _, err := keys.ReadSecret("passwordFile", p.PasswordFile); err != nil {
			return err
		}
	}
	_, otherHost := errors.AsType[x509.HostnameError](err)
	switch {
	case errors.Is(err, store.ErrMissing):
		return s.Storage.explainStore(err)
	case otherHost: // unlike an outage, this does not pass
		return err
	case !s.Storage.store.Shared():
		return cmp.Or(config.CanAppend(s.State.SQLite), config.Inconclusive(err))
	}
	return config.Inconclusive(err)
}

// useRunning takes the document from the running server, if the config's sealing key would open it.
func (k *stateCheck) useRunning() (err error) {
	s := k.settings
	k.sealer, err = s.Storage.loadSealerLike(k.running.sealer)
	if err != nil {
		return err
	}
	k.doc = k.running.document()
	return nil
}

// checkLog checks that the issuance log can be opened or created, and is the one that the document lists for this
// replica.
func (k *stateCheck) checkLog() error {
	s := k.settings
	if s.IssuanceLog != "" {
		key, err := issuelog.PublicKey(s.IssuanceLog)
		own := k.doc.Own(s.State.Replica, "")
		isNew := errors.Is(err, fs.ErrNotExist) && (own == nil || own.DeclaredDead != nil)
		recovered := k.doc.Of(s.Storage.domain).Recovered
		if isNew || (recovered != nil && slices.Contains(recovered.Logs, key)) { // the start creates a log
			return config.CanMakeDir(s.IssuanceLog)
		}
		if err == nil {
			k.log, err = logStateOf(key)
		}
		if err := cmp.Or(err, config.CanMakeDir(s.IssuanceLog)); err != nil {
			return err
		}
	}
	if own := k.doc.Own(s.State.Replica, k.log.Key); own != nil {
		return own.Check(k.log)
	}
	return nil
}

// checkReplica checks the replica's name and its high-water mark against the document.
func (k *stateCheck) checkReplica(ctx context.Context) error {
	s := k.settings
	c := replica.Config{Name: s.State.Replica, Domain: s.Storage.domain, Sealer: k.sealer, Issuance: k.log}
	_, missing := os.Stat(s.Storage.store.MarkFile())
	// A running server's own mark follows its document, and a start removes one from before a recovery.
	if missing != nil ||
		(k.running == nil && !s.Storage.MarkPredatesRecovery(k.doc.Of(s.Storage.domain).Recovered, k.sealer)) {
		c.MarkFile = s.Storage.store.MarkFile()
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
	s := k.settings
	ctx, cancel := context.WithTimeout(ctx, checkStoreTimeout)
	defer cancel()
	_, version, err := s.Storage.store.Read(ctx)
	return err != nil || version != k.doc.Version
}

// checkKey checks that the active issuer's key opens and signs. It does not open a key store that is a service.
func (k *stateCheck) checkKey(ctx context.Context, issuer *document.Authority) error {
	s := k.settings
	c := authority.IssuersConfig{Domain: s.Storage.domain, Sealer: k.sealer, Profiles: s.Profiles()}
	isService := func(c sources.KeysConfig) bool { return c.PKCS11 != "" || c.KMS != "" || c.Secrets != nil }
	if isService(s.Keys) || isService(s.Previous.Keys) {
		return config.Inconclusive(errors.New("the check does not open a key store, because a wrong PIN could lock it"))
	}
	stores := sources.OpenKeyStores(ctx, s.Sources.keys, s.Sources.previousKeys, k.sealer,
		slog.New(slog.DiscardHandler))
	defer stores.Close()
	c.Keys = stores.Store()
	if r := k.running; r != nil && r.started.Keys == s.Keys && r.started.Previous.Keys == s.Previous.Keys {
		c.Keys = r.keys // decrypting a key again would cost each `status` 64 MiB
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
	if !isValid || s.Issuer != nil { // the server then starts, and may get another issuer
		return config.Inconclusive(err)
	}
	return cmp.Or(err, config.Inconclusive(stores.Err()))
}

// checkPlugged checks that the plugged-in files, or the saved copy, have the active issuer's key.
func (k *stateCheck) checkPlugged(issuer *document.Authority) error {
	s := k.settings
	p := s.Sources.plugged()
	if p == nil {
		return config.Inconclusive(fmt.Errorf("it is not set, so the server lacks the key of issuer %s", issuer.ID))
	}
	_, err := plugged.Read(p.Dir, p.Layout)
	switch {
	case s.HasSavedKey(k.doc) || mayHold(s.Previous.Issuer, issuer): // the server starts without these files
	case err != nil:
		return err
	case !mayHold(s.Issuer, issuer):
		return config.Inconclusive(fmt.Errorf("%s lacks the key of the active issuer, %s", p.Dir, issuer.ID))
	}
	return config.Inconclusive(p.Check(k.doc.CurrentDomain(s.Storage.domain), s.Profiles()))
}
