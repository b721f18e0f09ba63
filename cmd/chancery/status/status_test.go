package status

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// shortDir returns a temporary directory whose path is short enough for a Unix socket.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "st")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// TestServersThatDoNotAnswer checks that Survey distinguishes a server that is down (a missing or stale socket), one that
// hangs, and one that has no admin service.
func TestServersThatDoNotAnswer(t *testing.T) {
	socket := filepath.Join(shortDir(t), "admin.sock")
	if _, err := status.Survey(t.Context(), socket, nil); !errors.Is(err, client.ErrDown) {
		t.Errorf("no socket: %v", err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err = status.Survey(ctx, socket, nil)
	if !errors.Is(err, status.ErrSilent) {
		t.Errorf("a server that hangs: %v", err)
	}
	if f, ok := status.FindingOf(err, socket); !ok || f.ID != "server.silent" || f.Severity != health.Critical {
		t.Errorf("found as %+v", f)
	}
	l.Close()
	if _, err := status.Survey(t.Context(), socket, nil); !errors.Is(err, client.ErrDown) {
		t.Errorf("a socket that a crash left: %v", err)
	}
	var out bytes.Buffer
	err = run(t.Context(), socket, "", "json", false, &out, nil)
	if e, ok := errors.AsType[*cli.ExitError](err); !ok || e.Code != 3 || !strings.Contains(out.String(), `"id": "server.down"`) || strings.Contains(out.String(), `"ca"`) {
		t.Errorf("%v: %s", err, out.String())
	}
	l, err = net.ListenUnix("unix", &net.UnixAddr{Name: socket + ".other"})
	if err != nil {
		t.Fatal(err)
	}
	other := grpc.NewServer() // has no Admin service
	defer other.Stop()
	go other.Serve(l)
	_, err = status.Survey(t.Context(), socket+".other", nil)
	if _, ok := status.FindingOf(err, socket); err == nil || ok || !strings.Contains(err.Error(), "too old") {
		t.Errorf("another kind of server: %v", err)
	}
}

// TestEveryFieldOfAnAnswerArrives checks that the fields of a status response are converted and printed, with terminal
// control characters replaced.
func TestEveryFieldOfAnAnswerArrives(t *testing.T) {
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	at := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }
	s, err := status.StateOf(&chanceryv1.GetStatusResponse{
		Time: timestamppb.New(now), Started: at(3 * time.Hour), Release: "1.2.0", TrustDomain: "cluster.local", NotReady: "bad\x1b[2J", IssuerRenewedBy: "import", MaxTtl: durationpb.New(time.Hour),
		Document:     &chanceryv1.GetStatusResponse_Document{Version: 7, Generation: 3, Requested: at(time.Hour), BundleKey: []byte("public"), BundleKeyError: "changed", Logs: []*chanceryv1.GetStatusResponse_Log{{Id: 16909060, Key: "k"}}},
		Certificates: []*chanceryv1.GetStatusResponse_Certificate{{Kind: "root", State: "active", InUse: true, Certificate: anyRoot(t), Tainted: at(time.Hour)}},
		Keys: []*chanceryv1.GetStatusResponse_Key{
			{Name: "issuer a", Store: "token", Checked: at(time.Minute), Took: durationpb.New(2 * time.Millisecond)},
			{Name: "root b", Store: "token", Waiting: at(time.Second), Error: "gone"}, {Name: "issuer c"},
		},
		Outcomes: []*chanceryv1.GetStatusResponse_Outcome{
			{Outcome: "ok", Minute: 1, Hour: 2, Total: 3}, {Outcome: "BUSY", Minute: 10, Hour: 20, Total: 30}, {Outcome: "CSR_INVALID", Hour: 5, Total: 6}},
		AuditLog:    &chanceryv1.GetStatusResponse_AuditLog{Path: "/a", Size: 5000, Error: "full", Moved: true},
		IssuanceLog: &chanceryv1.GetStatusResponse_IssuanceLog{Dir: "/l", Size: 9, CheckpointSize: 8, Checkpoint: at(time.Minute), Sequenced: at(time.Hour), Error: "x", CheckpointError: "y"},
		Crls: &chanceryv1.GetStatusResponse_Crls{
			Off: []string{"no key"}, Stale: []string{"lacks 3"}, Error: "z", Failing: at(time.Hour), Ends: at(-time.Hour), Revocations: 4, Certificates: 5, Agents: 7, Acknowledged: 6,
			Published: at(2 * time.Hour),
		},
		Store: &chanceryv1.GetStatusResponse_Store{
			Kind: "postgres", Place: "db", Replica: "ca-1", Confirmed: at(time.Minute), Error: "refused", Changed: at(time.Hour), Driver: "ca-2", Imported: at(24 * time.Hour), ImportedBy: "Alice\x1b[2J",
			Replicas: []*chanceryv1.Replica{
				{Name: "ca-1", LogId: 1 << 24, LogKey: "k", Own: true, Acknowledged: 7, LogSize: 12, Format: 2},
				{Name: "ca-2", LogId: 1 << 25, Drives: true, Seen: at(time.Minute), Acknowledged: 6, LogSize: -1},
				{Name: "ca-3", LogId: 1 << 26, LogSize: -1, DeclaredDead: at(time.Hour)},
				{Name: "ca-4", LogId: 1 << 27, LogSize: -1, Trouble: "changed"},
			},
		},
		Rotation: &chanceryv1.Rotation{
			Id: "a1", Kind: "root", Reason: "asked", Started: at(time.Hour), Phase: "distribute", Since: at(time.Minute), PhaseEstimate: durationpb.New(time.Minute), Latest: at(-time.Hour),
			Paused: at(time.Minute), PausedBy: "unix:eve", Back: true, Trouble: "no key",
			Gates:     []*chanceryv1.Gate{{Name: "replicas", Passed: true}, {Name: "consumers", Have: 1, Want: 2, Waiting: []string{"web"}, Overridden: true}},
			Overrides: []*chanceryv1.RotationOverride{{Gate: "g", Phase: "p", Because: "b", Actor: "x", Time: at(0)}},
		},
		Clusters: []*chanceryv1.GetStatusResponse_Cluster{{Name: "east", WasReady: true}, {Name: "west", NotReady: "no keys"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if r := s.Requests; r.Issued != (health.Count{Minute: 1, Hour: 2, Total: 3}) || r.Refused != (health.Count{Minute: 10, Hour: 25, Total: 36}) || len(r.Reasons) != 2 {
		t.Errorf("requests: %+v", r)
	}
	var out bytes.Buffer
	summary{out: &out}.print(s)
	for _, want := range []string{
		"server           NOT READY, started 3 h ago; release 1.2.0\ntrust domain     cluster.local\n",
		"rotation         a1 of the root, started 1 h ago, in phase distribute since " +
			"2026-11-30T11:59:00Z, ROLLED BACK, PAUSED, waiting for consumers (1 of 2), FAILS: no key\n",
		"  in use  TAINTED since 2026-11-30T11:00:00Z\n",
		"issuer           renewed by: import\n",
		"issuer           requested 1 h ago",
		"key              issuer a, token: signs in 2ms, checked 1 min ago\n",
		"key              root b, token: CANNOT SIGN: gone\n",
		"key              issuer c, : not checked yet\n",
		"issued           1 in the last minute, 2 in the last hour, 3 since startup\n",
		"refused          10 in the last minute, 25 in",
		"refused          BUSY: 10 in",
		"revocations      4, covering 5 certificates\n",
		"CRLs             none, FAILS: z\n",
		"agents           7 connected, 6 with the latest",
		"cluster          east ready\n",
		"cluster          west NOT READY\n",
		"document         version 7, bundle generation 3\n",
		"bundle key       " + trust.KeyFingerprint([]byte("public")) + ", FAILS: changed\n",
		"log              16909060  k\n",
		"store            postgres, db, confirmed 1 min ago, FAILS: refused\n",
		"store            restored from an export 1 d ago, by Alice\uFFFD[2J\n",
		"replica          ca-1, log 16777216 with 12 entries, this server, at version 7\n",
		"replica          ca-2, log 33554432, seen 1 min ago, at version 6, leader\n",
		"replica          ca-3, log 67108864, declared dead 1 h ago\n",
		"replica          ca-4, log 134217728, never seen, UNUSABLE: changed\n",
		"audit log        /a, 4.9 KiB, FAILS: full\n",
		"issuance log     /l, 9 entries, checkpoint of 8 signed 1 min ago, FAILS: x, FAILS: y\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("it does not print %q:\n%s", want, out.String())
		}
	}
	if st := s.Store; st.Kind != "postgres" || st.Replica != "ca-1" || st.Leader != "ca-2" || !st.Changed.Equal(now.Add(-time.Hour)) || st.Replicas[0].LogKey != "k" ||
		st.Replicas[0].Format != 2 || *st.Replicas[0].LogSize != 12 || st.Replicas[1].LogSize != nil {
		t.Errorf("store: %+v", st)
	}
	if r := s.Rotation; *r.PhaseEstimate != 60 || !r.Latest.Equal(now.Add(time.Hour)) || r.Reason != "asked" || r.PausedBy != "unix:eve" || !r.Gates[1].Overridden || r.Gates[1].Waiting[0] != "web" ||
		r.Overrides[0] != (health.Override{Gate: "g", Phase: "p", Because: "b", Actor: "x", Time: now}) {
		t.Errorf("rotation: %+v", r)
	}
	if c := s.CRLs; c.Off[0] != "no key" || c.Stale[0] != "lacks 3" || !c.Failing.Equal(now.Add(-time.Hour)) || !c.NextUpdate.Equal(now.Add(time.Hour)) || !c.Published.Equal(now.Add(-2*time.Hour)) {
		t.Errorf("CRLs: %+v", c)
	}
	out.Reset()
	s.RenewedBy = health.RenewedByParent
	summary{out: &out}.print(s)
	if !strings.Contains(out.String(), "renewed by: parent") || !strings.Contains(out.String(), "the parent has not signed it yet") {
		t.Errorf("with a parent:\n%s", out.String())
	}
	out.Reset()
	NewReport(health.Judge(s)).PrintFindings(&out)
	if strings.Contains(out.String(), "\x1b") || !strings.Contains(out.String(), "server.not-ready") {
		t.Errorf("%q", out.String())
	}
	if _, err := status.StateOf(&chanceryv1.GetStatusResponse{Certificates: []*chanceryv1.GetStatusResponse_Certificate{{Kind: "root", Certificate: []byte("x")}}}); err == nil {
		t.Error("a certificate that does not parse is taken")
	}
	if s, err := status.StateOf(new(chanceryv1.GetStatusResponse)); err != nil {
		t.Errorf("an empty answer: %v", err)
	} else {
		summary{out: &out}.print(s) // must not panic
		health.Judge(s)
	}
}

func TestSummaryStartsWithTheWorstProblem(t *testing.T) {
	r := NewReport([]health.Finding{
		health.Unchecked("the clock", errors.New("denied")),
		health.Found("server.not-ready", health.Critical, "server", "is not ready"),
	})
	r.CA = &health.State{Running: true, TrustDomain: "cluster.local"}
	var out strings.Builder
	r.PrintSummary(&out)
	problems, summary, _ := strings.Cut(out.String(), "\n\n")
	if !strings.HasPrefix(problems, "critical  server.not-ready") || !strings.Contains(problems, "\nwarning ") ||
		!strings.HasPrefix(summary, "server           ready") || strings.Contains(problems, "No problems") {
		t.Error(out.String())
	}
}

// TestAgoIsNeverNegative checks that a time in the future prints as "0 s ago". This occurs because doctor checks the
// keys just after it records the current time.
func TestAgoIsNeverNegative(t *testing.T) {
	now := time.Now()
	for _, d := range []time.Duration{time.Millisecond, time.Hour} {
		if got := ago(now, new(now.Add(d))); got != "0 s ago" {
			t.Errorf("%s ahead prints as %q", d, got)
		}
	}
}

// anyRoot returns a root's certificate in DER.
func anyRoot(t *testing.T) []byte {
	t.Helper()
	key := pkitest.NewKey()
	x := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "root"}, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	x.KeyUsage = x509.KeyUsageCertSign
	der, err := x509.CreateCertificate(rand.Reader, x, x, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}
