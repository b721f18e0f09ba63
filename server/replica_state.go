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
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// replicaState is the open state of this replica, on which every component may depend: the store, the logs, the keys,
// the authority and the server's certificate.
type replicaState struct {
	settings *Settings                // as at the start
	current  atomic.Pointer[Settings] // as of the last reload; the reloadable keys are read from these
	domain   trust.Domain             // the name of the trust domain lineage
	logger   *slog.Logger
	registry *prometheus.Registry

	log      *audit.Log
	mirror   *auditMirror // nil without auditStdout
	reads    *access.ReadLog
	issuance *issuelog.Log // nil without one
	logs     *retention.Manager

	store         store.Store
	sealer        *keys.Sealer
	keys          *sources.KeyStores
	health        *keys.Health
	authority     *authority.Manager
	statusRecords *statusrecord.Store
	rows          *rows.Table // machines, join tokens and registrations
	clock         *clockWatch
	parent        *sources.Renewer // nil without one
	parentErr     error            // why the parent's client could not be created at the start
	certificate   *servercert.Manager
}

// open opens the state and the components that maintain it. The caller closes s on error.
func (s *replicaState) open(ctx context.Context) error {
	c := s.settings
	s.current.Store(c)
	if err := s.openAuthority(ctx); err != nil {
		return err
	}
	if err := s.openRows(ctx); err != nil {
		return err
	}
	if c.Sources.parent != nil {
		s.parent, s.parentErr = sources.OpenParents(c.Sources.parent, c.Sources.previousParent, sources.ParentEnv{
			Domain: s.domain, Authority: s.authority, Log: s.log, Logger: s.logger, Metrics: s.registry,
			MinLifetime: c.profile.DefaultTTL(),
		}, s.sealer, s.keys.Store())
	}
	// A server that can sign tries again with each request.
	if s.parentErr != nil && s.authority.Signing.InUse() == nil {
		return s.parentErr
	}
	if s.issuance != nil {
		s.registry.MustRegister(IssuanceLogEntries(s.issuance))
	}
	s.reads = access.NewReadLog(s.log)
	s.health = keys.NewHealth(keys.HealthConfig{Keys: s.authority.Signing.Keys, Logger: s.logger, Metrics: s.registry})
	s.certificate = servercert.New(servercert.Config{
		Authority: s.authority, DNS: c.dns, IPs: c.ips, KeyType: c.profile.ServerKeyType(), Logger: s.logger,
	})
	return nil
}

// openAuthority opens the store, the sealing key, the logs, the key stores, the authority and the status records.
func (s *replicaState) openAuthority(ctx context.Context) (err error) {
	c := s.settings
	monitor := clock.NewMonitor()
	stored, err := c.Storage.openStored(ctx, s.logger)
	if err != nil {
		return err
	}
	s.domain = c.Storage.Domain()
	s.store = stored.Store
	s.sealer = stored.Sealer
	s.log, err = c.Storage.OpenAuditLog()
	if err != nil {
		return err
	}
	if c.AuditStdout {
		s.mirror = openAuditMirror(s.log, c.Storage.store.Beside("audit-gap"), s.registry)
	}
	opener, err := prepareDisk(s, stored.Document)
	if err != nil {
		return err
	}
	var listed document.LogState
	s.issuance, listed, err = openIssuanceLog(c.IssuanceLog, cmp.Or(c.Storage.store.Replica(), "server"), s.log,
		s.logger)
	if err != nil {
		return err
	}
	longest := c.profile.MaxTTL()
	if c.certManager != nil && s.issuance == nil { // only the audit log then has the serials of Secrets
		longest = max(longest, c.certManager.MaxDuration)
	}
	s.logs = retention.New(retention.Env{
		Config: c.Logs, Audit: s.log, AuditPath: c.AuditLog, Issuance: s.issuance, StateDir: c.State.Dir,
		Clock: monitor, Profile: c.profile.Name(), MaxTTL: longest, Logger: s.logger, Metrics: s.registry,
	})
	if err := s.log.Append(audit.Record{
		Event: audit.Started, Detail: "server of trust domain " + c.TrustDomain,
	}); err != nil {
		return c.Storage.explainAuditLog(err)
	}
	s.keys = sources.OpenKeyStores(ctx, c.Sources.keys, c.Sources.previousKeys, opener, s.logger)
	config := c.authorityConfig(s.store, s.sealer, s.log, s.logger)
	config.Plugged = c.Sources.plugged() // with the previous files
	config.Keys = s.keys.Store()
	config.SVIDKeyType = c.Sources.keys.SVIDKeyType()
	config.IssuanceLog = listed
	config.Parented = c.Sources.HasParent()
	config.Idle = true
	config.SavedKeys = c.Storage.SavedKeys()
	config.CrossSign = c.Rotation.CrossSign
	if standIn, ok := certManagerStandIn(); ok {
		maxDuration, _ := standIn.Times()
		config.Secrets = c.profile.ForSecrets(maxDuration)
	}
	s.authority, err = authority.Open(ctx, config)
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
		Store: s.store, Sealer: s.sealer, Domain: s.domain, Replica: c.Storage.store.Replica(),
		Clock: monitor, Logger: s.logger,
	})
	if doc := s.authority.Document(); doc.Of(s.domain).Recovered != nil {
		if err := s.statusRecords.KeepRevoked(ctx, opener, doc); err != nil {
			return fmt.Errorf("keeping the revoked certificates from before the recovery: %w", err)
		}
	}
	s.clock = &clockWatch{monitor: monitor, store: s.store, logger: s.logger}
	s.authority.UseClock(monitor)
	s.clock.begin(ctx, s.statusRecords)
	return nil
}

// openRows opens the table of machines, join tokens and registrations, and exports the limits of the stored data.
func (s *replicaState) openRows(ctx context.Context) (err error) {
	s.rows, err = rows.Open(ctx, rows.Config{
		Replica: s.authority.Replica, Store: s.store, Logger: s.logger,
	})
	if err != nil {
		return err
	}
	limits.DeclareCapacity(s.registry, "machine_and_registration_bytes", s.rows.Usage)
	limits.DeclareCapacity(s.registry, "registration_backlog_bytes", s.rows.Backlog)
	limits.DeclareCapacity(s.registry, "document_bytes", s.authority.Size)
	return nil
}

// close closes the logs, the key stores and the store. It works on a partly opened state.
func (s *replicaState) close() {
	if s.log != nil {
		s.log.Close()
	}
	if s.mirror != nil {
		s.mirror.close()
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

// own returns the server's certificate, or nil before the first one is issued.
func (s *replicaState) own() *trust.Identity { return s.certificate.Current() }

// federated returns the trust domains under `federation`.
func (s *replicaState) federated() []trust.Domain { return s.current.Load().federation.Domains() }

// derivesNames reports whether an SVID without a chosen common name gets the one that is derived from its ID.
func (s *replicaState) derivesNames() bool {
	if value := s.settings.DefaultCommonName; value != "" {
		return value == commonNameDerived
	}
	return s.authority.Document().DerivedNames
}

// logKey returns the public key of the issuance log, or "" if there is no log.
func (s *replicaState) logKey() string {
	if s.issuance == nil {
		return ""
	}
	return s.issuance.PublicKey()
}

// hasExternalRoot reports whether the active root belongs to another CA.
func (s *replicaState) hasExternalRoot() bool {
	root, err := s.authority.Document().Active(s.domain, document.KindRoot)
	return err == nil && !root.HasKey()
}
