package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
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
	parent := s.parent
	if s.Issuer != nil { // the files supply the first root
		parent = nil
	}
	if err := errors.Join(parent.CheckRoots(roots), ca.CheckDomain(s.domain)); err != nil {
		return s.configError(err)
	}
	st, err := s.stateStore.Create(ctx, slog.New(slog.DiscardHandler))
	if err != nil {
		return s.explainDir(s.explainStore(err), "state.sqlite", s.State.SQLite)
	}
	defer st.Close()
	data, version, err := st.Load(ctx)
	if err == nil { // before a sealing key is created or the audit log opened
		return repairExisting(ctx, s, st, data, version)
	} else if !errors.Is(err, store.ErrMissing) {
		return err
	}
	if err := s.CheckIssuers(s.domain); err != nil {
		return s.configError(err)
	}
	if err := s.checkCRLFile(); err != nil {
		return s.configError(err)
	}
	if err := replica.CheckUnseen(s.stateStore.MarkFile(), s.domain, s.State.SealingKey); err != nil {
		return fmt.Errorf("cannot create the authorities: %w", err)
	}
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	if errors.Is(err, fs.ErrNotExist) {
		sealer, err = keys.CreateSealer(s.State.SealingKey)
	}
	if err != nil {
		return s.explainDir(err, "state.sealingKey", s.State.SealingKey)
	}
	log, err := s.OpenAuditLog()
	if err != nil {
		return s.explainDir(err, "auditLog", s.AuditLog)
	}
	defer log.Close()
	s.IssuanceLog = s.LogDir()
	if _, err := CreateIssuanceLog(s.IssuanceLog, s.domain, document.NewLogID()); err != nil {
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
	keyStore, err := s.keys.Open(ctx, sealer, slog.New(slog.DiscardHandler))
	if err != nil {
		return s.configError(err)
	}
	if keyStore != nil {
		defer keyStore.Close()
	}
	config := authority.Config{
		Domain: s.domain, Store: st, Sealer: sealer, Log: log, Logger: slog.New(slog.DiscardHandler),
		Replica: s.stateStore.Replica(), MarkFile: s.stateStore.MarkFile(),
		Plugged: s.Issuer.plugged(), IssuanceLog: listed, Keys: keyStore, KeyType: s.keys.Type(), RootTTL: s.lifetimes.Root,
		IssuerTTL: s.lifetimes.Issuer, Roots: roots, IssuerKeyType: s.keys.IssuerType(),
		SVIDKeyType: s.keys.SVIDKeyType(), Profiles: s.Profiles(), DerivedNames: true, CrossSign: new(true),
	}
	var doc *document.Document
	err = access.Perform(ctx, "InitAuthority", s.domain.String(), "", func(ctx context.Context) (err error) {
		doc, err = authority.Init(ctx, config, process.OwnUser())
		return err
	})
	if err != nil {
		return err
	}
	if err := s.WriteRoots(doc); err != nil {
		return err
	}
	s.printCreated(out, doc, roots)
	return nil
}

// explainDir replaces the error of creating the file of a config key, if the cause is that its directory is missing.
func (s *Settings) explainDir(err error, key, file string) error {
	dir := filepath.Dir(file)
	if _, statErr := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || !errors.Is(statErr, fs.ErrNotExist) {
		return err
	}
	return s.configError(fmt.Errorf("%s: the directory %s does not exist; create it for the server's user, and run "+
		"this command again", key, dir))
}

