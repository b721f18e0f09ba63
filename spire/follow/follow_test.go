package follow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

var td = pkitest.Must(trust.ParseDomain("example.org"))

// memoryLeader is a leader whose document is in memory.
type memoryLeader struct {
	*testing.T
	*Controller
	own       *pkitest.CA
	auditFile string

	mu  sync.Mutex
	doc *document.Document
}

func (s *memoryLeader) ReplicaName() string           { return "a" }
func (s *memoryLeader) Domain() trust.Domain          { return td }
func (s *memoryLeader) NextDocument() <-chan struct{} { return nil }
func (s *memoryLeader) IsLeader() bool                { return true }
func (s *memoryLeader) Counts() (int, int)            { return 0, 0 }

func (s *memoryLeader) Document() *document.Document {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.doc
}

func (s *memoryLeader) Change(_ context.Context, f func(*document.Document) error) error {
	next := s.Document().Clone()
	next.Version++
	if err := f(next); errors.Is(err, replica.ErrUnchanged) {
		return nil
	} else if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doc = next
	return nil
}

func newMemoryLeader(t *testing.T) *memoryLeader {
	s := &memoryLeader{T: t, doc: document.New(), auditFile: filepath.Join(t.TempDir(), "audit.jsonl")}
	s.own = s.addRoot()
	log := pkitest.Must(audit.Open(s.auditFile))
	t.Cleanup(func() { log.Close() })
	s.Controller = New(Env{
		Authority: s, Agents: s, Log: log, Logger: slog.New(slog.DiscardHandler), RecordRead: func(string, string) {},
		ActorOf: func(context.Context) (string, error) { return "alice", nil },
	})
	return s
}

func (s *memoryLeader) addRoot() *pkitest.CA {
	root := pkitest.New(s, "own", nil)
	if err := s.doc.Add(td, document.KindRoot, document.Key{}, nil, root.Cert); err != nil {
		s.Fatal(err)
	}
	return root
}

// bundle encodes a bundle with roots, and a new JWT key for each ID.
func bundle(sequence uint64, roots []*pkitest.CA, keyIDs ...string) []byte {
	b := &spiffebundle.Bundle{Domain: td, Sequence: sequence, HasSequence: true}
	for _, root := range roots {
		b.Roots = append(b.Roots, root.Cert)
	}
	for _, id := range keyIDs {
		key := pkitest.NewKey()
		jwk := pkitest.Must(jose.JSONWebKey{Key: key.Public(), KeyID: id, Use: spiffebundle.UseJWT}.MarshalJSON())
		b.Keys = append(b.Keys, spiffebundle.Key{JWK: jwk})
	}
	return pkitest.Must(b.Marshal())
}

func cas(all ...*pkitest.CA) []*pkitest.CA { return all }

func (s *memoryLeader) follow(data []byte) *adminv1.FollowedStatus {
	s.Helper()
	st, err := s.Admin().FollowBundle(s.Context(), &adminv1.FollowBundleRequest{Bundle: data})
	if err != nil {
		s.Fatal(err)
	}
	return st
}

func (s *memoryLeader) wantFollowed(when string, roots ...*pkitest.CA) {
	s.Helper()
	got := pkitest.Must(s.Document().Bundle(td)).Followed()
	if len(got) != len(roots) ||
		slices.ContainsFunc(roots, func(r *pkitest.CA) bool { return !slices.ContainsFunc(got, r.Cert.Equal) }) {
		s.Errorf("%s: %d roots are followed, want %d others", when, len(got), len(roots))
	}
}

func (s *memoryLeader) audited(text string) int {
	return strings.Count(string(pkitest.Must(os.ReadFile(s.auditFile))), text)
}

func TestBundleFileMayBeUTF16(t *testing.T) {
	data := []byte{0xff, 0xfe}
	for _, b := range bundle(5, cas(pkitest.New(t, "spire", nil)), "K") {
		data = append(data, b, 0)
	}
	if b, err := parse(td, data); err != nil || len(b.Roots) != 1 || len(b.Keys) != 1 {
		t.Errorf("got %+v, %v", b, err)
	}
}

