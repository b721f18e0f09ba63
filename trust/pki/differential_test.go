package pki_test

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	crand "crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const maxTiers = 4

// A sample is a generated CA, a leaf of it, and what each verifier made of them.
type sample struct {
	name     string
	dir      string        // the cacerts files, and leaf.pem, leaf.key and presented.pem
	chain    []*pkitest.CA // from the issuer to the root
	roots    []*pkitest.CA
	stricter string // see trait
	partial  bool   // the trust anchor is not self-signed
	single   bool   // it has one trait, so a deliberate difference must show

	crls [][]byte // if set, one for each CA, which the verifiers check in the whole chain

	ours, golang, openssl, envoy error
	finding                      error // see pki.Rejection
}

// generate makes a chain that has the given traits in each tier, from the root down.
func generate(t *testing.T, tiers [][]trait) *sample {
	s := &sample{name: fmt.Sprintf("%d tiers", len(tiers))}
	var parent *pkitest.CA
	for depth, chosen := range tiers {
		parent = pkitest.New(t, fmt.Sprint("tier ", depth), parent, func(c *pkitest.Spec) {
			for _, tr := range slices.Backward(chosen) { // the key comes first
				tr.apply(spec{c, parent, depth})
				s.name += fmt.Sprintf(", %s at %d", tr.name, depth)
				s.stricter = cmp.Or(s.stricter, tr.stricter)
			}
		})
		s.chain = slices.Insert(s.chain, 0, parent)
	}
	s.roots = []*pkitest.CA{s.chain[len(s.chain)-1]}
	return s
}

// singles returns each trait alone in each tier, and the ways to fill the root file.
func singles(t *testing.T) (all []*sample) {
	for _, tr := range traits {
		for depth, at := range []tier{root, middle, issuer} {
			if tr.at&at != 0 {
				tiers := make([][]trait, 3)
				tiers[depth] = []trait{tr}
				all = append(all, generate(t, tiers))
			}
		}
	}
	with := func(name string, roots func(chain []*pkitest.CA) []*pkitest.CA) *sample {
		s := generate(t, make([][]trait, 3))
		s.name, s.roots = name, roots(s.chain)
		all = append(all, s)
		return s
	}
	with("the middle CA as trust anchor", func(c []*pkitest.CA) []*pkitest.CA { return c[1:2] }).partial = true
	with("the whole chain as roots", func(c []*pkitest.CA) []*pkitest.CA { return c })
	with("another root of that name", func([]*pkitest.CA) []*pkitest.CA {
		return []*pkitest.CA{pkitest.New(t, "tier 0", nil)}
	})
	with("a renewed root", func(c []*pkitest.CA) []*pkitest.CA {
		return []*pkitest.CA{pkitest.New(t, "", nil, pkitest.Renews(c[2]))}
	})
	for _, s := range all {
		s.single = true
	}
	return all
}

// random returns a chain of one to four tiers with a few traits, and sometimes with other roots in any order.
func random(t *testing.T, seed uint64) *sample {
	r := rand.New(rand.NewPCG(seed, 0))
	tiers := make([][]trait, 1+r.IntN(maxTiers))
	for depth := range tiers {
		at := middle
		if depth == 0 {
			at = root
		} else if depth == len(tiers)-1 {
			at = issuer
		}
		for _, tr := range traits {
			taken := slices.ContainsFunc(tiers[depth], func(o trait) bool { return o.group == tr.group })
			if len(tiers) == 1 && tr.name == "RSA 1024" {
				tr.stricter = weakKey // this root is the issuer
			}
			if r.IntN(len(traits)*len(tiers)) < 3 && tr.at&at != 0 && !taken {
				tiers[depth] = append(tiers[depth], tr)
			}
		}
	}
	s := generate(t, tiers)
	s.name = fmt.Sprintf("seed %d: %s", seed, s.name)
	if r.IntN(3) == 0 {
		s.roots = append(s.roots, pkitest.New(t, "spare", nil), pkitest.New(t, "old", nil, pkitest.Expired))
		r.Shuffle(len(s.roots), func(i, j int) { s.roots[i], s.roots[j] = s.roots[j], s.roots[i] })
	}
	return s
}

// TestDifferential checks that we accept a CA exactly if OpenSSL and Envoy accept its leaves as client and as server.
func TestDifferential(t *testing.T) {
	envoy := process.Tool(t, "envoy")
	openssl := testenv.Program(t, "openssl")
	log := pkitest.Must(audit.Open(filepath.Join(t.TempDir(), "audit.jsonl")))
	defer log.Close()
	seeds := uint64(80)
	if process.Full() {
		seeds = 2000
	}
	samples := singles(t)
	for seed := range seeds {
		samples = append(samples, random(t, seed))
	}
	accepted := 0
	for batch := range slices.Chunk(samples, 250) {
		for _, s := range batch {
			s.plugIn(t, log)
			s.openssl = askOpenSSL(t, openssl, s)
		}
		askEnvoy(t, envoy, batch)
		for _, s := range batch {
			s.compare(t)
			if s.ours == nil {
				accepted++
			}
		}
	}
	t.Logf("%d of %d chains accepted", accepted, len(samples))
	if accepted < len(samples)/4 || accepted > len(samples)*3/4 {
		t.Error("the samples are too one-sided to show much")
	}
}

