package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/retention"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// core is what every component may depend on: the settings, the CA's state, the logs and the server's certificate.
//
// Each open method of core creates one component. It gets the other components that it needs as arguments, so the
// compiler checks the order in which Open calls them. Server.components lists what runs.
type core struct {
	settings      *Settings                // as at the start
	reloaded      atomic.Pointer[Settings] // as of the last reload; nil before the first
	mirror        *process.LossyWriter     // of the audit log; nil without auditStdout
	logger        *slog.Logger
	registry      *prometheus.Registry
	log           *audit.Log
	reads         *access.ReadLog
	issuance      *issuelog.Log // nil without one
	logs          *retention.Manager
	store         store.Store
	clock         *clock.Monitor
	sealer        *keys.Sealer
	keys          *sources.KeyStores
	health        *keys.Health
	authority     *authority.Manager
	statusRecords *statusrecord.Store // replica status records
	rows          *rows.Table         // machines, join tokens and registrations
	formats       *formatController
	parent        *sources.Renewer // nil without one
	parentErr     error            // why the parent's client could not be created at the start
	certificate   *servercert.Manager
}

// open opens the state and the components that maintain it. The caller closes s on error.
func (s *core) open(ctx context.Context) error {
	if err := s.openState(ctx); err != nil {
		return err
	}
	if s.issuance != nil {
		s.registry.MustRegister(IssuanceLogEntries(s.issuance))
	}
	s.formats = &formatController{Replica: s.authority.Replica, Logger: s.logger, Configured: s.settings.State.Format}
	s.reads = access.NewReadLog(s.log)
	s.health = keys.NewHealth(keys.HealthConfig{Keys: s.authority.Signing.Keys, Logger: s.logger, Metrics: s.registry})
	s.certificate = s.newCertificate()
	return nil
}

// watchStore follows changes of the store, and wakes the reader of the status records.
func (s *core) watchStore(ctx context.Context) error {
	return s.authority.Watch(ctx, s.statusRecords.Wake)
}

func (s *core) newCertificate() *servercert.Manager {
	c := s.settings
	return servercert.New(servercert.Config{
		Authority: s.authority, DNS: c.dns, IPs: c.ips, KeyType: c.profile.ServerKeyType(), Logger: s.logger,
	})
}

// own returns the server's certificate, or nil before the first one is issued.
func (s *core) own() *trust.Identity { return s.certificate.Current() }

// renewOwn keeps the server's certificate renewed. Under a parent CA, it first waits for an issuer.
func (s *core) renewOwn(ctx context.Context) error {
	s.parent.Wait(ctx, s.authority)
	return s.certificate.Run(ctx)
}

// rootsFile maintains roots.pem, which a new replica lacks and a rotation changes.
func (s *core) rootsFile() adminapi.RootsFile {
	return adminapi.RootsFile{
		Path: s.settings.RootsFile(), Logger: s.logger, Changed: s.authority.NextDocument,
		Bundle: func() (*trust.Bundle, error) { return s.authority.Document().Bundle(s.settings.domain) },
		Pin:    func() string { return s.authority.Document().ServerPin(s.settings.domain) },
		Write:  func() error { return s.settings.WriteRoots(s.authority.Document()) },
	}
}

