package agent

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// probedProgram is a TLS server with its probe. A test changes the fields between rounds.
type probedProgram struct {
	*testing.T
	l               *listener
	old, new, cross *pkitest.CA
	id              *trust.Identity
	issuer          *pkitest.CA // of the first SVID
	successor       *pkitest.CA // signs trial certificates

	mu           sync.Mutex // the test holds it except during a round
	roots        []*pkitest.CA
	serves       *tls.Certificate // instead of id
	auth         tls.ClientAuthType
	down         bool
	backendDown  bool
	closes       bool // refuses without an alert
	refusesOwnID bool
	connections  int
}

func newProbedProgram(t *testing.T) *probedProgram {
	p := &probedProgram{T: t, old: pkitest.New(t, "old", nil), new: pkitest.New(t, "new", nil)}
	p.cross = pkitest.New(t, "new", p.old, pkitest.Renews(p.new))
	p.roots = []*pkitest.CA{p.old}
	p.auth = tls.RequireAndVerifyClientCert
	p.id = p.svid(p.old, "/web", nil)
	p.id.Bundle = must(trust.NewBundle(domainOf("td"), 1, []*x509.Certificate{p.old.Cert}))
	k := &IdentityManager{Rotator: rotate.NewRotator(rotate.RotatorConfig{}), logger: slog.New(slog.DiscardHandler)}
	socket := must(net.Listen("tcp", "127.0.0.1:0"))
	p.l = &listener{trials: p, listenerKey: listenerKey{
		manager: k, protocol: tlsprobe.TLS, address: netip.MustParseAddrPort(socket.Addr().String()), onHost: true,
	}}
	p.mu.Lock()
	t.Cleanup(func() { socket.Close(); p.mu.Unlock() })
	go func() {
		for conn, err := socket.Accept(); err == nil; conn, err = socket.Accept() {
			p.serve(conn)
			conn.(*net.TCPConn).CloseWrite()
			io.Copy(io.Discard, conn)
			conn.Close()
		}
	}()
	return p
}

func (p *probedProgram) issueTrial(_ context.Context, key crypto.Signer) (chain []*x509.Certificate, _ uint64, _ error) {
	if p.successor != nil {
		chain = p.svid(p.successor, "/web", key).Chain
	}
	return chain, p.id.Bundle.Generation(), nil
}

func (p *probedProgram) serve(raw net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.connections++
	config := &tls.Config{
		ClientAuth: p.auth, ClientCAs: x509.NewCertPool(), Certificates: []tls.Certificate{*p.id.TLSCertificate()},
	}
	config.ClientCAs.AppendCertsFromPEM([]byte(pkitest.PEM(p.roots...)))
	if p.serves != nil {
		config.Certificates[0] = *p.serves
	}
	if p.refusesOwnID {
		config.VerifyConnection = func(tls.ConnectionState) error { return errors.New("not a client") }
	}
	if p.closes {
		config.ClientAuth = tls.RequireAnyClientCert
	}
	conn := tls.Server(raw, config)
	if p.down || conn.Handshake() != nil || p.backendDown {
		return
	}
	if p.closes {
		chain := conn.ConnectionState().PeerCertificates
		options := x509.VerifyOptions{Roots: config.ClientCAs, Intermediates: x509.NewCertPool()}
		options.Intermediates.AppendCertsFromPEM(trust.EncodeCertificates(chain...))
		if _, err := chain[0].Verify(options); err != nil {
			return
		}
	}
	io.WriteString(conn, "hello")
}

// svid returns an SVID from a new issuer. Under p.cross, its chain ends with that certificate.
func (p *probedProgram) svid(root *pkitest.CA, path string, key crypto.Signer) *trust.Identity {
	issuer := pkitest.New(p, "issuer", root)
	if p.id == nil {
		p.issuer = issuer
	}
	leaf := pkitest.New(p, "leaf", issuer, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: "td", Path: path}}
		if key != nil {
			s.Key = key
		}
	})
	chain := []*x509.Certificate{leaf.Cert, issuer.Cert}
	if root == p.cross {
		chain = append(chain, root.Cert)
	}
	return &trust.Identity{ID: must(trust.LeafID(leaf.Cert)), Chain: chain, Key: leaf.Key}
}

// publish starts the next generation. The successor may be nil.
func (p *probedProgram) publish(successor *pkitest.CA, roots ...*pkitest.CA) {
	var all []*x509.Certificate
	for _, root := range roots {
		all = append(all, root.Cert)
	}
	p.id = must(p.id.WithBundle(must(trust.NewBundle(domainOf("td"), p.id.Bundle.Generation()+1, all)), time.Now()))
	p.successor = successor
}