// printCreated says what InitWithRoots created, and where the first issuer comes from.
func (s *Settings) printCreated(out io.Writer, doc *document.Document, roots []*x509.Certificate) {
	fmt.Fprintf(out, "Created the authorities of trust domain %s in %s.\n", s.domain, s.stateStore)
	s.printWarnings(out, doc, roots)
	s.printSVIDType(out, doc)
	s.printSiblingsAdvice(out, doc)
	s.printAgentFiles(out, doc)
	if s.Issuer == nil {
		fmt.Fprintln(out, s.keys.Describe(fmt.Sprintf("Private keys are stored in %s, sealed with %s.",
			s.stateStore, s.State.SealingKey)))
	}
	fmt.Fprintf(out, "Store %s separately from backups of the state: together they give full control of the CA.\n",
		s.State.SealingKey)
	if s.Issuer == nil && s.parent != nil {
		fmt.Fprintf(out, "There is no issuer yet: the server requests one from its parent (%s) when it starts.\n",
			s.parent.Kind())
	} else if len(roots) > 0 {
		fmt.Fprintf(out,
			"There is no issuer yet: `chancery authority csr -c %s` creates a request for the root CA to sign.\n",
			process.Quote(s.file))
	}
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
			"separate CA, %[3]s", s.stateStore, process.Quote(s.file), s.stateStore.Another())})
	_, err := os.Lstat(s.RootsFile())
	rootsMissing := errors.Is(err, fs.ErrNotExist)
	state, err := s.authenticate(data, version)
	if err == nil {
		err = state.Document.CheckDomain(s.domain)
	}
	if err != nil {
		return &existsError{fmt.Sprintf(
			"the authorities of this server already exist in the state %s and were not changed, but this config "+
				"cannot use them: %v", s.stateStore, err)}
	}
	if rootsMissing {
		if err := s.WriteRoots(state.Document); err != nil {
			return errors.Join(exists, err)
		}
		exists = fmt.Errorf("%w; %s was missing and has been written", exists, s.RootsFile())
	}
	made, err := s.attachIssuanceLog(ctx, st, state.Sealer, state.Document)
	if err != nil {
		return err
	}
	if made {
		exists = fmt.Errorf("%w; the issuance log %s was missing and has been created", exists, s.IssuanceLog)
	}
	return exists
}

// printAgentFiles names the files by which agents verify the server.
func (s *Settings) printAgentFiles(out io.Writer, doc *document.Document) {
	fmt.Fprintf(out, "Agents need the roots in %s (serverRoots).\n", s.RootsFile())
	if doc.Of(s.domain).MayShareRoot(time.Now()) {
		fmt.Fprintf(out, "Copy %s with them, so that no other CA under these roots can pose as a server.\n",
			endorsement.PinFile(s.RootsFile()))
	}
}

// WriteRoots writes a document's roots to roots.pem, and its CA pin to roots.pem.pin, for agents.
func (s *Settings) WriteRoots(doc *document.Document) error {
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
			process.Quote(s.file))
	}
	return nil
}

// givenRoots returns the roots of the plugged-in files, or else those of the command line.
func (s *Settings) givenRoots(flag []*x509.Certificate) []*x509.Certificate {
	if p := s.Issuer.plugged(); p != nil {
		if set, err := plugged.Read(p.Dir, p.Layout); err == nil {
			return slices.Concat(set.Roots, set.Ignored)
		}
	}
	return flag
}

// printWarnings reports what is weak about the CA certificates, and which roots were ignored.
func (s *Settings) printWarnings(out io.Writer, doc *document.Document, roots []*x509.Certificate) {
	var certs []*x509.Certificate
	for _, a := range doc.Of(s.domain).Authorities {
		chain, _ := a.Certificates() // they were parsed when the document was made
		certs = append(certs, chain...)
	}
	for _, warning := range append(pki.Warnings(s.domain.String(), certs...), s.issuerWarnings(doc)...) {
		fmt.Fprintf(out, "Warning: %s.\n", warning)
	}
	for _, r := range s.givenRoots(roots) {
		at := clock.Later(time.Now(), r.NotBefore) // a future root is adopted, and trusted from then on
		if err := pki.CheckCA(r, at); err != nil {
			fmt.Fprintf(out, "Warning: root %q is ignored: %v.\n", r.Subject, err)
		} else if !pki.SelfSigned(r) {
			fmt.Fprintf(out, "Warning: certificate %q: %s.\n", r.Subject,
				strings.Join(verifiers.Objections(verifiers.IntermediateRoot), "; "))
		}
	}
}

// printSiblingsAdvice asks for `siblings` before the first revocation needs it. A parent Chancery decides for the CAs
// that follow it.
func (s *Settings) printSiblingsAdvice(out io.Writer, doc *document.Document) {
	root, err := doc.Active(s.domain, document.KindRoot)
	if err == nil && !root.HasKey() && s.Siblings == nil && s.parent.Followed().Pin == "" {
		fmt.Fprintln(out, distribute.HeldAdviceAtInit())
	}
}

// printSVIDType tells an admin about the SVIDs of a new CA, if they were meant to be post-quantum.
func (s *Settings) printSVIDType(out io.Writer, doc *document.Document) {
	root, err := doc.Active(s.domain, document.KindRoot)
	switch {
	case err != nil || !s.keys.SVIDKeyType().PostQuantum():
	case root.SVIDKeyType == "":
		fmt.Fprintln(out, "Warning: keys.svidType does not apply, because the root has a classical key.")
	default:
		fmt.Fprintf(out, "SVIDs get %s keys. %s.\n", root.SVIDKeyType, authority.StaysClassical)
	}
}
