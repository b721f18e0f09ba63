package e2e

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestTopologies takes each shape of an existing CA through adoption, a change of its files, revocation and a root
// rotation, while two Envoys exchange requests and lose none.
func TestTopologies(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	for name, begin := range map[string]func(*testing.T) *adopted{
		"three tiers": threeTiers, "several roots": severalRoots, "old root that issues": oldRootThatIssues,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := begin(t)
			m.revokes()
			m.rotates()
			m.revokes()
			m.load.Stop()
			noneLost(t, m.load, "in all")
		})
	}
}

// threeTiers has no key identifiers. It survives a bad swap, and then its root and middle CA are renewed.
func threeTiers(t *testing.T) *adopted {
	bare := func(s *pkitest.Spec) {
		s.NoSKI = true
		s.NoAKI = true
	}
	root := pkitest.New(t, "root", nil, bare)
	middle := pkitest.New(t, "middle", root, bare)
	issuer := pkitest.New(t, "issuer", middle, bare)
	m := adopt(t, []*pkitest.CA{issuer, middle}, root)
	m.revokes()

	bad := pkitest.New(t, "constrained", middle, func(s *pkitest.Spec) { s.PermittedURIDomains = []string{".corp.test"} })
	mountSecret(t, m.dir, pkitest.CACerts([]*pkitest.CA{bad, middle}, root))
	m.reports("name constraints permit URIs of [.corp.test] only", true)
	m.settles(root)

	root = pkitest.New(t, "", nil, bare, pkitest.Renews(root))
	middle = pkitest.New(t, "", root, bare, pkitest.Renews(middle))
	m.plug([]*pkitest.CA{issuer, middle}, root)
	m.settles(root)
	m.reports("issuer-files.unusable", false)
	return m
}

// severalRoots has its own root last. One spare root leaves, and the issuer moves to the other.
func severalRoots(t *testing.T) *adopted {
	root := pkitest.New(t, "root", nil)
	spare := pkitest.New(t, "spare", nil)
	unused := pkitest.New(t, "unused", nil)
	expired := pkitest.New(t, "expired", nil, pkitest.Expired)
	m := adopt(t, []*pkitest.CA{pkitest.New(t, "issuer", root)}, expired, unused, spare, root)
	m.settles(unused, spare, root)
	m.plug([]*pkitest.CA{pkitest.New(t, "second issuer", spare)}, root, spare)
	m.settles(spare, root)
	return m
}

// oldRootThatIssues signs leaves with a version 1 root, which is then renewed.
func oldRootThatIssues(t *testing.T) *adopted {
	old := func(s *pkitest.Spec) {
		s.Version1 = true
		s.Negative = true
		s.SHA1 = true
	}
	root := pkitest.New(t, "root", nil, old)
	m := adopt(t, []*pkitest.CA{root}, root)
	root = pkitest.New(t, "", nil, old, pkitest.Renews(root))
	m.plug([]*pkitest.CA{root}, root)
	m.settles(root)
	return m
}

// adopted is a server with plugged-in files, and two workloads with an agent and an Envoy each.
type adopted struct {
	t            *testing.T
	dir          string
	chain, roots []*pkitest.CA // in the files
	server       *Server
	tokens       *parts.Tokens
	agents       []*Agent
	inbound      *Envoy
	load         *Load
}

func adopt(t *testing.T, chain []*pkitest.CA, roots ...*pkitest.CA) *adopted {
	m := &adopted{t: t, dir: t.TempDir()}
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	m.tokens = pkitest.Must(parts.NewTokens(jwks))
	m.plug(chain, roots...)
	m.server = NewServer(t, serverYAML{Issuer: map[string]string{"cacerts": m.dir}, Clusters: []clusterYAML{
		{Name: parts.ClusterName, Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks},
	}, Siblings: []any{}})
	m.server.Start(t)
	m.server.WaitReady(t)
	for i := range 2 {
		pod := Pod{Namespace: fmt.Sprint("bench-", i), ServiceAccount: fmt.Sprint("app-", i)}
		token := pkitest.Must(m.tokens.Workload(i, 1)).Token
		m.agents = append(m.agents, StartAgent(t, m.server, AgentConfig{Pod: pod, Token: token, TTL: 30 * time.Second}))
	}
	m.inbound = StartServerEnvoy(t, EnvoyConfig{Name: "inbound", SDSSocket: m.agents[0].Socket, Upstream: StartEcho(t)})
	m.inbound.WaitReady(t)
	outbound := StartClientEnvoy(t,
		EnvoyConfig{Name: "outbound", SDSSocket: m.agents[1].Socket, Upstream: m.inbound.Listen})
	outbound.WaitReady(t)
	m.load = StartLoad(t, LoadConfig{Addr: outbound.Listen, Rate: 10})
	return m
}

func (m *adopted) plug(chain []*pkitest.CA, roots ...*pkitest.CA) {
	m.chain = chain
	m.roots = roots
	mountSecret(m.t, m.dir, pkitest.CACerts(chain, roots...))
}

