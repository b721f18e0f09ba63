package machine

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/cmd/chancery/join"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/machine"
	machinejoin "github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func (s *testServer) token(flags string) (t joinToken) {
	s.t.Helper()
	check(s.t, json.Unmarshal([]byte(s.run("join-token create -o json "+flags)), &t))
	return t
}

func TestTokensAreSingleUseAcrossReplicas(t *testing.T) {
	t.Parallel()
	pg := pgtest.New(t)
	issuer := newIssuer(t)
	url := pg.URL(pg.Database(t), pgtest.Admin)
	key := filepath.Join(t.TempDir(), "state.key")
	var replicas []*testServer
	for _, name := range []string{"a", "b"} {
		s := configure(t, fmt.Sprintf("state: {postgres: {url: %q}, sealingKey: %s, replica: %s}\n", url, key, name)+
			issuer.config())
		if name == "a" {
			check(t, server.Init(t.Context(), s.settings, io.Discard))
		}
		replicas = append(replicas, s.serve())
	}
	a := replicas[0]
	b := replicas[1]
	wait.Until(t, "each replica knows the other's format", func() bool {
		_, err := a.try("join-token create")
		return err == nil
	})
	const rounds, racers = 6, 6
	pin := a.run("machine ca-pin")
	var winner *machinejoin.Machine
	for round := range rounds {
		credential := replicas[round/2%2].token("").Token
		if round%2 == 1 {
			credential = "--method ci --ca-pin " + pin + " " + issuer.file(tokentest.Set("jti", fmt.Sprint(round)))
		}
		won := make([]*machinejoin.Machine, racers)
		errs := make([]error, racers)
		var wg sync.WaitGroup
		for i := range racers {
			wg.Go(func() { won[i], errs[i] = joinIn(t, t.TempDir(), credential+" --server "+replicas[i%2].addr) })
		}
		wg.Wait()
		winners := 0
		for i, err := range errs {
			if err == nil {
				winner = won[i]
				winners++
			} else if reasonOf(err) != csr.ReasonTokenReplayed {
				t.Errorf("round %d: %v", round, err)
			}
		}
		if winners != 1 {
			t.Fatalf("round %d: %d machines enrolled with one token", round, winners)
		}
		a.mustSVID(winner)
		b.mustSVID(winner)
	}
	count := func(event audit.Event, reason string) int {
		return len(a.records(event, reason)) + len(b.records(event, reason))
	}
	wait.Until(t, "each replay is audited", func() bool {
		return count(audit.Denied, csr.ReasonTokenReplayed) == rounds*(racers-1)
	})
	if n := count(machine.EventEnrolled, ""); n != rounds || len(b.machines()) != rounds {
		t.Errorf("%d audit records and %d machines; want %d", n, len(b.machines()), rounds)
	}
	a.run("machine evict " + winner.Name)
	b.refusesSVID(csr.ReasonMachineUnknown, winner)
	a.refusesSVID(csr.ReasonMachineUnknown, winner)
}

func TestJoinTokenRefusals(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	brief := s.token("--ttl 1s")
	deleted := s.token("")
	first := s.token("--name db")
	second := s.token("--name db")
	spare := s.token("--name db")
	mustJoin(t, first.Token)
	if r := s.refusesJoin(csr.ReasonTokenReplayed, first.Token).Requester; r.Node != "db" ||
		r.CredentialID != "join-token="+first.ID || r.Remote == "" {
		t.Errorf("the replay is audited as %+v", r)
	}
	s.run("join-token delete " + deleted.ID)
	s.refusesJoin(csr.ReasonJoinToken, deleted.Token)

	s.refusesJoin(csr.ReasonMachineName, second.Token)
	s.run("machine evict db")
	s.refusesJoin(csr.ReasonTokenReplayed, first.Token)
	s.refusesJoin(csr.ReasonJoinToken, spare.Token)

	wait.Until(t, "the token expires", func() bool { return time.Now().After(brief.Expires) })
	s.refusesJoin(csr.ReasonTokenExpired, brief.Token)
	mustJoin(t, s.token("--name db").Token) // prunes it
	s.refusesJoin(csr.ReasonTokenExpired, brief.Token)

	secret := pkitest.Must(machinejoin.ParseJoinToken(first.Token)).GetSecret()
	for _, file := range []string{s.settings.AuditLog, s.settings.State.SQLite} {
		data := string(pkitest.Must(os.ReadFile(file)))
		if strings.Contains(data, first.Token) || strings.Contains(data, string(secret)) {
			t.Errorf("%s holds the token", file)
		}
	}
}

