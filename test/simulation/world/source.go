package world

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/test/memkeys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// SourceKinds are the sources of a root. The kinds parent and parent-without-root stand for protocols, whose own tests
// move each of them to a new root: Vault and cert-manager send their root, and cfssl does not.
var SourceKinds = []string{
	"sealed", "key-store", "files", "root-in-files", "parent-files", "parent", "parent-without-root", "parent-chancery",
	"offline",
}

// Source is one root, with what a server needs to get issuers under it.
type Source struct {
	Switch       // of a key store or a parent, for all replicas
	Kind, Name   string
	Root, Signer *pkitest.CA   // nil if the server generates the root
	Between      []*pkitest.CA // the certificates above a plugged-in signer
	Above        *CA           // a Chancery that signs issuers, but is not followed
	Lifetime     time.Duration // of the issuers that it signs
	// MinPathLen and MaxPathLen bound the path length that a request asks for.
	MinPathLen, MaxPathLen int

	FollowRoots bool // the servers follow this parent to a new root

	world *World
	live  *atomic.Pointer[Source] // of the sources with this name, the one that answers at the address
}

// Renewed returns the source as it is after it has replaced its root by itself. The two have the same address and
// directory, so the one that was supplied last is in effect.
func (s *Source) Renewed(root *pkitest.CA) *Source {
	next := &Source{Kind: s.Kind, Name: s.Name, Lifetime: s.Lifetime, FollowRoots: s.FollowRoots, world: s.world, live: s.live}
	next.Root = root
	next.Signer = root
	next.MaxPathLen = s.MaxPathLen
	if s.Signer != s.Root {
		next.Signer = pkitest.New(s.world.T, "middle", root)
	}
	return next
}

// endpoint is the address of a source.
type endpoint struct{ *Source }

// Sign implements renewal.Parent.
func (e endpoint) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	return e.live.Load().Sign(ctx, der)
}

// NewSource returns a source of any kind but parent-chancery. Its name is a DNS label that no other source has.
func (w *World) NewSource(kind, name string) *Source {
	s := &Source{Kind: kind, Name: name, Lifetime: 7 * 24 * time.Hour, MaxPathLen: 1, world: w}
	switch kind {
	case "sealed":
	case "key-store":
		kept := memkeys.New()
		w.standIns.Store(name, func(h *Host) any { return keyStore{kept, path{&h.killed, &h.Keys, &s.Switch}} })
	case "root-in-files", "offline", "parent-without-root":
		s.Root = pkitest.New(w.T, "root", nil) // every root has this subject, as after a renewal by cert-manager
		s.Signer = s.Root
	case "files", "parent-files", "parent":
		s.Root = pkitest.New(w.T, "root", nil)
		s.Signer = pkitest.New(w.T, "middle", s.Root)
	default:
		w.T.Fatalf("unknown kind of source %q", kind)
	}
	s.live = new(atomic.Pointer[Source])
	s.live.Store(s)
	w.standIns.Store(s.address(), func(*Host) any { return endpoint{s} })
	return s
}

// IssuerAccount is the service account with which servers ask a Chancery parent for issuers.
const IssuerAccount = "chancery/server"

// AsSource returns a running CA as a source of the kind parent-chancery. Its config must list IssuerAccount under
// issuers.
func (c *CA) AsSource() *Source {
	s := &Source{Kind: "parent-chancery", Name: c.Name, Above: c, Lifetime: 7 * 24 * time.Hour, world: c.world}
	s.CopyRoots()
	data, err := os.ReadFile(s.ServerRoots())
	c.world.Check(err)
	roots, err := trust.ParseCertificates(data)
	c.world.Check(err)
	s.Root = &pkitest.CA{Cert: roots[0]}
	return s
}

// ServerRoots returns the path of the downstream servers' copy of a Chancery parent's roots.
func (s *Source) ServerRoots() string { return s.Above.Path("copied-roots.pem") }