// move gives the workload an SVID of the successor.
func (p *probedProgram) move() {
	next := p.svid(p.successor, "/web", nil)
	next.Bundle = p.id.Bundle
	p.id = next
	p.successor = nil
}

// pass makes all results older.
func (p *probedProgram) pass(d time.Duration) {
	s := &p.l.seen
	for _, at := range []*time.Time{
		&s.unproven.since, &s.down.since, &s.chain.since, &s.current.since, &s.needsCross.since, &s.newChain.since,
		&s.moved.since, &s.removedRoot.since, &p.l.control.at, &p.l.trial.asked,
	} {
		*at = at.Add(-d)
	}
}

// expect probes, and compares the effects a minute later. reason is a part of why the listener is not proven.
func (p *probedProgram) expect(effects, reason string) {
	p.Helper()
	p.mu.Unlock()
	for range unprovenTries {
		p.l.probe(p.Context(), p.id)
	}
	p.mu.Lock()
	p.pass(startTime)
	report := p.l.report(p.id, p.id.Bundle.Generation())
	why := p.l.whyUnproven(p.id)
	var got []string
	add := func(effect string, has bool) {
		if has {
			got = append(got, effect)
		}
	}
	add("proven", why == "")
	add("stale", strings.HasPrefix(why, syncwire.KeepsOldRoots))
	add("holds", report.GetUntested())
	add("stuck", report.GetStuck())
	add("finding", report.GetFailure() != "")
	add("pauses", report.GetFailingFor() != nil)
	if strings.Join(got, " ") != effects || !strings.Contains(why, reason) {
		p.Fatalf("got %q because %q, want %q because %q; the report is %v", got, why, effects, reason, report)
	}
}

// eachRefusal runs a test with a proven program that sends alerts, and with one that only closes the connection.
func eachRefusal(t *testing.T, test func(*probedProgram)) {
	for name, closes := range map[string]bool{"alert": false, "close": true} {
		t.Run(name, func(t *testing.T) {
			p := newProbedProgram(t)
			p.closes = closes
			p.expect("proven", "")
			test(p)
		})
	}
}

func TestListenerThatFollowsItsRootsStaysProven(t *testing.T) {
	eachRefusal(t, func(p *probedProgram) {
		before := p.connections
		p.pass(24 * time.Hour)
		p.expect("proven", "")
		if got := p.connections - before; got != unprovenTries {
			p.Errorf("%d rounds made %d connections, so they repeat the control", unprovenTries, got)
		}
		p.roots = append(p.roots, p.new)
		p.publish(p.cross, p.roots...)
		p.expect("proven", "")
		p.move()
		p.expect("proven", "")
		p.roots = p.roots[1:]
		p.publish(nil, p.new)
		p.expect("proven", "")
	})
}

func TestListenerThatNeverWorkedIsAFinding(t *testing.T) {
	for reason, mistake := range map[string]func(*probedProgram){
		"also accepts an untrusted": func(p *probedProgram) { p.auth = tls.RequireAnyClientCert },
		"asks for no client":        func(p *probedProgram) { p.auth = tls.NoClientCert },
		"EOF":                       func(p *probedProgram) { p.down = true },
		"backend may be down":       func(p *probedProgram) { p.backendDown = true },
		"refuses the current SVID":  func(p *probedProgram) { p.refusesOwnID = true },
		"another identity":          func(p *probedProgram) { p.serves = p.svid(p.old, "/db", nil).TLSCertificate() },
		"does not verify: it sends only the leaf": func(p *probedProgram) {
			p.serves = &tls.Certificate{Certificate: [][]byte{p.id.Leaf().Raw}, PrivateKey: p.id.Key}
		},
		"not an SVID": func(p *probedProgram) {
			p.serves = &tls.Certificate{Certificate: [][]byte{p.old.Cert.Raw}, PrivateKey: p.old.Key}
		},
	} {
		t.Run(reason, func(t *testing.T) {
			p := newProbedProgram(t)
			mistake(p)
			p.expect("finding", reason)
			p.publish(p.cross, p.old, p.new)
			if !p.down && p.auth == tls.RequireAndVerifyClientCert {
				p.expect("stale holds finding", "refuses the new chain")
			}
			p.roots = append(p.roots, p.new)
			p.expect("finding", reason)
		})
	}
}

