package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

// defaultLogDir is the issuance log's directory in state.dir, if the config names none.
const defaultLogDir = "issuance-log"

// findDefaultLog applies the default of issuanceLog to a config without that key. Only a new CA and its new replicas
// create that directory. A CA that was created without a log therefore keeps none.
func (s *Settings) findDefaultLog(config []byte) {
	if s.IssuanceLog != "" || s.State.Dir == "" || treeOf(config)["issuanceLog"] != nil {
		return
	}
	s.defaultLog = filepath.Join(s.State.Dir, defaultLogDir)
	if _, err := os.Stat(s.defaultLog); err == nil {
		s.IssuanceLog = s.defaultLog
	}
}

// LogDir returns the directory in which this server has its issuance log, or would have it by default.
func (s *Settings) LogDir() string { return cmp.Or(s.IssuanceLog, s.defaultLog) }

// inheritDefaultLog gives a new replica the default issuance log, if the CA's other replicas have or had one.
func (s *Settings) inheritDefaultLog(doc *document.Document) {
	own := doc.Own(cmp.Or(s.Storage.store.Replica(), "server"), "")
	hasLog := func(l document.LogState) bool { return l.Key != "" }
	if (own == nil || own.DeclaredDead != nil) && slices.ContainsFunc(doc.Logs, hasLog) {
		s.IssuanceLog = s.LogDir()
	}
}

// CreateIssuanceLog creates a log with the given ID unless dir has one. An empty dir means no log.
func CreateIssuanceLog(dir string, td trust.Domain, id uint32) (document.LogState, error) {
	if dir == "" {
		return document.LogState{}, nil
	}
	_, err := issuelog.Create(dir, fmt.Sprintf("%s/chancery/log/%d", td, id))
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return document.LogState{}, err
	}
	key, err := issuelog.PublicKey(dir)
	if err != nil {
		return document.LogState{}, err
	}
	return logStateOf(key)
}

// logStateOf returns the document's entry for the issuance log with a public key.
func logStateOf(key string) (document.LogState, error) {
	id, err := issuelog.IDOf(key)
	return document.LogState{ID: id, Key: key}, err
}

// OpenIssuanceLog opens the log in dir and mirrors the audit log to it. An empty dir means no log.
func OpenIssuanceLog(dir string, log *audit.Log, logger *slog.Logger) (*issuelog.Log, document.LogState, error) {
	return openIssuanceLog(dir, "NAME", log, logger)
}

// openIssuanceLog implements OpenIssuanceLog. name is the replica's, for the remedy in the error about a missing log.
func openIssuanceLog(
	dir, name string, log *audit.Log, logger *slog.Logger,
) (*issuelog.Log, document.LogState, error) {
	if dir == "" {
		return nil, document.LogState{}, nil
	}
	l, err := issuelog.Open(issuelog.Config{Dir: dir, Logger: logger})
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf(
			"%w; restore it or, if it is lost, run `chancery replica forget %s` for this server "+
				"(docs/operate/recovery.md). "+
				"If it never existed, run `chancery authority init -c FILE` once; if another server has this name, "+
				"set a different state.replica", err, name)
	}
	if err != nil {
		return nil, document.LogState{}, err
	}
	log.Mirror(l.Write)
	log.UseSerialKey(l.SerialKey())
	s, err := logStateOf(l.PublicKey())
	return l, s, err
}

// FirstIssuanceLog creates the log of a replica that the document does not list as live, unless dir has one.
func FirstIssuanceLog(dir string, c authority.Config, doc *document.Document) (made bool, err error) {
	if dir == "" {
		return false, nil
	}
	if _, err := issuelog.PublicKey(dir); !errors.Is(err, fs.ErrNotExist) {
		return false, nil // Open reports any problem with it
	}
	if own := c.Own(doc); own != nil && own.DeclaredDead == nil {
		return false, nil
	}
	_, err = CreateIssuanceLog(dir, c.Domain, document.NewLogID())
	return err == nil, err
}

// attachIssuanceLog creates a log for an authority that was initialized without one, and lists it in the document.
func attachIssuanceLog(
	ctx context.Context, s *Settings, st store.Store, sealer *keys.Sealer, doc *document.Document,
) (made bool, err error) {
	c := replica.Config{Name: cmp.Or(s.Storage.store.Replica(), "server"), Domain: s.Storage.domain, Store: st,
		Sealer: sealer}
	own := doc.Own(c.Name, "")
	if s.IssuanceLog == "" || own == nil || own.Key != "" {
		return false, nil
	}
	if doc.MigratedFrom != 0 { // the change then stores the migration, which is audited
		c.Log, err = s.Storage.OpenAuditLog()
		if err != nil {
			return false, err
		}
		defer c.Log.Close()
	}
	c.Issuance, err = CreateIssuanceLog(s.IssuanceLog, s.Storage.domain, own.ID)
	if err != nil {
		return false, err
	}
	if err := c.AttachLog(ctx); err != nil {
		return false, fmt.Errorf("creating the issuance log for an existing authority: %w", err)
	}
	return true, nil
}

// IssuanceLogEntries is the metric of a log's size.
func IssuanceLogEntries(l *issuelog.Log) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_ca_issuance_log_entries",
		Help: "Entries in the issuance log: intents, certificates and failures.",
	}, func() float64 { return float64(l.Size()) })
}
