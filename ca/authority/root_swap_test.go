package authority

import (
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = must(trust.ParseDomain("cluster.local"))

// TestD7Judge checks that CheckSwap returns the right step, hint or error for each combination of CA files and rotation
// phase.
func TestD7Judge(t *testing.T) {
	log := must(audit.Open(filepath.Join(t.TempDir(), "audit.jsonl")))
	defer log.Close()
	made := func() *ca.Created {
		return must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: log}))
	}
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	one := made()
	two := made()
	three := made()
	short := must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: log, RootTTL: time.Hour, IssuerTTL: time.Hour}))
	now := time.Now()

	// doc returns a document with the given roots and past rotations. If phase is set, a rotation from root one to root
	// two is in that phase.
	doc := func(roots []*ca.Created, phase document.Phase, past ...document.PastRotation) *document.Document {
		d := document.New()
		for _, r := range roots {
			if err := d.Add(td, document.KindRoot, document.Key{}, sealer, r.Root); err != nil {
				t.Fatal(err)
			}
		}
		s := d.State(td)
		s.Past = past
		if phase != "" {
			s.Rotation = &document.Rotation{
				ID: "r", Kind: document.KindRoot, Reason: document.ReasonFiles, Phase: phase, Started: now.Add(-time.Hour),
				FromRoot: pki.ID(one.Root), FromIssuer: pki.ID(one.Issuer), ToRoot: pki.ID(two.Root),
			}
		}
		return d
	}
	set := func(issuer *ca.Created, roots ...*ca.Created) *plugged.Set {
		s := &plugged.Set{Key: issuer.IssuerKey, Chain: []*x509.Certificate{issuer.Issuer}}
		for _, r := range roots {
			s.Roots = append(s.Roots, r.Root)
		}
		return s
	}
	list := func(all ...*ca.Created) []*ca.Created { return all }
	saw := func(before, after *plugged.Set, at time.Time) SwapHistory {
		return SwapHistory{}.After(before, after, at)
	}
	ended := func(outcome string, from, to *ca.Created) document.PastRotation {
		return document.PastRotation{Rotation: document.Rotation{ID: "p", Kind: document.KindRoot, FromRoot: pki.ID(from.Root), ToRoot: pki.ID(to.Root)}, Ended: now.Add(-time.Minute), Outcome: outcome}
	}
	signing := doc(list(one, three), "")
	if err := signing.Add(td, document.KindIssuer, document.Key{}, sealer, one.Issuer); err != nil {
		t.Fatal(err)
	}
	generated := doc(list(one), "")
	if err := generated.Add(td, document.KindIssuer, document.Key{Signer: one.IssuerKey}, sealer, one.Issuer); err != nil {
		t.Fatal(err)
	}
	asked := doc(list(one, two), document.PhaseDistribute)
	asked.State(td).Rotation.Reason = document.ReasonRequested
	for name, c := range map[string]struct {
		doc  *document.Document
		set  *plugged.Set
		seen SwapHistory
		want SwapKind
		hint string // in the hint
		bad  string // in the error
	}{
		"as it was":                         {doc: doc(list(one), ""), set: set(one, one)},
		"a root added":                      {doc: doc(list(one), ""), set: set(one, one, two), want: SwapAdd},
		"two added":                         {doc: doc(list(one), ""), set: set(one, one, two, three), bad: "add one root at a time"},
		"another CA":                        {doc: doc(list(one), ""), set: set(two, two), want: SwapAdd},
		"root and key at once":              {doc: doc(list(one), ""), set: set(two, one, two), want: SwapAdd},
		"a spare swapped for another":       {doc: doc(list(one, three), ""), set: set(one, one, two), want: SwapAdd},
		"a root that has ended":             {doc: doc(list(one), ""), set: set(one, one, short)},
		"a spare one left out":              {doc: doc(list(one, three), ""), set: set(one, one)},
		"the one in use left out":           {doc: signing, set: set(three, three)},
		"the one in use swapped":            {doc: signing, set: set(three, three, two), want: SwapAdd},
		"added during another":              {doc: doc(list(one, two), document.PhaseDistribute), set: set(one, one, two, three), hint: "waits until rotation r has finished"},
		"left out during one by command":    {doc: asked, set: set(one, one)},
		"not in use":                        {doc: generated, set: set(two, two), want: SwapOffer},
		"not in use, with the current root": {doc: generated, set: set(two, one, two), want: SwapAdd},

		"behind":                         {doc: doc(list(one, two), document.PhaseDistribute), set: set(one, one), hint: "add it there too"},
		"taken back":                     {doc: doc(list(one, two), document.PhaseDistribute), set: set(one, one), seen: saw(set(one, one, two), set(one, one), now), want: SwapBack},
		"taken back before it began":     {doc: doc(list(one, two), document.PhaseDistribute), set: set(one, one), seen: saw(set(one, one, two), set(one, one), now.Add(-2*time.Hour)), hint: "add it there too"},
		"waiting":                        {doc: doc(list(one, two), document.PhaseDistribute), set: set(one, one, two)},
		"the new issuer":                 {doc: doc(list(one, two), document.PhaseDistribute), set: set(two, one, two), want: SwapNext},
		"the old root left, too early":   {doc: doc(list(one, two), document.PhaseDistribute), set: set(two, two), want: SwapNext},
		"and right after it signs":       {doc: doc(list(one, two), document.PhaseActivate), set: set(two, two)},
		"behind with the key":            {doc: doc(list(one, two), document.PhaseReissue), set: set(one, one, two)},
		"another issuer of the old root": {doc: doc(list(one, two), document.PhaseReissue), set: &plugged.Set{Chain: []*x509.Certificate{under(t, one, log)}, Roots: set(one, one, two).Roots}},
		"waiting for the third step":     {doc: doc(list(one, two), document.PhaseReissue), set: set(two, one, two)},
		"the third step":                 {doc: doc(list(one, two), document.PhaseReissue), set: set(two, two), want: SwapRemove},
		"retiring, still in the file":    {doc: doc(list(two), document.PhaseRetire), set: set(two, one, two), hint: "was removed from the bundle"},
		"retired, still in the file":     {doc: doc(list(two), "", ended("done", one, two)), set: set(two, one, two), hint: "by rotation p"},
		"aborted, still in the file":     {doc: doc(list(one), "", ended("aborted", one, two)), set: set(one, one, two), hint: "was aborted"},
		"aborted, and added again":       {doc: doc(list(one), "", ended("aborted", one, two)), set: set(one, one, two), seen: saw(set(one, one), set(one, one, two), now), want: SwapAdd},
		"aborted, and added before":      {doc: doc(list(one), "", ended("aborted", one, two)), set: set(one, one, two), seen: saw(set(one, one), set(one, one, two), now.Add(-time.Hour)), hint: "was aborted"},
		"retired, and another added":     {doc: doc(list(two), "", ended("done", one, two)), set: set(two, one, two, three), want: SwapAdd, hint: "by rotation p"},
	} {
		at := now
		if strings.Contains(name, "ended") {
			at = now.Add(2 * time.Hour)
		}
		step, err := CheckSwap(c.doc, td, c.set, c.seen, "/files", at)
		switch {
		case c.bad != "":
			if err == nil || !strings.Contains(err.Error(), c.bad) || !strings.Contains(err.Error(), "/files") {
				t.Errorf("%s: %+v, %v; want an error with %q", name, step, err, c.bad)
			}
		case err != nil || step.Kind != c.want || !strings.Contains(step.Hint, c.hint) || (c.hint == "" && step.Hint != ""):
			t.Errorf("%s: %+v, %v; want %q with the hint %q", name, step, err, c.want, c.hint)
		}
		if step.Kind == SwapAdd && (step.Root == nil || pki.ID(step.Root) == pki.ID(one.Root)) {
			t.Errorf("%s: the root to add is %v", name, step.Root)
		}
	}
}

