package server

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/durable"
)

// prepareDisk sets aside the files from before a recovery, and creates the issuance log of a replica that the document
// does not list as live. A listed replica already had a log, and its loss must be reported. It returns the key stores'
// sealer.
func prepareDisk(s *replicaState, doc *document.Document) (*keys.Sealer, error) {
	c := s.settings
	if err := c.CheckDomain(doc); err != nil {
		return nil, c.configError(err)
	}
	if present := doc.CurrentDomain(s.domain).String(); present != c.TrustDomain {
		s.logger.Warn(
			"trustDomain in the config is not the authority's current trust domain because of a migration; the "+
				"config still works", "trustDomain", c.TrustDomain, "present", present)
	}
	opener, err := afterRecovery(s, doc.Of(s.domain).Recovered)
	if err != nil {
		return nil, fmt.Errorf("setting aside the files from before the recovery: %w", err)
	}
	c.inheritDefaultLog(doc)
	made, err := FirstIssuanceLog(c.IssuanceLog, authority.Config{
		Domain: s.domain, Replica: c.Storage.store.Replica(),
	}, doc)
	if made {
		s.logger.Info("issuance log created", "dir", c.IssuanceLog, "replica", c.Storage.store.Replica())
	}
	return opener, err
}

// afterRecovery sets aside this replica's files if they are from before a recovery from a theft, so that it starts as a
// new replica. r is nil if there was no recovery. It returns a sealer that also opens the keys which a key store sealed
// before then.
func afterRecovery(s *replicaState, r *document.Recovered) (*keys.Sealer, error) {
	text, err := r.FormerKeys(s.sealer)
	if r == nil || err != nil {
		return s.sealer, err
	}
	former, err := keys.ParseSealer(text, "")
	if err != nil {
		return nil, err
	}
	c := s.settings
	if key, err := issuelog.PublicKey(c.IssuanceLog); c.IssuanceLog != "" && err == nil &&
		slices.Contains(r.Logs, key) {
		aside := filepath.Clean(c.IssuanceLog) + ".before-" + r.Time.Format("20060102T150405Z")
		if err := durable.RenameFree(c.IssuanceLog, aside); err != nil {
			return nil, err
		}
		s.logger.Warn("the issuance log from before the recovery is closed", "moved_to", aside)
	}
	if c.Storage.MarkPredatesRecovery(r, s.sealer) {
		in := func(name string) string { return filepath.Join(c.State.Dir, name) }
		// The mark goes last, so that the next start finishes after a crash.
		for _, path := range []string{in("consumers.sealed"), in("consumers.journal"), c.Storage.SavedKeys(),
			c.Storage.store.MarkFile()} {
			if err := durable.RemoveFile(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
	}
	return s.sealer.With(former), nil
}
