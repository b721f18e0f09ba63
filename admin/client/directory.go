package client

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

// markerFile tells the directories of `chancery admin-cert create` from those that an agent keeps up to date.
const (
	markerFile = "admin-cert.txt"
	markerText = "While this file exists, chancery commands update svid.pem and bundle.pem during CA rotations.\n"
)

// Directory holds a credential in the layout of `chancery svid fetch --write`.
type Directory string

func (d Directory) path(name string) string { return filepath.Join(string(d), name) }

func (d Directory) files() files {
	return files{cert: d.path("svid.pem"), key: d.KeyFile(), bundle: d.path("bundle.pem")}
}

// KeyFile is the path of the private key.
func (d Directory) KeyFile() string { return d.path("svid_key.pem") }

// managed reports whether `chancery admin-cert create` made the directory, so that commands must keep it up to date.
func (d Directory) managed() bool {
	_, err := os.Stat(d.path(markerFile))
	return err == nil
}

// Prepare creates the directory for an admin certificate, and returns the certificate and the key that it already has,
// each nil if there is none. It refuses a directory with a certificate from elsewhere.
func (d Directory) Prepare() (leaf *x509.Certificate, key crypto.Signer, err error) {
	chain, err := ReadFile(d.files().cert, trust.ParseCertificates)
	switch {
	case errors.Is(err, fs.ErrNotExist): // no certificate yet
	case err != nil:
		return nil, nil, err
	case !d.managed():
		return nil, nil, fmt.Errorf("%s was not written by this command; choose another directory", d.files().cert)
	default:
		leaf = chain[0]
	}
	if key, err = ReadFile(d.KeyFile(), trust.ParseKey); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	if err := sys.MkdirAll(string(d), 0o700); err != nil {
		return nil, nil, err
	}
	sys.KeepOwner(string(d))
	return leaf, key, process.ReplaceFile(d.path(markerFile), []byte(markerText), 0o600)
}

// WriteKey stores the private key.
func (d Directory) WriteKey(key crypto.Signer) error {
	data, err := trust.EncodeKey(key)
	if err != nil {
		return err
	}
	return process.ReplaceFile(d.KeyFile(), data, 0o600)
}

// replace writes a file atomically. Several connections and commands may refresh one directory at once.
func replace(path string, data []byte) error {
	sys.KeepOwner(filepath.Dir(path))
	return process.ReplaceFile(path, data, 0o600)
}

// Write checks that a certificate is valid for the key under its roots, stores both, and returns the leaf. The roots
// are written first, so that the files are usable at every moment.
func (d Directory) Write(c *adminv1.AdminCertificate, key crypto.PublicKey) (*x509.Certificate, error) {
	chain, err := x509.ParseCertificates(slices.Concat(c.GetChain()...))
	if err != nil {
		return nil, fmt.Errorf("invalid certificate from the server: %w", err)
	}
	roots, err := x509.ParseCertificates(slices.Concat(c.GetRoots()...))
	if err != nil {
		return nil, fmt.Errorf("invalid roots from the server: %w", err)
	}
	if len(chain) == 0 || !trust.SameKey(key, chain[0].PublicKey) {
		return nil, errors.New("the server sent no certificate for the key")
	}
	all := func(trust.Domain) []*x509.Certificate { return roots }
	// The chain is verified at the leaf's expiry, so that the result does not depend on this host's clock.
	if _, _, err := trust.Verify(chain, lookup(all), chain[0].NotAfter); err != nil {
		return nil, fmt.Errorf("invalid certificate from the server: %w", err)
	}
	if err := replace(d.files().bundle, trust.EncodeCertificates(roots...)); err != nil {
		return nil, err
	}
	if err := d.writePin(c.GetPin()); err != nil {
		return nil, err
	}
	return chain[0], replace(d.files().cert, trust.EncodeCertificates(chain...))
}

// writePin stores the CA pin beside the roots, or removes the file if the server sent none.
func (d Directory) writePin(pin string) error {
	path := endorsement.PinFile(d.files().bundle)
	if pin == "" {
		return sys.IgnoreMissing(durable.RemoveFile(path))
	}
	pin, err := endorsement.ParsePin(pin)
	if err != nil {
		return fmt.Errorf("the server's response: %w", err)
	}
	if have, _ := endorsement.ReadPin(d.files().bundle); have == pin {
		return nil
	}
	return replace(path, []byte(pin+"\n"))
}

// refresh asks the server whether a rotation has outdated the files, and if so replaces them. Failed calls are ignored:
// the files still work, or else the command's own call reports why not.
func (d Directory) refresh(ctx context.Context, conn *grpc.ClientConn, key crypto.PublicKey) (replaced bool, _ error) {
	roots, err := ReadFile(d.files().bundle, trust.ParseCertificates)
	if err != nil {
		return false, err
	}
	request := new(adminv1.RefreshAdminCertificateRequest)
	request.Roots = pki.DER(roots)
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	response, err := adminv1.NewAccessClient(conn).RefreshAdminCertificate(ctx, request)
	if err != nil {
		return false, nil
	}
	// The certificate is still current. The pin can appear or disappear without a rotation, when the format of the CA's
	// state changes.
	if len(response.GetChain()) == 0 {
		return false, d.writePin(response.GetPin())
	}
	_, err = d.Write(response, key)
	return err == nil, err
}