func TestRefusalsHaveAReasonAndARecordAndChangeNothing(t *testing.T) {
	spire := pkitest.New(t, "spire", nil)
	partner := pkitest.New(t, "partner", nil, func(s *pkitest.Spec) {
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: "partner.example"}}
	})
	var many []string
	for i := range maxKeys + 1 {
		many = append(many, fmt.Sprint("K", i))
	}
	const badKey = `{"spiffe_sequence":6,"keys":[{"kty":"EC","use":"jwt-svid","kid":"K"}]}`
	type request = adminv1.FollowBundleRequest
	missing := httptest.NewTLSServer(http.NotFoundHandler())
	defer missing.Close()
	endpoint := func(e *adminv1.FollowedEndpoint) *request {
		return &request{Bundle: bundle(6, cas(spire)), Endpoint: e}
	}
	for _, c := range []struct {
		reason  string
		q       *request
		prepare func(*memoryLeader)
	}{
		{ReasonInvalid, &request{Bundle: []byte("{")}, nil},
		{ReasonInvalid, &request{}, nil},
		{ReasonInvalid, &request{Bundle: []byte(badKey)}, nil},
		{ReasonEmpty, &request{Bundle: bundle(6, nil, "K")}, nil},
		{ReasonOlder, &request{Bundle: bundle(4, cas(spire))}, nil},
		{ReasonTooLarge, &request{Bundle: bundle(6, cas(spire), many...)}, nil},
		{ReasonOtherDomain, &request{Bundle: bundle(6, cas(partner))}, nil},
		{ReasonEndpoint, endpoint(&adminv1.FollowedEndpoint{Url: "http://" + missing.Listener.Addr().String()}), nil},
		{ReasonEndpoint, endpoint(&adminv1.FollowedEndpoint{Url: missing.URL, SpiffeId: "spiffe://other/a"}), nil},
		{ReasonFetch, endpoint(&adminv1.FollowedEndpoint{Url: missing.URL}), nil},
		{ReasonNotFollowing, &request{Bundle: bundle(6, cas(spire)), UpdateOnly: true}, func(s *memoryLeader) {
			pkitest.Must(s.Admin().DropFollowed(s.Context(), nil))
		}},
		{ReasonMigrating, &request{Bundle: bundle(6, cas(spire))}, func(s *memoryLeader) {
			s.state().Rotation = &document.Rotation{Migration: &document.Migration{To: "new.example"}}
		}},
	} {
		s := newMemoryLeader(t)
		s.follow(bundle(5, cas(spire), "K"))
		if c.prepare != nil {
			c.prepare(s)
		}
		before := s.Document()
		_, err := s.Admin().FollowBundle(t.Context(), c.q)
		if err == nil || !strings.Contains(err.Error(), c.reason) || s.Document() != before ||
			s.audited(`"reason":"`+c.reason+`"`) != 1 {
			t.Errorf("want %s with a record and no change; got %v", c.reason, err)
		}
	}
}

func TestOnlyChangedKeysRaiseTheGeneration(t *testing.T) {
	s := newMemoryLeader(t)
	first := pkitest.New(t, "spire", nil)
	second := pkitest.New(t, "spire", nil)
	generation := s.state().Generation
	expect := func(when string, st *adminv1.FollowedStatus, changed bool, raised uint64) {
		t.Helper()
		if generation += raised; st.GetChanged() != changed || s.state().Generation != generation {
			t.Errorf("%s: changed is %t, and the generation %d", when, st.GetChanged(), s.state().Generation)
		}
	}
	expect("PEM", s.follow([]byte("\ufeff"+pkitest.PEM(first))), true, 1)
	expect("the same", s.follow([]byte(pkitest.PEM(first))), false, 0)
	expect("our root was shared", s.follow(bundle(2, cas(first, s.own))), true, 0)
	expect("a JWT key", s.follow(bundle(3, cas(first, s.own), "K")), true, 1)
	expect("a rotation", s.follow(bundle(4, cas(second, s.own), "K")), true, 1)
	s.wantFollowed("after SPIRE's rotation", second)
	if s.audited("spire follow: sequence") != 4 {
		t.Errorf("%d records", s.audited("spire follow: sequence"))
	}
	expect("dropped", pkitest.Must(s.Admin().DropFollowed(t.Context(), nil)), true, 1)
	s.wantFollowed("after the drop")
}