func (s *sample) compare(t *testing.T) {
	works := s.openssl == nil && s.envoy == nil
	var wrong string
	switch {
	case s.ours == nil && s.golang != nil:
		wrong = "we accept what Go rejects"
	case s.partial:
		if s.ours != nil || s.envoy != nil || s.openssl == nil {
			wrong = "only OpenSSL should reject a trust anchor that is not self-signed"
		}
	case s.ours == nil && !works && s.finding == nil:
		wrong = "we accept a chain whose leaves fail"
	case works && s.finding != nil:
		wrong = "we report a chain whose leaves work: " + s.finding.Error()
	case s.single && s.stricter != "" && (s.ours == nil || !works):
		wrong = "the listed difference does not show: " + s.stricter
	case s.ours != nil && works && (s.stricter == "" || (s.stricter == goRejects && s.golang == nil)):
		wrong = "we refuse a chain whose leaves work"
	}
	if wrong != "" {
		t.Errorf("%s: %s\n ours: %v\n Go: %v\n OpenSSL: %v\n Envoy: %v", s.name, wrong, s.ours, s.golang, s.openssl, s.envoy)
	}
}

func write(t *testing.T, dir string, content map[string]string) {
	t.Helper()
	for name, text := range content {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// plugIn checks the sample as a server does, and issues the server's certificate, which has every kind of name.
func (s *sample) plugIn(t *testing.T, log *audit.Log) {
	s.dir = t.TempDir()
	write(t, s.dir, pkitest.CACerts(s.chain, s.roots...))
	td := pkitest.Must(trust.ParseDomain(trustDomain))
	dns := []string{serverName}
	ips := []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	profile := ca.ServerProfile().Requiring(dns, ips)
	s.ours = authority.Plugged{Dir: s.dir, Layout: plugged.CACerts}.Check(td, []*ca.Profile{profile})

	presented := s.chain[:len(s.chain)-1]
	set := standIn(t, s.chain[0])
	if s.ours == nil {
		set = pkitest.Must(plugged.Read(s.dir, plugged.CACerts))
		s.finding = pki.Rejection(set.Chain, set.Roots, s.crls, time.Now())
	}
	signer := pkitest.Must(authority.IssuerOfFiles(set, td, 1, ca.MinLogID, log))
	if s.ours == nil {
		presented = nil
		for _, c := range signer.Chain() {
			presented = append(presented, &pkitest.CA{Cert: c})
		}
	}
	key := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), crand.Reader))
	request := ca.Request{ID: trust.SystemID(td, "server"), PublicKey: key.Public(), DNSNames: dns, IPs: ips}
	issued := pkitest.Must(signer.Issue(t.Context(), pkitest.Must(signer.Prepare(profile, request))))
	leaf := pkitest.Must(x509.ParseCertificate(issued.DER))
	if !trust.SameKey(set.Key.Public(), s.chain[0].Key.Public()) { // see standIn
		leaf.SignatureAlgorithm = x509.SHA256WithRSA
		der := pkitest.Must(x509.CreateCertificate(crand.Reader, leaf, s.chain[0].Cert, key.Public(), s.chain[0].Key))
		leaf = pkitest.Must(x509.ParseCertificate(der))
	}
	var crls string
	for _, der := range s.crls {
		crls += string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
	}
	leafPEM := string(trust.EncodeCertificates(leaf))
	write(t, s.dir, map[string]string{
		"leaf.pem": leafPEM, "leaf.key": pkitest.KeyPEM(key), "presented.pem": leafPEM + pkitest.PEM(presented...),
		"crl.pem": crls,
	})
	_, s.golang = leaf.Verify(x509.VerifyOptions{Roots: pool(s.roots), Intermediates: pool(presented)})
}

// standIn returns a flawless root with the name, key and key ID of c, so that our issuer signs the leaves that a
// refused CA would have had. It cannot have a weak RSA key; the caller then signs the leaf again.
func standIn(t *testing.T, c *pkitest.CA) *plugged.Set {
	in := pkitest.New(t, "", nil, func(s *pkitest.Spec) {
		s.RawSubject = c.Cert.RawSubject
		s.SubjectKeyId = pki.KeyID(c.Cert)
		if k, ok := c.Key.(*rsa.PrivateKey); !ok || k.N.BitLen() >= 2048 {
			s.Key = c.Key
		}
	})
	return &plugged.Set{Key: in.Key, Chain: []*x509.Certificate{in.Cert}, Roots: []*x509.Certificate{in.Cert}}
}

func pool(cas []*pkitest.CA) *x509.CertPool {
	p := x509.NewCertPool()
	for _, c := range cas {
		p.AddCert(c.Cert)
	}
	return p
}
