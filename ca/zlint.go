package ca

import (
	"cmp"
	"context"
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// SelfCheck builds, with throw-away keys and without signing, the certificate that each profile would give for each of
// its key types, and lints it with our lints and zlint's. An issuer that fails is not put to use.
func (i *Issuer) SelfCheck(profiles ...*Profile) error {
	for _, p := range profiles {
		if p.dnsIdentity != "" { // a profile for Linkerd's proxies
			proxy := verifiers.Parse(verifiers.Linkerd)
			if d := proxy.Check(verifiers.OfChain(i.path...)); d.Rejects != 0 {
				return fmt.Errorf("the chain of issuer %s cannot serve Linkerd: %s %s; use a CA without them",
					i.SKI(), proxy, d)
			}
		}
		if len(p.required.DNS)+len(p.required.IPs) > 0 {
			if _, err := pki.Verify(append([]*x509.Certificate{i.cert}, i.chain...), i.bundle.All(), p.required,
				time.Now()); err != nil {
				return fmt.Errorf("names of the %s certificate: %w", p.name, err)
			}
		}
		for _, kt := range p.keyTypes {
			if err := i.selfCheck(p, kt); err != nil {
				return fmt.Errorf("profile %s with a %s key under issuer %s: %w", p.name, kt, i.SKI(), err)
			}
		}
	}
	return nil
}

// CheckDomain returns an error if a trust domain's name cannot be used in certificates. SPIFFE allows empty labels, but
// crypto/x509 rejects them in the host of a URI. Call it before creating an authority.
func CheckDomain(td trust.Domain) error {
	key, err := GenerateKey(P256)
	if err != nil {
		return err
	}
	now := time.Now()
	i, err := NewSelfIssuer(SelfConfig{
		Domain: td, Key: key, CommonName: "root", NotBefore: now.Add(-DefaultBackdate),
		NotAfter: now.Add(DefaultRootTTL), LogID: 1 << 30,
	})
	if err != nil {
		return err
	}
	if err := i.selfCheck(ServerProfile(), P256); err != nil {
		return fmt.Errorf(
			"cannot issue certificates in trust domain %s: X.509 parsers reject that name in a URI; use a name "+
				"like prod or mesh.example, without leading, trailing or consecutive dots (%w)", td, err)
	}
	return nil
}

// sampleModulus is a public key for samples that are never signed. Generating an RSA key can take seconds on a busy
// server, and issuers are checked while changes to the authority document wait.
var sampleModulus, _ = new(big.Int).SetString(""+
	"e28f5eb6d8f6e6976a24724efadd012b22aaa836e8e65e09416781fcc41d4fbe4b5233532e7c2faa75c74ffb66558a595c803d5e"+
	"b0745441ed61f77bd422eeb81c41aa71f74b5931d0ac37d6b582a212519cba134ff43b5776a4e4f47f77a3d5faecc783cdc3f8ad"+
	"5a07ff16001d0f8cca8e71d22861da416847d8e7573b2332e2b45e76d73a52fac1409bbd6cf9628e1452eeb80f3713e6f17b74c1"+
	"d323ad9895d7fccb33421691a187444c8aab569694e514d80493e9824d8190fadd845168735799f611f58c22c2c6043da9c25f15"+
	"69e2f893001bdc9ce561c4e8094b5f4e3d139836d92f222fb9fe61470c71d68b25489e68b496e9a9a093e00d0ec8fee7", 16)

func sampleKey(kt KeyType) (crypto.PublicKey, error) {
	if kt == RSA {
		return &rsa.PublicKey{N: sampleModulus, E: 65537}, nil
	}
	key, err := GenerateKey(kt)
	if err != nil {
		return nil, err
	}
	return key.Public(), nil
}

// selfCheck builds and lints the sample certificate of one profile and key type.
func (i *Issuer) selfCheck(p *Profile, kt KeyType) error {
	key, err := sampleKey(kt)
	if err != nil {
		return err
	}
	r := &Request{
		PublicKey: key, Attestation: &Attestation{Cluster: "c", Node: "n", PodHash: make([]byte, 16), Time: time.Now()},
		DNSIdentity: p.dnsIdentity,
	}
	if p.ca {
		r.CA = &CARequest{Domain: i.domain, CommonName: "check"}
	} else {
		r.ID, err = trust.ParseID(i.domain.URI() + "/" + strings.ReplaceAll(strings.Join(p.paths[0], "/"), "*",
			"check"))
		if err != nil {
			return err
		}
	}
	signed, _, _, err := i.build(p, r, time.Now())
	if err != nil {
		return err
	}
	// zlint checks only the signature's length, so a dummy will do.
	der, err := tbs.Assemble(signed, i.algorithm.ID, make([]byte, 64))
	if err != nil {
		return err
	}
	if _, err := x509.ParseCertificate(der); err != nil { // as Go peers do
		return err
	}
	return lint.ZlintCertificate(der)
}

// Sampler lints one in Every issued certificates with zlint and verifies its signature, in the background.
type Sampler struct {
	Every  int          // 0 = 1,000; 1 = all that there is time for
	Logger *slog.Logger // a finding is an error with the certificate's serial
	Found  func()       // called for each finding, for a metric; may be nil

	once  sync.Once
	queue chan *Certificate
	count atomic.Uint64
}

// Offer hands a certificate to the sampler; it never blocks.
func (s *Sampler) Offer(c *Certificate) {
	s.init()
	every := cmp.Or(s.Every, 1000)
	if s.count.Add(1)%uint64(every) != 0 {
		return
	}
	select {
	case s.queue <- c:
	default: // still busy with an earlier one; the next sample will do
	}
}

func (s *Sampler) init() { s.once.Do(func() { s.queue = make(chan *Certificate, 1) }) }

// Run checks offered certificates until ctx is canceled.
func (s *Sampler) Run(ctx context.Context) error {
	s.init()
	for {
		select {
		case <-ctx.Done():
			return nil
		case c := <-s.queue:
			if err := errors.Join(lint.ZlintCertificate(c.DER), c.check()); err != nil {
				s.Logger.Error("issued certificate failed a check", "serial", c.Serial, "reason", err.Error())
				if s.Found != nil {
					s.Found()
				}
			}
		}
	}
}