// under makes another issuer under a root.
func under(t *testing.T, made *ca.Created, log *audit.Log) *x509.Certificate {
	t.Helper()
	root := must(ca.NewIssuer(ca.IssuerConfig{
		Domain: td, Key: made.RootKey, Chain: []*x509.Certificate{made.Root}, LogID: ca.MinLogID, Log: log, Bundle: must(trust.NewBundle(td, 1, []*x509.Certificate{made.Root})),
	}))
	cert, _, err := root.NewIssuer(t.Context(), time.Hour, audit.Requester{})
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

// TestD7RootWithTheSameKey checks that CheckSwap rejects a new root that reuses the old root's key under another name.
// It is not a renewal, and its ID would collide with the old root's.
func TestD7RootWithTheSameKey(t *testing.T) {
	log := must(audit.Open(filepath.Join(t.TempDir(), "audit.jsonl")))
	defer log.Close()
	one := must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: log}))
	again := pkitest.New(t, "again", nil, func(s *pkitest.Spec) {
		s.Key = one.RootKey
		s.SubjectKeyId = one.Root.SubjectKeyId
	})
	d := document.New()
	if err := d.Add(td, document.KindRoot, document.Key{}, nil, one.Root); err != nil {
		t.Fatal(err)
	}
	_, err := CheckSwap(d, td, &plugged.Set{Chain: []*x509.Certificate{one.Issuer}, Roots: []*x509.Certificate{one.Root, again.Cert}}, SwapHistory{}, "/files", time.Now())
	if err == nil || !strings.Contains(err.Error(), "needs its own key") {
		t.Errorf("got %v", err)
	}
}