// openState opens store, sealing key, audit log and authority; the caller closes s on error.
func (s *core) openState(ctx context.Context) (err error) {
	c := s.settings
	s.clock = clock.NewMonitor()
	stored, err := c.openStored(ctx, s.logger)
	if err != nil {
		return err
	}
	s.store = stored.Store
	s.sealer = stored.Sealer
	s.log, err = c.OpenAuditLog()
	if err != nil {
		return err
	}
	s.openMirror()
	opener, err := s.prepareDisk(stored.Document)
	if err != nil {
		return err
	}
	var listed document.LogState
	s.issuance, listed, err = openIssuanceLog(c.IssuanceLog, cmp.Or(c.stateStore.Replica(), "server"), s.log, s.logger)
	if err != nil {
		return err
	}
	s.logs = retention.New(retention.Env{
		Config: c.Logs, Audit: s.log, AuditPath: c.AuditLog, Issuance: s.issuance, StateDir: c.State.Dir, Clock: s.clock,
		Profile: c.profile.Name(), MaxTTL: c.profile.MaxTTL(), Logger: s.logger, Metrics: s.registry,
	})
	if err := s.log.Append(audit.Record{
		Event: audit.Started, Detail: "server of trust domain " + c.TrustDomain,
	}); err != nil {
		return c.explainAuditLog(err)
	}
	s.keys = sources.OpenKeyStores(ctx, c.keys, c.previousKeys, opener, s.logger)
	s.authority, err = authority.Open(ctx, authority.Config{
		Domain: c.domain, Store: s.store, Sealer: s.sealer, Log: s.log, Logger: s.logger,
		Replica: c.stateStore.Replica(), MarkFile: c.stateStore.MarkFile(), Plugged: c.plugged(), Keys: s.keys.Store(),
		KeyType: c.keys.Type(), IssuerKeyType: c.keys.IssuerType(), SVIDKeyType: c.keys.SVIDKeyType(),
		RootTTL: c.lifetimes.Root, IssuerTTL: c.lifetimes.Issuer, IssuanceLog: listed, Profiles: c.Profiles(),
		Parented: c.parent != nil, Idle: true, SavedKeys: c.SavedKeys(), CrossSign: c.Rotation.CrossSign,
	})
	// A key store that does not open stops the server only if the server then cannot sign.
	if failed := s.keys.Err(); failed != nil && (err != nil || s.authority.Signing.InUse() == nil) {
		return c.configError(failed)
	} else if failed != nil {
		s.logger.Error("a key store did not open; the active issuer does not need it", "reason", failed.Error())
	}
	if err != nil {
		return err
	}
	s.keys.ShareQuota(func() int { return len(s.authority.Document().Live()) })
	s.statusRecords = statusrecord.Open(statusrecord.Config{
		Store: s.store, Sealer: s.sealer, Domain: c.domain, Replica: c.stateStore.Replica(),
		Clock: s.clock, Logger: s.logger,
	})
	if doc := s.authority.Document(); doc.Of(c.domain).Recovered != nil {
		if err := s.statusRecords.KeepRevoked(ctx, opener, doc); err != nil {
			return fmt.Errorf("keeping the revoked certificates from before the recovery: %w", err)
		}
	}
	s.openClock(ctx)
	if err := s.openRows(ctx); err != nil {
		return err
	}
	s.parent, s.parentErr = sources.OpenParents(c.parent, c.previousParent, sources.ParentEnv{
		Domain: c.domain, Authority: s.authority, Log: s.log, Logger: s.logger, Metrics: s.registry,
		MinLifetime: c.profile.DefaultTTL(),
	}, s.sealer, s.keys.Store())
	if s.authority.Signing.InUse() == nil { // a server that can sign tries again with each request
		return s.parentErr
	}
	return nil
}

// prepareDisk sets aside the files from before a recovery, and creates the issuance log of a replica that the document
// does not list as live. A listed replica already had a log, and its loss must be reported. It returns the key stores'
// sealer.
func (s *core) prepareDisk(doc *document.Document) (*keys.Sealer, error) {
	c := s.settings
	if err := c.CheckDomain(doc); err != nil {
		return nil, c.configError(err)
	}
	if present := doc.CurrentDomain(c.domain).String(); present != c.TrustDomain {
		s.logger.Warn(
			"trustDomain in the config is not the authority's current trust domain because of a migration; the "+
				"config still works", "trustDomain", c.TrustDomain, "present", present)
	}
	opener, err := s.afterRecovery(doc.Of(c.domain).Recovered)
	if err != nil {
		return nil, fmt.Errorf("setting aside the files from before the recovery: %w", err)
	}
	c.inheritDefaultLog(doc)
	made, err := FirstIssuanceLog(c.IssuanceLog, authority.Config{
		Domain: c.domain, Replica: c.stateStore.Replica(),
	}, doc)
	if made {
		s.logger.Info("issuance log created", "dir", c.IssuanceLog, "replica", c.stateStore.Replica())
	}
	return opener, err
}

// close closes the logs, the key stores and the store. It works on a partly opened core.
func (s *core) close() {
	if s.log != nil {
		s.log.Close()
	}
	if s.mirror != nil {
		s.closeMirror()
	}
	if s.issuance != nil { // after the log that it mirrors
		if err := s.issuance.Close(); err != nil {
			s.logger.Error("cannot close the issuance log; the next start adds its last entries to the tree",
				"reason", err.Error())
		}
	}
	if s.keys != nil {
		if err := s.keys.Close(); err != nil {
			s.logger.Warn("cannot close the key store", "reason", err.Error())
		}
	}
	if s.store != nil {
		s.store.Close()
	}
}