func TestListenerIsProvenOnceItRefusesTheControl(t *testing.T) {
	p := newProbedProgram(t)
	p.auth = tls.RequireAnyClientCert
	p.expect("finding", "untrusted")
	p.auth = tls.RequireAndVerifyClientCert
	p.pass(acceptedControls.Max)
	p.expect("proven", "")
}

func TestListenerMayServeAnotherIdentityOfItsPod(t *testing.T) {
	p := newProbedProgram(t)
	p.l.otherPaths = "/a /db"
	p.serves = p.svid(p.old, "/db", nil).TLSCertificate()
	p.expect("proven", "")
}

func TestListenerThatNeedsTheCrossCertificateCausesNoPause(t *testing.T) {
	eachRefusal(t, func(p *probedProgram) {
		p.publish(p.cross, p.old, p.new)
		p.expect("stale holds finding", "refuses the new chain")
		p.successor = nil // an admin has overridden the gate
		p.expect("stale", "has refused the new chain")
		p.successor = p.cross
		p.move()
		p.expect("stale finding", onlyWithCross)
		p.publish(p.cross, p.new) // an issuer rotation
		p.expect("stale finding", onlyWithCross)
		p.roots = []*pkitest.CA{p.new}
		p.expect("proven", "")
	})
}

func TestListenerThatRefusesAfterActivationPauses(t *testing.T) {
	eachRefusal(t, func(p *probedProgram) {
		p.publish(p.new, p.old, p.new)
		p.expect("stale holds finding", "refuses the new chain")
		p.successor = nil
		p.expect("stale finding pauses", "")
		p.successor = p.new
		p.move()
		p.expect("stale finding pauses", "")
		p.roots = append(p.roots, p.new)
		p.expect("proven", "")
	})
}

func TestListenerThatRefusesARevokedSVIDIsNoFinding(t *testing.T) {
	for name, with := range map[string]func(*trust.Bundle, *trust.CRLs) *trust.Bundle{
		"published": (*trust.Bundle).WithCRLs, "held": (*trust.Bundle).WithFileCRLs,
	} {
		t.Run(name, func(t *testing.T) {
			p := newProbedProgram(t)
			p.expect("proven", "")
			p.refusesOwnID = true
			p.expect("finding pauses", "")

			now := time.Now()
			list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: now.Add(-time.Minute), NextUpdate: now.Add(time.Hour)}
			crls := [][]byte{must(x509.CreateRevocationList(rand.Reader, list, p.old.Cert, p.old.Key))}
			list.RevokedCertificateEntries = []x509.RevocationListEntry{{SerialNumber: p.id.Leaf().SerialNumber, RevocationTime: list.ThisUpdate}}
			crls = append(crls, must(x509.CreateRevocationList(rand.Reader, list, p.issuer.Cert, p.issuer.Key)))
			p.id.Bundle = with(p.id.Bundle, must(trust.NewCRLs(p.id.Bundle, crls, p.id.Chain[1:], now)))
			if report := p.l.report(p.id, p.id.Bundle.Generation()); report.GetFailure() != "" || report.GetFailingFor() != nil {
				t.Errorf("the report is %v", report)
			}
		})
	}
}

func TestListenerHoldsWhileItRestarts(t *testing.T) {
	eachRefusal(t, func(p *probedProgram) {
		p.down = true
		p.expect("", "EOF")
		p.publish(p.old, p.old)
		p.expect("holds finding", "EOF")
		p.pass(restartTime)
		p.expect("", "EOF")

		p.publish(p.cross, p.old, p.new)
		p.expect("holds finding", "EOF")
		p.down = false
		p.expect("stale holds finding", "refuses the new chain")
		p.roots = append(p.roots, p.new)
		p.expect("proven", "")
		p.down = true
		p.move()
		p.expect("stuck finding", "EOF")
	})
}

func TestListenerWithoutItsBackendCausesNoPause(t *testing.T) {
	p := newProbedProgram(t)
	p.expect("proven", "")
	p.backendDown = true
	p.expect("", "backend may be down")
	p.backendDown = false
	p.expect("proven", "")
}

func TestListenerWithACopiedChainPauses(t *testing.T) {
	p := newProbedProgram(t)
	p.expect("proven", "")
	copied := p.id.Chain[1]
	p.publish(p.old, p.old)
	p.move()
	p.serves = &tls.Certificate{Certificate: [][]byte{p.id.Leaf().Raw, copied.Raw}, PrivateKey: p.id.Key}
	p.expect("finding pauses", "does not verify")
}

