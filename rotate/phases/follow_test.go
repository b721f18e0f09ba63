package phases

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// twoCAs is a parent that waits for no downstream server, and one that follows it at its own pace. All consumers
// reach every goal at once.
type twoCAs struct {
	t             *testing.T
	td            trust.Domain
	sealer        *keys.Sealer
	parent, child *document.Document
	roots         map[string]*pkitest.CA
	now           time.Time
	history       []string
}

func newTwoCAs(t *testing.T, sealer *keys.Sealer) *twoCAs {
	w := &twoCAs{t: t, td: pkitest.Must(trust.ParseDomain("a.example")), sealer: sealer, now: time.Now(),
		parent: document.New(), child: document.New(), roots: map[string]*pkitest.CA{}}
	root := w.newRoot()
	for d, key := range map[*document.Document]document.Key{w.parent: root.Key, w.child: {}} {
		issuer := w.newIssuer(pki.ID(root.Certificate))
		w.check(d.Register("a", d.Logs[0]))
		w.check(d.Add(w.td, document.KindRoot, key, nil, root.Certificate))
		w.check(d.Add(w.td, document.KindIssuer, issuer.Key, nil, issuer.Certificate))
	}
	return w
}

func (w *twoCAs) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%v, after:\n%s", err, strings.Join(w.history, "\n"))
	}
}

func (w *twoCAs) newRoot() *document.Made {
	root := pkitest.New(w.t, fmt.Sprint("root ", len(w.roots)), nil)
	w.roots[pki.ID(root.Cert)] = root
	return &document.Made{Key: document.Key{Ref: "root"}, Certificate: root.Cert}
}

func (w *twoCAs) newIssuer(root string) *document.Made {
	return &document.Made{Key: document.Key{Ref: "issuer"}, Certificate: pkitest.New(w.t, "issuer", w.roots[root]).Cert}
}

// step advances a CA's rotation by one step.
func (w *twoCAs) step(d *document.Document) {
	d.Version++
	s := d.Of(w.td)
	switch r := s.Rotation; {
	case r == nil:
	case r.ToRoot == "":
		root := w.newRoot()
		w.check(d.AddSuccessors(w.td, nil, root, w.newIssuer(pki.ID(root.Certificate))))
	case r.ToIssuer == "" && w.parent.Of(w.td).Authorities.Get(document.KindRoot, r.ToRoot) != nil:
		_, err := d.SupplySuccessor(w.td, nil, w.newIssuer(r.ToRoot))
		w.check(err)
	default:
		record := statusrecord.Record{Replica: "a", Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: s.Succession().Goal()}}
		next, actions := Next(d, w.td, Evidence{StatusRecords: []statusrecord.Record{record}, LeafTTL: time.Minute}, w.now)
		if *d = *next; len(actions) > 0 {
			w.history = append(w.history, fmt.Sprintf("parent %t: %s", d == w.parent, actions[0].Event))
		}
	}
	_, err := d.Encode(w.sealer)
	w.check(err)
}

// follow hands the parent's state to the child, and checks what must hold after that.
func (w *twoCAs) follow() {
	p := pkitest.Must(ParentOf(w.parent, w.td))
	w.child.Version++
	events, err := Follow(w.child, w.td, p, time.Minute, w.now)
	w.history = append(w.history, events...)
	w.check(err)
	_, err = w.child.Encode(w.sealer)
	w.check(err)
	_, err = w.child.Bundle(w.td)
	w.check(err)
	s := w.child.Of(w.td)
	for _, a := range s.Authorities {
		if slices.Contains(p.Tainted, a.RootID()) && a.Tainted == nil {
			w.check(fmt.Errorf("%s %s is not tainted", a.Kind, a.ID))
		}
	}
	if issuer := pkitest.Must(w.child.Active(w.td, document.KindIssuer)); s.Authorities.Get(document.KindRoot, issuer.Root) == nil {
		w.check(fmt.Errorf("the active issuer's root %s is gone", issuer.Root))
	}
}

// command runs a random command at the parent. Most are refused in most phases.
func (w *twoCAs) command(random *rand.Rand) {
	d := w.parent
	id := fmt.Sprintf("%016x", random.Uint64())
	d.Version++
	q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "test", ID: id}
	share := 50 * random.IntN(3)
	var err error
	name := []string{"rotate", "partial", "migrate", "compromise", "rollback", "issue", "retire"}[random.IntN(7)]
	switch name {
	case "partial":
		q.Partial = &document.Portion{Share: share}
	case "migrate":
		to := pkitest.Must(trust.ParseDomain(string(rune('a'+random.IntN(3))) + ".example"))
		q.Migrate = &Target{Domain: to, Share: share}
	case "compromise":
		q.Reason = document.ReasonCompromised
	}
	switch name {
	case "rollback":
		err = Rollback(d, w.td, "test", w.now)
	case "issue":
		err = Issue(d, w.td, "test", &share, nil, w.now)
	case "retire":
		err = Retire(d, w.td, "test", "test", w.now)
	default:
		err = Start(d, w.td, q, w.now)
	}
	if err == nil {
		w.history = append(w.history, fmt.Sprint("command ", name, " ", share))
	}
}

// Whichever of the parent's states a downstream server sees, and however far it gets with each, it ends with the
// parent's roots and trust domain.
func TestADownstreamServerConvergesFromAnyState(t *testing.T) {
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	seeds := uint64(25)
	if process.Full() {
		seeds = 1000
	}
	for seed := range seeds {
		w := newTwoCAs(t, sealer)
		random := rand.New(rand.NewPCG(seed, 0))
		w.history = []string{fmt.Sprint("seed ", seed)}
		for range 60 {
			w.now = w.now.Add(5 * time.Second)
			switch n := random.IntN(10); {
			case n < 2:
				w.command(random)
			case n < 6:
				w.step(w.parent)
			case n < 7:
				w.follow()
			default:
				w.step(w.child)
			}
		}
		for range 20 {
			w.now = w.now.Add(10 * time.Second)
			w.parent.Version++
			_ = Issue(w.parent, w.td, "test", new(All), nil, w.now) // refused unless a share waits
			w.step(w.parent)
			w.follow()
			w.step(w.child)
		}
		want := ReportOf(w.parent, w.td, Evidence{}, w.now)
		got := ReportOf(w.child, w.td, Evidence{}, w.now)
		if got.Progress != nil || want.Progress != nil || got.Domain != want.Domain || got.Signing != want.Signing ||
			!slices.Equal(got.Roots, want.Roots) {
			w.check(fmt.Errorf("the parent has %+v %+v, and the downstream server %+v %+v",
				want, want.Progress, got, got.Progress))
		}
	}
}