func TestNoCredentialIsSentToAnotherCA(t *testing.T) {
	t.Parallel()
	ours := start(t, "")
	other := start(t, "")
	token := ours.token("").Token
	for _, args := range []string{
		token,
		"--method ci --oidc-token-file " + tokentest.File(t, []byte("a.b.c")) + " --server-roots " +
			ours.settings.Storage.RootsFile(),
	} {
		_, err := joinIn(t, t.TempDir(), args+" --server "+other.addr)
		if err == nil || !strings.Contains(err.Error(), "not trusted, so no credential was sent") {
			t.Errorf("got %v", err)
		}
	}
	// The log is in order, so any earlier refusal would be in it after this one.
	other.refusesJoin(csr.ReasonEnrollMethod,
		other.method("none")+"--oidc-token-file "+tokentest.File(t, []byte("a.b.c")))
	if got := other.records(audit.Denied, ""); len(got) != 1 {
		t.Errorf("the other CA was called: %+v", got)
	}
	mustJoin(t, token+" --server "+other.addr+","+ours.addr)
}

func TestRetryAfterALostResponse(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	token := s.token("--ttl 6s")
	dir := t.TempDir()
	// A directory in place of a file makes the command fail after the server has answered.
	obstacle := filepath.Join(dir, "machine-roots.pem")
	check(t, os.Mkdir(obstacle, 0o700))
	for range 2 {
		if _, err := joinIn(t, dir, token.Token); err == nil || !strings.Contains(err.Error(), "accepted the machine") {
			t.Fatalf("got %v", err)
		}
	}
	check(t, os.Remove(obstacle))
	wait.Until(t, "the token expires", func() bool { return time.Now().After(token.Expires) })
	m, err := joinIn(t, dir, token.Token)
	check(t, err)
	s.mustSVID(m)
	if n := len(s.records(machine.EventEnrolled, "")); n != 1 {
		t.Errorf("enrolled %d times", n)
	}
	if info := pkitest.Must(os.Stat(filepath.Join(dir, "machine.json"))); info.Mode().Perm() != 0o600 {
		t.Errorf("the key's file has mode %s", info.Mode())
	}
}

func TestTokenSourcesAndServerAddresses(t *testing.T) {
	s := start(t, "serverNames: [ca.example.org]\nmachines: {servers: ['ca.example.org:443']}\n")
	if got := s.token("").Servers; len(got) != 1 || got[0] != "ca.example.org:443" {
		t.Errorf("the token names %q", got)
	}
	// The server's certificate has neither this name nor this address.
	_, port, _ := net.SplitHostPort(s.addr)
	token := s.token("--server localhost:" + port).Token
	m := mustJoin(t, "--token-file "+tokentest.File(t, []byte("\ufeff"+token[:40]+"\r\n"+token[40:]+" \r\n")))
	_, err := s.svid(m, func(c *client.Config) { c.Servers = m.Servers })
	check(t, err)
	t.Setenv(join.TokenEnv, s.token("--server "+s.addr).Token)
	s.mustSVID(mustJoin(t, ""))
}