func TestListenerThatKeepsARemovedRootIsNamed(t *testing.T) {
	eachRefusal(t, func(p *probedProgram) {
		p.roots = append(p.roots, p.new)
		p.publish(p.new, p.roots...)
		p.move()
		p.expect("proven", "")
		p.publish(nil, p.new)
		p.expect("finding", "removed root")
		p.roots = p.roots[1:]
		p.expect("proven", "")
	})
}

func TestListenerWhoseCRLFileLacksTheNewRootIsNotStale(t *testing.T) {
	p := newProbedProgram(t)
	p.expect("proven", "")
	p.publish(p.new, p.old, p.new)
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	var ders [][]byte
	for _, ca := range []*pkitest.CA{p.issuer, p.old} {
		ders = append(ders, must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key)))
	}
	crls := must(trust.NewCRLs(p.id.Bundle, ders, []*x509.Certificate{p.issuer.Cert, p.old.Cert}, time.Now()))
	p.id.Bundle = p.id.Bundle.WithFileCRLs(crls)
	p.expect("stale holds finding", syncwire.RefusesNewChain) // without files, the CRLs cannot be the cause
	p.l.hasFiles.Store(true)
	p.expect("holds finding", `its crl.pem lacks the CRL of "CN=issuer`)
	p.id.Bundle = p.id.Bundle.WithFileCRLs(nil) // it accepts the current SVID without CRLs, so it checks none
	p.expect("stale holds finding", syncwire.RefusesNewChain)
}

func TestListenerIsNotProvenForAMigration(t *testing.T) {
	p := newProbedProgram(t)
	other := must(trust.NewBundle(domainOf("other"), 1, []*x509.Certificate{p.new.Cert}))
	p.id.Bundle = must(p.id.Bundle.WithMigrationBundles(other))
	p.expect("", "new IDs of its clients")
}

func TestAgeKeepsFractionsOfASecond(t *testing.T) {
	const want = 900 * time.Millisecond
	if got := age(time.Now().Add(-want)).AsDuration(); got < want {
		t.Errorf("got %v, so the failure seems to have begun later", got)
	}
}

func TestADeadWriterIsReportedWhileItsListenerServesItsSVID(t *testing.T) {
	p := newProbedProgram(t)
	dead := consumers.DeadWriter{NotAfter: p.id.NotAfter()}
	expect := func(when, failure string, wantRetired bool) {
		t.Helper()
		p.mu.Unlock()
		p.l.probe(t.Context(), p.id)
		p.mu.Lock()
		x, retired := judgeDeadWriter(dead, p.id, []seen{p.l.result()})
		if x.GetFailure() != failure || retired != wantRetired || x.GetStuck() || x.GetFailingFor() != nil {
			t.Errorf("%s: got %v, retired: %t", when, x, retired)
		}
	}
	expect("before the renewal", "", false)
	p.serves = p.id.TLSCertificate()
	p.successor = p.old
	p.move()
	expect("after the renewal", syncwire.FailedReload, false)

	expired := pkitest.New(t, "leaf", p.issuer, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = p.id.Leaf().URIs
		s.NotBefore = time.Now().Add(-2 * time.Hour)
		s.NotAfter = time.Now().Add(-time.Hour)
	})
	p.serves = &tls.Certificate{Certificate: [][]byte{expired.Cert.Raw}, PrivateKey: expired.Key}
	dead.NotAfter = expired.Cert.NotAfter
	expect("after the expiry", syncwire.Expired, false)
	p.down = true
	expect("while the program may be restarting", "", false)
	p.pass(restartTime)
	expect("long after the program has stopped", "", true)

	p = newProbedProgram(t)
	expect("after something else has written the files", "", true)
}

func TestADeadWriterWithoutProbesIsReportedUntilItsProgramExits(t *testing.T) {
	running := consumers.ProcessOf(socket.ProcessWith(int32(os.Getpid())))
	exited := consumers.Process{PID: running.PID, Start: running.Start - 1}
	for _, c := range []struct {
		program consumers.Process
		left    time.Duration
		failure string
	}{
		{running, time.Hour, syncwire.FailedReload}, {running, -time.Hour, syncwire.Expired},
		{consumers.Process{}, -time.Hour, syncwire.FailedReload},
		{exited, -time.Hour, ""}, {consumers.ProcessOf(socket.ProcessWith(-1)), time.Hour, ""},
	} {
		x, retired := judgeDeadWriter(consumers.DeadWriter{Program: c.program, NotAfter: time.Now().Add(c.left)}, nil, nil)
		if x.GetFailure() != c.failure || retired != (c.failure == "") || len(x.GetWhy()) > maxWhy {
			t.Errorf("%+v: got %v, retired: %t", c, x, retired)
		}
	}
}
