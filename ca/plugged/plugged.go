package plugged

import (
	"cmp"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Layout names the files in a directory.
type Layout struct {
	cert, key, chain, roots string // chain may be empty: then cert holds the whole chain
}

// The layouts.
var (
	// CACerts is Istio's: ca-cert.pem, ca-key.pem, cert-chain.pem, root-cert.pem.
	CACerts = Layout{"ca-cert.pem", "ca-key.pem", "cert-chain.pem", "root-cert.pem"}
	// TLS is that of cert-manager and kubernetes.io/tls Secrets: tls.crt, tls.key, ca.crt.
	TLS = Layout{"tls.crt", "tls.key", "", "ca.crt"}
)

// in returns the layout to read a directory with. Like istiod, it takes a TLS Secret in place of cacerts.
func (l Layout) in(dir string) Layout {
	exists := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return !errors.Is(err, fs.ErrNotExist)
	}
	if l == CACerts && exists(TLS.cert) && !slices.ContainsFunc([]string{l.cert, l.key, l.chain, l.roots}, exists) {
		return TLS
	}
	return l
}

// KeyFile returns the path of the private key that Read would read.
func (l Layout) KeyFile(dir string) string { return filepath.Join(dir, l.in(dir).key) }

// pollEvery is how often the directory is read.
const pollEvery = 5 * time.Second

// Set is a snapshot of a directory's issuer files.
type Set struct {
	Key   crypto.Signer
	Chain []*x509.Certificate // the issuing certificate first; no root
	// Cross holds a cross-certificate of the root above Chain, followed by the intermediates above that.
	Cross []*x509.Certificate
	Roots []*x509.Certificate
	// Ignored holds the certificates in the root file that are not CAs.
	Ignored []*x509.Certificate
	// RootsImplied is set if the root file is missing or empty, so that Roots came from the other files.
	RootsImplied bool
	digest       [sha256.Size]byte
	paths        map[string]rootPath // by the ID of each root that the issuer leads to
}

// rootPath is the Chain and Cross of a Set for one root.
type rootPath struct{ chain, cross []*x509.Certificate }

// Under returns the same files with the path to the root that has this ID, or nil if there is none. With cross-signing,
// one issuer leads to several roots.
func (s *Set) Under(root string) *Set {
	p, ok := s.paths[root]
	if !ok {
		return nil
	}
	under := *s
	under.Chain = p.chain
	under.Cross = p.cross
	return &under
}

// Served returns Chain followed by Cross.
func (s *Set) Served() []*x509.Certificate { return slices.Concat(s.Chain, s.Cross) }

// Read reads a directory. The chain file may be missing or empty, and so may the root file if another file has the
// root. Certificates may be in any order. A directory without any file of CACerts is read as TLS. Errors name the file.
func Read(dir string, l Layout) (*Set, error) {
	if _, err := os.Stat(dir); err != nil {
		return nil, fmt.Errorf("opening issuer directory: %w", err)
	}
	l = l.in(dir)
	s := new(Set)
	sum := sha256.New()
	certs := map[string][]*x509.Certificate{}
	var missing error // of the root file
	for _, name := range []string{l.cert, l.key, l.chain, l.roots} {
		if name == "" {
			continue
		}
		path := filepath.Join(dir, name)
		data, err := pki.ReadFile(path)
		optional := name == l.chain || name == l.roots
		absent := errors.Is(err, fs.ErrNotExist) || (err == nil && pki.IsBlank(data))
		switch {
		case optional && absent:
			if name == l.roots {
				s.RootsImplied = true
				missing = err
			}
			continue
		case err != nil:
			return nil, fmt.Errorf("reading issuer: %w", err)
		case name == l.key:
			s.Key, err = trust.ParseKey(data)
		default:
			certs[name], err = certificatesIn(data)
		}
		if err != nil {
			return nil, fmt.Errorf("reading issuer: %s: %w", path, err)
		}
		fmt.Fprintf(sum, "%s %d\n%s", name, len(data), data)
	}
	sum.Sum(s.digest[:0])
	hasKey := func(c *x509.Certificate) bool { return trust.SameKey(c.PublicKey, s.Key.Public()) }
	i := slices.IndexFunc(certs[l.cert], hasKey)
	if i < 0 {
		return nil, fmt.Errorf("reading issuer: the key in %s does not belong to a certificate in %s",
			filepath.Join(dir, l.key), filepath.Join(dir, l.cert))
	}
	s.arrange(slices.Concat(certs[l.cert][i:], certs[l.cert][:i], certs[l.chain]), certs[l.roots], time.Now())
	if len(s.Roots) == 0 && len(s.Ignored) > 0 {
		c := s.Ignored[0]
		return nil, fmt.Errorf("reading issuer: root %q in %s: %w", c.Subject, dir, pki.CheckCA(c, c.NotBefore))
	}
	if len(s.Roots) == 0 {
		why := cmp.Or(missing, fmt.Errorf("%s is empty", filepath.Join(dir, l.roots)))
		return nil, fmt.Errorf("reading issuer: %w; that file must hold the root", why)
	}
	return s, nil
}