func TestFormerRootsAndKeysDoNotReturnThroughSPIRE(t *testing.T) {
	s := newMemoryLeader(t)
	spire := pkitest.New(t, "spire", nil)
	next := s.addRoot()
	stolenKey := strings.Repeat("0f", 16)
	s.follow(bundle(1, cas(spire)))
	s.state().DropRoot(pki.ID(s.own.Cert)) // before it was ever seen in SPIRE's bundle
	st := s.follow(bundle(2, cas(spire, s.own, next), "K", stolenKey))
	if s.wantFollowed("after a rotation", spire); !slices.Equal(st.GetJwtKeys(), []string{"K"}) {
		t.Errorf("followed JWT keys: %q", st.GetJwtKeys())
	}

	pkitest.Must(s.Admin().DropFollowed(t.Context(), nil))
	s.state().Past = []document.PastRotation{
		{Rotation: document.Rotation{FromRoot: pki.ID(s.own.Cert), Reason: document.ReasonCompromised}},
	}
	forgotten := pkitest.New(t, "chancery root 010203040506", nil, func(s *pkitest.Spec) {
		s.SubjectKeyId = []byte{1, 2, 3, 4, 5, 6, 7, 8}
	})
	st = s.follow(bundle(3, cas(spire, s.own, next, forgotten)))
	s.wantFollowed("after following again", spire)
	if p := st.GetProblems(); len(p) != 1 ||
		!strings.Contains(p[0], "compromised root or JWT key "+pki.ID(s.own.Cert)) {
		t.Errorf("problems: %q", p)
	}
}

func TestTaintedRootsAreNeitherSharedNorVerifyTheEndpoint(t *testing.T) {
	s := newMemoryLeader(t)
	st := s.follow(bundle(1, cas(s.own), "K")) // SPIRE signs under the same root
	roots := func() int { return len(pkitest.Must(verifier(s.state(), s.state().Followed, td)).Roots()) }
	if len(st.GetRoots()) != 0 || len(st.GetProblems()) != 0 || roots() != 1 {
		t.Fatalf("under a shared root: %v", st)
	}
	s.state().Taint(document.KindRoot, pki.ID(s.own.Cert), time.Now())
	shared := pkitest.Must(spiffebundle.Parse(td, pkitest.Must(s.Status(time.Now())).GetOwnBundle()))
	if len(shared.Roots) != 0 || roots() != 0 {
		t.Errorf("%d roots are shared, and %d verify the endpoint", len(shared.Roots), roots())
	}
	if s.follow(bundle(2, cas(s.own, pkitest.New(t, "spire", nil)))); roots() != 1 {
		t.Errorf("%d roots verify the endpoint of a SPIRE with one of its own", roots())
	}
}

func TestOutdatedBundleIsReportedBeforeSPIREActivatesItsNextRoot(t *testing.T) {
	s := newMemoryLeader(t)
	start := time.Now().Truncate(time.Second)
	s.follow(bundle(1, cas(s.own, pkitest.New(t, "spire", nil, func(s *pkitest.Spec) {
		s.NotBefore = start
		s.NotAfter = start.Add(24 * time.Hour)
	}))))
	for hours, want := range map[time.Duration]int{13: 0, 17: 1, 25: 1} { // it prepares at 12, and activates at 20
		if got := pkitest.Must(s.Status(start.Add(hours * time.Hour))).GetProblems(); len(got) != want {
			t.Errorf("after %d hours: %q", hours, got)
		}
	}
}

func TestPolledBundles(t *testing.T) {
	s := newMemoryLeader(t)
	first := pkitest.New(t, "spire", nil)
	second := pkitest.New(t, "spire", nil)
	served := make(chan []byte, 1)
	web := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(<-served) }))
	defer web.Close()
	served <- bundle(2, cas(first))
	pkitest.Must(s.Admin().FollowBundle(t.Context(), &adminv1.FollowBundleRequest{Endpoint: &adminv1.FollowedEndpoint{
		Url: web.URL, Profile: "https_web", Roots: string(trust.EncodeCertificates(web.Certificate())),
	}}))
	s.wantFollowed("at first", first)
	stopped, stop := context.WithCancel(t.Context())
	stop() // so that only the test fetches
	s.poll(stopped, endpointOf(s.state()))()
	poll := func(data []byte) error {
		served <- data
		return s.poller.Load().Refresh(t.Context(), td)
	}
	for range 2 {
		if err := poll(bundle(1, cas(second))); err == nil {
			t.Error("an older bundle was accepted")
		}
	}
	problems := strings.Join(pkitest.Must(s.Status(time.Now())).GetProblems(), "\n")
	if s.audited(ReasonOlder) != 1 || !strings.Contains(problems, ReasonOlder) {
		t.Errorf("%d records of the refusal; problems: %s", s.audited(ReasonOlder), problems)
	}
	poll(bundle(3, cas(first, second)))
	s.wantFollowed("during SPIRE's rotation", first, second)
	pkitest.Must(s.Admin().DropFollowed(t.Context(), nil))
	poll(bundle(4, cas(second)))
	s.wantFollowed("after a drop during a fetch")
}
