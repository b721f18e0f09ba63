package server

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/retention"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Storage is where a server keeps its state: the store, the sealing key, the audit log and the state directory. It
// opens them for a starting server, and for the commands that work while the server is stopped.
type Storage struct {
	store      *backends.Settings
	domain     trust.Domain // the lineage's name once known; see InLine
	sealingKey string
	auditLog   string
	configFile string // for the remedies in errors
}

// Store returns the settings of the state store.
func (s *Storage) Store() *backends.Settings { return s.store }

// Domain is the trust domain.
func (s *Storage) Domain() trust.Domain { return s.domain }

// InLine switches to the name of the document's trust domain lineage, whichever of its names the config uses. Records
// and MACs are keyed by that name.
func (s *Storage) InLine(doc *document.Document) {
	if doc != nil {
		s.domain, _ = doc.LineageKey(s.domain)
	}
}

// RootsFile is the file in the state directory with the roots for agents.
func (s *Storage) RootsFile() string { return s.store.Beside("roots.pem") }

// AdminSocket is the path of the admin socket, in the state directory.
func (s *Storage) AdminSocket() string { return s.store.AdminSocket() }

// SavedKeys is the file with the sealed key of the last good plugged-in issuer.
func (s *Storage) SavedKeys() string { return s.store.Beside("issuer.sealed") }

// serverNamesFile is the file with every DNS name that this server has had.
func (s *Storage) serverNamesFile() string { return s.store.Beside("server-names") }

// hasServed reports whether a server has run in the state directory.
func (s *Storage) hasServed() bool {
	return slices.ContainsFunc([]string{"consumers.sealed", "consumers.journal"}, func(name string) bool {
		_, err := os.Stat(s.store.Beside(name))
		return err == nil
	})
}

// WriteRoots writes a document's roots to roots.pem, and its CA pin to roots.pem.pin, for agents.
func (s *Storage) WriteRoots(doc *document.Document) error {
	bundle, err := doc.Bundle(s.domain)
	if err != nil {
		return err
	}
	path := s.RootsFile() // a server and a command may write it at the same time
	pinFile := endorsement.PinFile(path)
	if err := durable.ReplaceShared(pinFile, []byte(doc.ServerPin(s.domain)+"\n"), 0o644); err != nil {
		return fmt.Errorf("updating %s: %w", pinFile, err)
	}
	if err := durable.ReplaceShared(path, trust.EncodeCertificates(bundle.All()...), 0o644); err != nil {
		return fmt.Errorf("writing %s: %w; `chancery authority show -c %s -o pem` prints them", path, err,
			process.Quote(s.configFile))
	}
	return nil
}

// OpenAuditLog opens the audit log. For a new server it also turns on log retention.
func (s *Storage) OpenAuditLog() (*audit.Log, error) {
	if err := retention.MarkIfNew(s.auditLog, s.store.MarkFile()); err != nil {
		return nil, err
	}
	log, err := audit.Open(s.auditLog)
	if err == nil {
		log.KeepHistory()
	}
	return log, s.explainAuditLog(err)
}

// explainAuditLog adds a remedy to an error of the audit log, which may be nil.
func (s *Storage) explainAuditLog(err error) error {
	if err != nil && strings.HasPrefix(s.auditLog, "/dev/std") {
		return fmt.Errorf("%w; auditLog must be a file, and `auditStdout: true` copies it to standard output", err)
	}
	return err
}

// explainStore adds a remedy to an error from opening the state.
func (s *Storage) explainStore(err error) error {
	if seen := replica.CheckUnseen(s.store.MarkFile(), s.domain, s.sealingKey); seen != nil &&
		errors.Is(err, store.ErrMissing) {
		return fmt.Errorf("%w: %w. If you have only changed the store in the config, run `chancery state move --from "+
			"OLD-FILE` instead", err, seen)
	}
	return s.store.Explain(err, s.configFile)
}

// MarkPredatesRecovery reports whether the high-water mark was written with a sealing key that a recovery, which may be
// nil, has replaced. The server removes such a mark when it starts.
func (s *Storage) MarkPredatesRecovery(r *document.Recovered, sealer *keys.Sealer) bool {
	text, _ := r.FormerKeys(sealer)
	former, err := keys.ParseSealer(text, "")
	if err == nil {
		_, err = replica.ReadHighWaterMark(s.store.MarkFile(), s.domain, former)
	}
	return err == nil
}

// loadSealerLike reads the sealing key file, which must open what a running server seals.
func (s *Storage) loadSealerLike(running *keys.Sealer) (*keys.Sealer, error) {
	sealer, err := keys.LoadSealer(s.sealingKey)
	if err == nil && !sealer.CheckMAC(nil, running.MAC(nil)) {
		return nil, fmt.Errorf("%s lacks the key with which the server seals the state", s.sealingKey)
	}
	return sealer, err
}
