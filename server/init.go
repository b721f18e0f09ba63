package server

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/process"
)

// Init creates the sealing key, the authority document and roots.pem, in that order; a second call completes an
// interrupted one. If the document exists, Init only restores missing files and returns store.ErrConflict.
func Init(ctx context.Context, s *Settings, out io.Writer) error {
	return InitWithRoots(ctx, s, nil, out)
}

// InitWithRoots is Init for an external root. Given roots, it creates none, and leaves the issuer to `authority csr`
// and `authority import`.
func InitWithRoots(ctx context.Context, s *Settings, roots []*x509.Certificate, out io.Writer) error {
	// Check the roots and the trust domain before anything is created.
	var rootsErr error
	if s.Sources.parent != nil && s.Issuer == nil { // otherwise the files supply the first root
		rootsErr = s.Sources.parent.CheckRoots(roots)
	}
	if err := errors.Join(rootsErr, ca.CheckDomain(s.Storage.domain)); err != nil {
		return s.configError(err)
	}
	st, err := s.Storage.store.Create(ctx, slog.New(slog.DiscardHandler))
	if err != nil {
		return explainDir(s, s.Storage.explainStore(err), "state.sqlite", s.State.SQLite)
	}
	defer st.Close()
	data, version, err := st.Load(ctx)
	if err == nil { // before a sealing key is created or the audit log opened
		return repairExisting(ctx, s, st, data, version)
	} else if !errors.Is(err, store.ErrMissing) {
		return err
	}
	if err := cmp.Or(s.CheckIssuers(s.Storage.domain), s.checkCRLFile(s.Storage.domain)); err != nil {
		return s.configError(err)
	}
	if err := replica.CheckUnseen(s.Storage.store.MarkFile(), s.Storage.domain, s.State.SealingKey); err != nil {
		return fmt.Errorf("cannot create the authorities: %w", err)
	}
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	if errors.Is(err, fs.ErrNotExist) {
		sealer, err = keys.CreateSealer(s.State.SealingKey)
	}
	if err != nil {
		return explainDir(s, err, "state.sealingKey", s.State.SealingKey)
	}
	log, err := s.Storage.OpenAuditLog()
	if err != nil {
		return explainDir(s, err, "auditLog", s.AuditLog)
	}
	defer log.Close()
	s.IssuanceLog = s.LogDir()
	if _, err := CreateIssuanceLog(s.IssuanceLog, s.Storage.domain, document.NewLogID()); err != nil {
		return err
	}
	issuanceLog, listed, err := OpenIssuanceLog(s.IssuanceLog, log, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if issuanceLog != nil {
		defer issuanceLog.Close()
		defer log.Close() // before the issuance log
	}
	keyStore, err := s.Sources.keys.Open(ctx, sealer, slog.New(slog.DiscardHandler))
	if err != nil {
		return s.configError(err)
	}
	if keyStore != nil {
		defer keyStore.Close()
	}
	config := s.authorityConfig(st, sealer, log, slog.New(slog.DiscardHandler))
	config.Keys = keyStore
	config.SVIDKeyType = s.Sources.keys.SVIDKeyType()
	config.IssuanceLog = listed
	config.Roots = roots
	config.DerivedNames = true
	config.CrossSign = new(true)
	var doc *document.Document
	err = access.Perform(ctx, "InitAuthority", s.Storage.domain.String(), "", func(ctx context.Context) (err error) {
		doc, err = authority.Init(ctx, config, process.OwnUser())
		return err
	})
	if err != nil {
		return err
	}
	if err := s.Storage.WriteRoots(doc); err != nil {
		return err
	}
	initReport{out, s, doc, roots}.print()
	return nil
}

// explainDir replaces the error of creating the file of a config key, if the cause is that its directory is missing.
func explainDir(s *Settings, err error, key, file string) error {
	dir := filepath.Dir(file)
	if _, statErr := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || !errors.Is(statErr, fs.ErrNotExist) {
		return err
	}
	return s.configError(fmt.Errorf("%s: the directory %s does not exist; create it for the server's user, and run "+
		"this command again", key, dir))
}

// existsError reports that the authorities exist. It matches store.ErrConflict, whose own text would blame a concurrent
// writer.
type existsError struct{ text string }

func (e *existsError) Error() string { return e.text }

// Is implements errors.Is.
func (e *existsError) Is(target error) bool { return target == store.ErrConflict }

// repairExisting writes a roots.pem that was lost in a crash, and creates an issuance log that was added to the config
// later. It always returns an error, which normally says that the authorities exist and what was repaired.
func repairExisting(ctx context.Context, s *Settings, st store.Store, data []byte, version uint64) error {
	exists := error(&existsError{fmt.Sprintf(
		"the authorities of this server already exist in the state %s and were not changed: `chancery "+
			"authority show -c %s` prints them and `chancery server -c %[2]s` starts with them; to create a "+
			"separate CA, %[3]s", s.Storage.store, process.Quote(s.file), s.Storage.store.Another())})
	_, err := os.Lstat(s.Storage.RootsFile())
	rootsMissing := errors.Is(err, fs.ErrNotExist)
	state, err := s.Storage.authenticate(data, version)
	if err == nil {
		err = state.Document.CheckDomain(s.Storage.domain)
	}
	if err != nil {
		return &existsError{fmt.Sprintf(
			"the authorities of this server already exist in the state %s and were not changed, but this config "+
				"cannot use them: %v", s.Storage.store, err)}
	}
	if rootsMissing {
		if err := s.Storage.WriteRoots(state.Document); err != nil {
			return errors.Join(exists, err)
		}
		exists = fmt.Errorf("%w; %s was missing and has been written", exists, s.Storage.RootsFile())
	}
	made, err := attachIssuanceLog(ctx, s, st, state.Sealer, state.Document)
	if err != nil {
		return err
	}
	if made {
		exists = fmt.Errorf("%w; the issuance log %s was missing and has been created", exists, s.IssuanceLog)
	}
	return exists
}