// issue returns a new certificate of a third workload, with the chain that the server sent.
func (m *adopted) issue() (cert tls.Certificate, _ error) {
	cert.PrivateKey = p256(m.t)
	csr := pkitest.Must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), cert.PrivateKey))
	conn := m.server.Dial(m.t)
	defer conn.Close()
	ask := Ask{Token: pkitest.Must(m.tokens.Workload(2, 1)).Token, CSR: csrPEM(csr), Seconds: 30}
	answer, err := ask.Create(m.t.Context(), conn)
	if err != nil {
		return cert, err
	}
	for _, c := range pkitest.Must(parseCerts([]byte(strings.Join(answer[:len(answer)-1], "")))) {
		cert.Certificate = append(cert.Certificate, c.Raw)
	}
	cert.Leaf, err = x509.ParseCertificate(cert.Certificate[0])
	return cert, err
}

// settles waits until the agents serve exactly these roots, and certificates of the chain in the files.
func (m *adopted) settles(roots ...*pkitest.CA) {
	m.t.Helper()
	same := func(have []*x509.Certificate, want []*pkitest.CA) bool {
		lacks := func(c *pkitest.CA) bool { return !slices.ContainsFunc(have, c.Cert.Equal) }
		return len(have) == len(want) && !slices.ContainsFunc(want, lacks)
	}
	between := slices.DeleteFunc(slices.Clone(m.chain), func(c *pkitest.CA) bool { return pki.SelfSigned(c.Cert) })
	Eventually(m.t, waitTimeout, "the server and the agents follow the files", func() error {
		if have, err := parseCerts(pkitest.Must(os.ReadFile(m.server.Roots))); err != nil || !same(have, roots) {
			return fmt.Errorf("roots.pem has other roots (%d): %v", len(have), err)
		}
		for _, a := range m.agents {
			secrets, err := FetchSDS(m.t.Context(), a.Socket, "default", "ROOTCA")
			if err != nil {
				return err
			}
			chain := pkitest.Must(SecretChain(secrets["default"]))
			if !same(pkitest.Must(SecretRoots(secrets["ROOTCA"])), roots) {
				return errors.New("an agent serves other roots")
			} else if !pki.Issued(m.chain[0].Cert, chain[0]) || !same(chain[1:], between) {
				return errors.New("an agent serves another chain")
			}
		}
		return nil
	})
}

// revokes checks that Envoy accepts a new certificate of the current issuer until it is revoked.
func (m *adopted) revokes() {
	m.t.Helper()
	cert, err := m.issue()
	if err != nil || !pki.Issued(m.chain[0].Cert, cert.Leaf) {
		m.t.Fatalf("no certificate of the issuer in the files: %v", err)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true, // the outbound Envoy verifies the server
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
	}}}
	if _, err := httpGet(client, "https://"+m.inbound.Listen); err != nil {
		m.t.Fatalf("before the revocation: %v", err)
	}
	MustRun(m.t, "revoke", serialOf(cert.Leaf), "-c", m.server.Config)
	Eventually(m.t, waitTimeout, "Envoy rejects the revoked certificate", func() error {
		if _, err := httpGet(client, "https://"+m.inbound.Listen); err == nil || !strings.Contains(err.Error(), "revoked") {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
}

// rotates takes the three steps to a new CA of three tiers. Other roots in the files stay.
func (m *adopted) rotates() {
	root := pkitest.New(m.t, "next root", nil)
	middle := pkitest.New(m.t, "next middle", root)
	chain := []*pkitest.CA{pkitest.New(m.t, "next issuer", middle), middle}
	top := m.chain[len(m.chain)-1]
	m.plug(m.chain, append([]*pkitest.CA{root}, m.roots...)...)
	m.waitsFor("successor")
	m.plug(chain, m.roots...)
	m.waitsFor("files")
	m.plug(chain, slices.DeleteFunc(m.roots, func(r *pkitest.CA) bool { return pki.Issued(r.Cert, top.Cert) })...)
	m.settles(m.roots...)
	m.waitsFor()
}

// waitsFor waits until these gates alone hold the rotation; without any, until it is done.
func (m *adopted) waitsFor(gates ...string) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, fmt.Sprint("the rotation waits for ", gates), func() error {
		time.Sleep(500 * time.Millisecond) // each look starts a process
		var status struct {
			Rotation struct {
				Gates []struct {
					Name   string
					Passed bool
				}
			}
			Past []struct{ Outcome string }
		}
		out := MustRun(m.t, "rotate", "status", "-o", "json", "-c", m.server.Config)
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return err
		}
		var waiting []string
		for _, g := range status.Rotation.Gates {
			if !g.Passed {
				waiting = append(waiting, g.Name)
			}
		}
		done := len(status.Past) == 1 && status.Past[0].Outcome == "done"
		if done != (gates == nil) || !slices.Equal(waiting, gates) {
			return errors.New(out)
		}
		return nil
	})
}

// reports waits until status and doctor both fail with the text, or both lack it.
func (m *adopted) reports(text string, want bool) {
	m.t.Helper()
	for _, command := range []string{"status", "doctor"} {
		Eventually(m.t, waitTimeout, fmt.Sprintf("%s reports %q: %v", command, text, want), func() error {
			time.Sleep(500 * time.Millisecond)
			out, stderr, err := Run(m.t, "", command, "-o", "json", "-c", m.server.Config)
			if !json.Valid([]byte(out)) || strings.Contains(out, text) != want || (want && err == nil) {
				return fmt.Errorf("%v: %s%s", err, out, stderr)
			}
			return nil
		})
	}
}