// certificatesIn reads the certificates of a file that may also hold their key or CRLs.
func certificatesIn(data []byte) ([]*x509.Certificate, error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	var kept []byte
	for _, b := range blocks {
		if !strings.HasSuffix(b.Type, "PRIVATE KEY") && b.Type != "EC PARAMETERS" && b.Type != "X509 CRL" {
			kept = append(kept, pem.EncodeToMemory(b)...)
		}
	}
	if kept == nil {
		kept = data // for the error that names what the file holds
	}
	return trust.ParseCertificates(kept)
}

// arrange sets Roots, Chain and Cross from the certificates in the files. It keeps one certificate for each root, finds
// the issuer's path to each root, and selects the path to the nearest. Intermediates and cross-certificates in the root
// file count as part of the chain, so that leaves also verify for peers that have only the root.
func (s *Set) arrange(chain, roots []*x509.Certificate, now time.Time) {
	if s.RootsImplied {
		roots = pki.SelfSignedOf(chain)
	}
	for _, r := range roots {
		switch i := slices.IndexFunc(s.Roots, func(o *x509.Certificate) bool { return pki.SameCA(r, o) && !pki.Twins(r, o) }); {
		case !pki.IsCA(r) || !pki.Allows(r, x509.KeyUsageCertSign):
			s.Ignored = append(s.Ignored, r)
		case pki.Intermediate(r, roots):
			chain = append(chain, r)
		case i < 0:
			s.Roots = append(s.Roots, r)
		// of two certificates of one root, keep the later valid one
		case pki.Renews(r, s.Roots[i], now) || now.Before(s.Roots[i].NotBefore):
			s.Roots[i] = r
		}
	}
	complete := func(path []*x509.Certificate) rootPath {
		return rootPath{path[:max(1, len(path)-1)], pki.CrossCertificates(path, slices.Concat(chain, s.Roots), now)}
	}
	s.paths = map[string]rootPath{}
	for i, r := range s.Roots {
		// A root that issues directly is not under its twin, which has the same key and another key identifier.
		if pki.Twins(r, chain[0]) && pki.HasID(s.Roots, pki.KeyID(chain[0])) {
			continue
		}
		if path, err := pki.Verify(chain, s.Roots[i:i+1], pki.Names{}, now); err == nil {
			s.paths[pki.ID(r)] = complete(path)
		}
	}
	if path, err := pki.Verify(chain, s.Roots, pki.Names{}, now); err == nil {
		p := complete(path)
		s.Chain = p.chain
		s.Cross = p.cross
		return
	}
	s.Chain = chain[:1:1] // ca.NewIssuer reports why there is no path
	for _, c := range chain[1:] {
		if !slices.ContainsFunc(slices.Concat(s.Chain, s.Roots), c.Equal) {
			s.Chain = append(s.Chain, c)
		}
	}
}

// NewPoller returns a poller of a directory.
func NewPoller(dir string, l Layout, logger *slog.Logger) *task.Poller[*Set] {
	return &task.Poller[*Set]{
		Every: pollEvery, Read: func() (*Set, error) { return Read(dir, l) }, Equal: (*Set).equal,
		Failure: task.Failure{
			Logger: logger, Message: "new issuer files rejected; the last good ones stay in use",
			Recovered: "the issuer files are valid again", Severe: true, EachReason: true,
		},
	}
}

// equal reports whether two sets have the same files. It also compares the selected certificates, because the same
// files give another set once a renewed one becomes valid.
func (s *Set) equal(o *Set) bool {
	same := func(a, b []*x509.Certificate) bool { return slices.EqualFunc(a, b, (*x509.Certificate).Equal) }
	return s.digest == o.digest && same(s.Served(), o.Served()) && same(s.Roots, o.Roots)
}
