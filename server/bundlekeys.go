package server

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/rotate/bundlekey"
)

// openBundleKeys creates the controller that rotates the bundle key.
func (s *core) openBundleKeys(d *distribute.Distributor) *bundlekey.Controller {
	return bundlekey.New(bundlekey.Env{
		Authority: s.authority, StatusRecords: s.statusRecords, Consumers: d.Consumers(), Sealer: s.sealer,
		Keys: s.keys.Store(), InStore: !s.keys.SealsNewKeys(),
		Joins: s.settings.parent.Followed().Joins, Agents: d.Agents(),
		Log: s.log, RecordRead: s.reads.Record, Logger: s.logger,
	})
}

// MarkPredatesRecovery reports whether the high-water mark was written with a sealing key that a recovery, which may be
// nil, has replaced. The server removes such a mark when it starts.
func (s *Settings) MarkPredatesRecovery(r *document.Recovered, sealer *keys.Sealer) bool {
	text, _ := r.FormerKeys(sealer)
	former, err := keys.ParseSealer(text, "")
	if err == nil {
		_, err = replica.ReadHighWaterMark(s.stateStore.MarkFile(), s.domain, former)
	}
	return err == nil
}

// afterRecovery sets aside this replica's files if they are from before a recovery from a theft, so that it starts as a
// new replica. r is nil if there was no recovery. It returns a sealer that also opens the keys which a key store sealed
// before then.
func (s *core) afterRecovery(r *document.Recovered) (*keys.Sealer, error) {
	text, err := r.FormerKeys(s.sealer)
	if r == nil || err != nil {
		return s.sealer, err
	}
	former, err := keys.ParseSealer(text, "")
	if err != nil {
		return nil, err
	}
	c := s.settings
	if key, err := issuelog.PublicKey(c.IssuanceLog); c.IssuanceLog != "" && err == nil && slices.Contains(r.Logs, key) {
		aside := filepath.Clean(c.IssuanceLog) + ".before-" + r.Time.Format("20060102T150405Z")
		if err := durable.RenameFree(c.IssuanceLog, aside); err != nil {
			return nil, err
		}
		s.logger.Warn("the issuance log from before the recovery is closed", "moved_to", aside)
	}
	if c.MarkPredatesRecovery(r, s.sealer) {
		in := func(name string) string { return filepath.Join(c.State.Dir, name) }
		// The mark goes last, so that the next start finishes after a crash.
		for _, path := range []string{in("consumers.sealed"), in("consumers.journal"), c.SavedKeys(),
			c.stateStore.MarkFile()} {
			if err := durable.RemoveFile(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
	}
	return s.sealer.With(former), nil
}

// ExternalSecrets names the settings with secrets that a server holds, and that a recovery cannot replace.
func (s *Settings) ExternalSecrets() []string { return backup.ExternalSecrets(&s.Config) }

// ExternalSecrets is the same for a config of which only the sources are parsed. s may be nil.
func (s *Sources) ExternalSecrets() []string {
	if s == nil {
		return nil
	}
	return s.settings.ExternalSecrets()
}