func TestRefusalsDoNotFloodTheLogOrTheStore(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	token := s.token("")
	valid := s.token("")
	s.run("join-token delete " + token.ID)
	const workers, calls = 20, 6
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			dir := t.TempDir()
			for range calls {
				if _, err := joinIn(t, dir, token.Token); reasonOf(err) != csr.ReasonJoinToken {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	mustJoin(t, valid.Token) // also flushes the log
	if n := len(s.records(audit.Denied, "")); n < 20 || n >= workers*calls {
		t.Errorf("%d refusals have a record; want the first 20 of one host", n)
	}
	if n := len(s.records(machine.EventEnrolling, "")); n != 1 {
		t.Errorf("%d writes were attempted", n)
	}
}

func TestMachineAuthentication(t *testing.T) {
	t.Parallel()
	s := start(t, "issuanceLog: issued\n")
	m := mustJoin(t, s.token("--name vm --id /ns/shop/sa/db").Token)
	other := mustJoin(t, s.token("").Token)
	svid := s.mustSVID(m)
	s.mustSVID(other)
	if !strings.Contains(fmt.Sprintf("%+v", s.records(audit.Intent, "")), "Cluster:@machines Namespace: "+
		"ServiceAccount: Pod: PodUID: Node:vm ") {
		t.Error("the audit record of the SVID does not name the machine")
	}

	var state struct{ Key []byte }
	check(t, json.Unmarshal(pkitest.Must(os.ReadFile(filepath.Join(filepath.Dir(m.RootsFile()), "machine.json"))),
		&state))
	claims := pkitest.Must(machinejoin.ParseToken(pkitest.Must(m.Token(t.Context())))).Claims
	signed := func(seed []byte, offset time.Duration) func(*client.Config) {
		return func(c *client.Config) {
			c.Token = func(context.Context) (string, error) {
				return machinejoin.SignToken(ed25519.NewKeyFromSeed(seed), claims, time.Now().Add(offset))
			}
		}
	}
	s.refusesSVID(csr.ReasonTokenSignature, m, signed(make([]byte, ed25519.SeedSize), 0))
	s.refusesSVID(csr.ReasonTokenExpired, m, signed(state.Key, time.Hour))
	s.refusesSVID(csr.ReasonIdentity, m, func(c *client.Config) { c.ID = other.ID })
	withSVID := func(c *client.Config) { c.Current = func() *trust.Identity { return svid } }
	s.refusesSVID(csr.ReasonNoCredential, m, withSVID, func(c *client.Config) { c.Token = nil })
	s.refusesSVID(csr.ReasonCluster, m, withSVID, func(c *client.Config) {
		c.Token = nil
		c.Cluster = ""
	})

	if out := s.run("machine evict vm --revoke -o json"); !strings.Contains(out, `"revoked": 1`) {
		t.Errorf("evict printed %s", out)
	}
	s.refusesSVID(csr.ReasonMachineUnknown, m, withSVID)
	again := mustJoin(t, s.token("--name vm --id /ns/shop/sa/db").Token)
	s.mustSVID(again)
	s.refusesSVID(csr.ReasonMachineUnknown, m)

	s.admin(func(ctx context.Context, c chanceryv1.AdminClient) error {
		_, err := c.Revoke(ctx, &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: m.ID.String()}})
		return err
	})
	s.refusesSVID(csr.ReasonRevoked, again)
	s.refusesJoin(csr.ReasonRevoked, s.token("--id /ns/shop/sa/db").Token)
	s.mustSVID(other)
}

func TestEvictionClosesTheSyncStream(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	m := mustJoin(t, s.token("--name vm").Token)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	connected := make(chan struct{})
	refused := make(chan string, 100)
	wg.Go(func() {
		s.client(m).Sync(t.Context(), refusalWatch{connected: sync.OnceFunc(func() { close(connected) }), refused: refused})
	})
	<-connected
	opened := time.Now()
	wait.Until(t, "the open stream counts as a contact", func() bool { return s.machines()[0].LastSeen.After(opened) })
	s.run("machine evict vm")
	wait.Until(t, "the stream closes", func() bool { return len(refused) > 0 })
	if reason := <-refused; reason != csr.ReasonMachineUnknown {
		t.Errorf("the stream closed with %s", reason)
	}
}

func TestMachineThatWasOfflineThroughARotation(t *testing.T) {
	t.Parallel()
	for name, domain := range map[string]string{"root": "", "migration": "new.example"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, "profile: {defaultTTL: 10s, maxTTL: 10s}\n")
			m := mustJoin(t, s.token("").Token)
			unused := s.token("")
			old := pkitest.Must(client.RootsFile(m.RootsFile())())
			s.admin(func(ctx context.Context, c chanceryv1.AdminClient) error {
				_, err := c.StartRotation(ctx, &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: domain})
				return err
			})
			wait.Until(t, "the old root is removed", func() bool {
				return !sharesRoot(old, pkitest.Must(client.RootsFile(s.settings.Storage.RootsFile())()))
			})
			for _, m := range []*machinejoin.Machine{m, mustJoin(t, unused.Token)} {
				id := s.mustSVID(m)
				if sharesRoot(old, id.Bundle.All()) || (domain != "" && id.Bundle.Domain().String() != domain) {
					t.Errorf("%s got an SVID of the old CA", m.Name)
				}
			}
		})
	}
}

// refusalWatch is a client.MachineHandler that passes on the reasons of refusals.
type refusalWatch struct {
	synchandler.Idle
	connected func()
	refused   chan<- string
}

func (h refusalWatch) Connected()                { h.connected() }
func (h refusalWatch) Refused(r *client.Refused) { h.refused <- r.Reason }
func (refusalWatch) SetTrustError(error)         {}
func (refusalWatch) Overruled()                  {}

func (refusalWatch) SetRegistrations(context.Context, *chanceryv1.MachineRegistrations) {}
