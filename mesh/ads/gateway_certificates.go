package ads

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file checks a gateway's certificates before its proxy gets them. Envoy itself would become ready without a
// certificate that it cannot load, and would replace a good one with one that has expired.

const (
	maxCertificateFile = 1 << 20
	// certificateInterval is the time between two checks.
	certificateInterval = 2 * time.Second
	// certificateRetryPause is the time between two attempts to report a problem.
	certificateRetryPause = 10 * time.Second
)

// CertificateSourceOf returns the file that leads the Envoy of a bootstrap to one of its certificates.
func CertificateSourceOf(bootstrap string, i int) string {
	return fmt.Sprintf("%s.https/%d.json", bootstrap, i)
}

// GatewayCertificate is a certificate that Envoy can load.
type GatewayCertificate struct {
	chain, key []byte
	leaf       *x509.Certificate
}

// LoadCertificate reads the certificate in a directory. It does not check its validity period.
func LoadCertificate(dir string) (*GatewayCertificate, error) {
	chain, chainErr := infile.Read(filepath.Join(dir, CertificateFile), maxCertificateFile)
	key, keyErr := infile.Read(filepath.Join(dir, KeyFile), maxCertificateFile)
	if err := cmp.Or(chainErr, keyErr); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err == nil {
		_, err = x509.ParseCertificates(bytes.Join(pair.Certificate, nil))
	}
	if err == nil && bytes.Count(chain, []byte("BEGIN CERTIFICATE")) != len(pair.Certificate) {
		err = fmt.Errorf("%s has a malformed certificate, or no line break between two", CertificateFile)
	}
	if err == nil {
		err = checkServable(pair.Leaf.PublicKey)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return &GatewayCertificate{chain, key, pair.Leaf}, nil
}

// checkServable returns an error unless Envoy can serve a certificate with this key.
func checkServable(key crypto.PublicKey) error {
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		if k.Params().BitSize >= 256 {
			return nil
		}
	case *rsa.PublicKey:
		if k.N.BitLen() >= 2048 {
			return nil
		}
	}
	return errors.New("the proxy cannot serve this key; use ECDSA with at least 256 bits, or RSA with at least 2048")
}

// forbidsSigning reports whether Envoy rejects the certificate for its key usage. It loads an RSA certificate with any.
func (p *GatewayCertificate) forbidsSigning() bool {
	restricted := p.leaf.PublicKeyAlgorithm == x509.ECDSA && p.leaf.KeyUsage != 0
	return restricted && p.leaf.KeyUsage&x509.KeyUsageDigitalSignature == 0
}

// CheckPeriod returns an error, which starts with the given name, unless the certificate is valid now.
func (p *GatewayCertificate) CheckPeriod(name string) error {
	return pki.CheckPeriod(name, p.leaf.NotBefore, p.leaf.NotAfter, time.Now())
}

// CertificateWatcher passes the valid certificates that appear in some directories on to Envoy. Once a directory's
// first certificate has been passed on, Envoy no longer watches that directory itself.
type CertificateWatcher struct {
	// Dirs are the directories to check. Sources has, for each of them, the file that Envoy reads. That file contains
	// the private key, and is written with Mode.
	Dirs, Sources []string
	Mode          fs.FileMode
	// Report reports the problems, or "" for none, until its context is canceled.
	Report func(ctx context.Context, problem string) error
	Logger *slog.Logger
}

// Run checks the directories until ctx is canceled.
func (k CertificateWatcher) Run(ctx context.Context) {
	var reported *string
	endReport := func() {}
	task.Loop{Every: certificateInterval}.Run(ctx, task.Do(func() {
		problem := k.check()
		if reported != nil && *reported == problem {
			return
		}
		reported = &problem
		if problem != "" {
			k.Logger.Warn("an HTTPS certificate needs to be replaced", "reason", problem)
		}
		endReport()
		reportCtx, cancel := context.WithCancel(ctx)
		endReport = cancel
		go k.report(reportCtx, problem)
	}))
}

// report keeps a report open until ctx is canceled. Report returns only when it has failed.
func (k CertificateWatcher) report(ctx context.Context, problem string) {
	task.Loop{Failure: &task.Failure{
		Logger: k.Logger, Message: "cannot report the state of the HTTPS certificates to the agent; retrying",
	}}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		return certificateRetryPause, k.Report(ctx, problem)
	})
}

// check passes on the certificate of each directory, and returns all problems as one text.
func (k CertificateWatcher) check() string {
	var problems []string
	for i, dir := range k.Dirs {
		if problem := k.pass(dir, k.Sources[i]); problem != "" {
			problems = append(problems, problem)
		}
	}
	return strings.Join(problems, "; ")
}

// pass passes a certificate on if it is valid now, and describes any problem.
func (k CertificateWatcher) pass(dir, file string) (problem string) {
	p, err := LoadCertificate(dir)
	if err != nil {
		return err.Error()
	}
	if err := p.CheckPeriod(dir); err != nil {
		return err.Error()
	}
	if p.forbidsSigning() {
		return dir + ": the proxy cannot serve an ECDSA certificate without the key usage digitalSignature; reissue it"
	}
	source, err := CheckedSource(p.chain, p.key)
	if current, _ := infile.Read(file, 4*maxCertificateFile); err == nil && !bytes.Equal(current, source) {
		err = durable.Replace(file, source, k.Mode)
	}
	switch {
	case err != nil:
		if e, ok := errors.AsType[*fs.PathError](err); ok {
			err = e.Err // the temporary file's random name would make each problem look new
		}
		return fmt.Sprintf("cannot write %s: %v", file, err)
	// Warn in the last tenth of the certificate's lifetime, but at most two weeks ahead.
	case time.Until(p.leaf.NotAfter) < min(p.leaf.NotAfter.Sub(p.leaf.NotBefore)/10, 14*24*time.Hour):
		return dir + " expires at " + text.Time(p.leaf.NotAfter)
	}
	return ""
}