// CopyRoots copies a Chancery parent's roots.pem and its pin.
func (s *Source) CopyRoots() { s.world.Check(copyRoots(s.Above.RootsFile(), s.ServerRoots())) }

// copyRoots also copies the pin.
func copyRoots(from, to string) error {
	if err := copyFile(endorsement.PinFile(from), endorsement.PinFile(to)); err != nil {
		return err
	}
	return copyFile(from, to)
}

func copyFile(from, to string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return writeFile(to, string(data))
}

// Plugged reports whether the servers read the issuer from files.
func (s *Source) Plugged() bool { return s.Kind == "files" || s.Kind == "root-in-files" }

// Parented reports whether the servers ask a parent for their issuers.
func (s *Source) Parented() bool { return strings.HasPrefix(s.Kind, "parent") }

// Key returns the config key of the source, if it has one.
func (s *Source) Key() string {
	switch {
	case s.Plugged():
		return "issuer"
	case s.Parented():
		return "parent"
	case s.Kind == "key-store":
		return "keys"
	}
	return ""
}

func (s *Source) address() string { return "https://" + s.Name + ".test" }

// config returns the value of Key.
func (s *Source) config() string {
	switch {
	case s.Plugged():
		return "{cacerts: ca}"
	case s.Kind == "parent-files":
		return fmt.Sprintf("{lifetime: %s, followRoots: %t, files: {cacerts: %q}}", s.Lifetime, s.FollowRoots, s.directory())
	case s.Above != nil:
		return fmt.Sprintf("{lifetime: %s, chancery: {server: %q, serverRoots: %q, cluster: %s, tokenFile: %q}}",
			s.Lifetime, s.Above.Server(), s.ServerRoots(), Cluster, s.world.TokenFile(IssuerAccount))
	case s.Parented():
		return fmt.Sprintf("{lifetime: %s, followRoots: %t, vault: {address: %q, tokenFile: t}}", s.Lifetime, s.FollowRoots,
			s.address())
	}
	return fmt.Sprintf("{secrets: {namespace: %s, inCluster: true}}", s.Name)
}

func (s *Source) directory() string { return filepath.Join(s.world.Dir, "source-"+s.Name) }

// RootFile writes the root to a file, and returns its path.
func (s *Source) RootFile() string {
	s.world.Check(writeFile(s.directory()+".pem", pkitest.PEM(s.Root)))
	return s.directory() + ".pem"
}

// Supply writes the source's files, if it has any: to the given replicas if they are plugged in. The files also have
// the root of also, unless that is nil.
func (s *Source) Supply(also *Source, replicas ...*Replica) {
	if s.live != nil {
		s.live.Store(s)
	}
	var dirs []string
	for _, r := range replicas {
		if s.Plugged() {
			dirs = append(dirs, r.Path("ca"))
		}
	}
	if s.Kind == "parent-files" {
		dirs = append(dirs, s.directory())
	}
	roots := []*pkitest.CA{s.Root}
	if also != nil {
		roots = append(roots, also.Root)
	}
	for _, dir := range dirs {
		for name, text := range pkitest.CACerts(append([]*pkitest.CA{s.Signer}, s.Between...), roots...) {
			s.world.Check(writeFile(filepath.Join(dir, name), text))
		}
	}
}

// Sign implements renewal.Parent. Its clock is the caller's.
func (s *Source) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	if err := (path{&s.Switch}).pass(ctx, time.Hour); err != nil {
		return nil, err
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	signed, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject: csr.RawSubject, URIs: csr.URIs, NotBefore: time.Now().Add(-time.Minute),
		NotAfter: time.Now().Add(s.Lifetime), IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		MaxPathLen: max(min(parent.PathLen(csr), s.MaxPathLen), s.MinPathLen),
		KeyUsage:   x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, s.Signer.Cert, csr.PublicKey, s.Signer.Key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(signed)
	chain := []*x509.Certificate{cert}
	if s.Signer != s.Root {
		chain = append(chain, s.Signer.Cert, s.Root.Cert)
	}
	return chain, err
}
