package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/trust"
)

// rollback wraps a store and can make Load return other data, to simulate a rollback.
type rollback struct {
	store.Store
	data    []byte
	version uint64
}

func (r *rollback) Load(ctx context.Context) ([]byte, uint64, error) {
	if r.data != nil {
		return r.data, r.version, nil
	}
	return r.Store.Load(ctx)
}

func (r *rollback) to(data []byte, version uint64) {
	r.data = data
	r.version = version
}

// An older document is refused at startup and by a running server, which keeps its current one.
func TestD9OlderDocumentIsRefused(t *testing.T) {
	w := newSharedStore(t)
	st := &rollback{Store: w.store}
	w.store = st
	h := w.open(w.config("a"))
	_, old := w.stored()
	oldVersion := h.Document().Version
	if err := h.Change(t.Context(), count); err != nil {
		t.Fatal(err)
	}
	last, data := w.stored()
	// Other content under the same version, and a later version from another history. Both are sealed with the right
	// key.
	forked := must(must(document.Decode(old, oldVersion, w.sealer)).Next(old))
	forked.By = "b"
	forkedData := must(forked.Encode(w.sealer))
	longer := must(forked.Next(forkedData))
	longerData := must(longer.Encode(w.sealer))
	muchLonger := must(longer.Next(longerData))
	for name, c := range map[string]struct {
		data    []byte
		version uint64
		want    string
	}{
		"an older version":           {old, oldVersion, "has version 2"},
		"another of this version":    {forkedData, forked.Version, "version 3 in the store differs"},
		"one that does not follow":   {longerData, longer.Version, "does not descend from"},
		"one of another line":        {must(muchLonger.Encode(w.sealer)), muchLonger.Version, "does not descend from"},
		"an older one and sealed":    {must(must(document.Decode(old, oldVersion, w.sealer)).Encode(w.sealer)), oldVersion, "has version 2"},
		"one that was tampered with": {[]byte(strings.Replace(string(forkedData), `"by":"b"`, `"by":"c"`, 1)), forked.Version, "was modified"},
	} {
		st.to(c.data, c.version)
		h.Refresh(t.Context())
		if _, why := h.Fresh(); why == nil || !strings.Contains(why.Error(), c.want) {
			t.Errorf("%s, while it runs: %v", name, why)
		}
		rolled := !strings.Contains(name, "tampered")
		if h.Document().Version != last.Version || (h.Err() != nil) != rolled || (rolled && !strings.Contains(h.Err().Error(), "state import")) {
			t.Errorf("%s: it took it over, or would go on to serve: %v", name, h.Err())
		}
		_, err := Open(t.Context(), w.config("a"))
		if err == nil || (rolled && (!errors.Is(err, ErrRolledBack) || !strings.Contains(err.Error(), "a.mark") || !strings.Contains(err.Error(), "state import"))) {
			t.Errorf("%s, at a start: %v", name, err)
		}
		st.to(nil, 0)
		h.Refresh(t.Context())
		if _, why := h.Fresh(); why != nil || h.Err() != nil {
			t.Errorf("after %s the right one: %v, %v", name, why, h.Err())
		}
		w.open(w.config("a"))
	}
	// The result of `state import` is newer than any version seen, so both a running and a starting server accept it.
	again := must(must(document.Decode(old, oldVersion, w.sealer)).Reissue(last.Version))
	if err := w.store.Replace(t.Context(), last.Version, again.Version, must(again.Encode(w.sealer))); err != nil {
		t.Fatal(err)
	}
	h.Refresh(t.Context())
	if _, why := h.Fresh(); why != nil || h.Document().Version != 1<<32 {
		t.Errorf("imported: %v, version %d", why, h.Document().Version)
	}
	w.open(w.config("a"))
	st.to(data, last.Version)
	if _, err := Open(t.Context(), w.config("a")); !errors.Is(err, ErrRolledBack) {
		t.Errorf("what was there before the import: %v", err)
	}
}

// TestD9AStaleReplicaDoesNotLead checks that a leader that detects a store rollback releases the lease, since it cannot
// change the document.
func TestD9AStaleReplicaDoesNotLead(t *testing.T) {
	w := newSharedStore(t)
	st := &rollback{Store: w.store}
	w.store = st
	a := w.open(w.config("a"))
	b := w.open(w.config("b"))
	if !a.Election.TakeLease(t.Context()) {
		t.Fatal("nobody drives")
	}
	_, old := w.stored()
	if err := a.ChangeAsLeader(t.Context(), count); err != nil {
		t.Fatal(err)
	}
	st.to(old, a.Document().Version-1)
	a.Refresh(t.Context())
	if a.Election.TakeLease(t.Context()) || a.IsLeader() {
		t.Error("it drives on")
	}
	st.to(nil, 0)
	if !b.Election.TakeLease(t.Context()) {
		t.Error("nobody drives")
	}
}

// A replica knows whether an earlier process may have issued certificates. The high-water mark from `authority init`
// names no document, and an unregistered replica has applied none.
func TestD2FirstStart(t *testing.T) {
	w := newSharedStore(t)
	init := w.config("a")
	new := w.config("b")
	if err := WriteHighWaterMark(init.MarkFile, td, w.sealer, Mark{}); err != nil {
		t.Fatal(err)
	}
	new.Issuance = document.LogState{ID: 20000000, Key: "log of b"}
	for _, c := range []Config{init, new} {
		if h := w.open(c); !h.First() {
			t.Errorf("the first start of %s counts as another one", c.Name)
		}
		if h := w.open(c); h.First() {
			t.Errorf("the second start of %s counts as the first", c.Name)
		}
	}
	if err := Change(t.Context(), w.store, w.sealer, func(next *document.Document) error {
		_, err := next.Forget("b", time.Now())
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(new.MarkFile); err != nil {
		t.Fatal(err)
	}
	if h := w.open(new); h.First() {
		t.Error("one that was forgotten and comes back without its mark has served nobody")
	}
}

// TestD9MissingMark checks that the high-water mark is created at a replica's first start, including for a format 1
// authority. If it goes missing later, Open fails until the replica is forgotten.
func TestD9MissingMark(t *testing.T) {
	w := newSharedStore(t) // its only replica entry has no name, as in format 1
	a := w.config("a")
	w.open(a)
	b := w.config("b")
	b.Issuance = document.LogState{ID: 20000000, Key: "log of b"}
	w.open(b)
	for _, c := range []Config{a, b} {
		m, err := ReadHighWaterMark(c.MarkFile, td, w.sealer)
		if err != nil || m.Version < 1 || m.Hash == "" {
			t.Fatalf("%+v, %v", m, err)
		}
		if info, err := os.Stat(c.MarkFile); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info.Mode(), err)
		}
		if err := os.Remove(c.MarkFile); err != nil {
			t.Fatal(err)
		}
		want := "chancery replica forget " + c.Name
		if _, err := Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), c.MarkFile+" is missing") || !strings.Contains(err.Error(), want) {
			t.Errorf("a mark that is missing: %v", err)
		}
		if err := Change(t.Context(), w.store, w.sealer, func(next *document.Document) error {
			_, err := next.Forget(c.Name, time.Now())
			return err
		}); err != nil {
			t.Fatal(err)
		}
		h := w.open(c)
		if own := h.Document().Own(c.Name, c.Issuance.Key); own.DeclaredDead != nil || own.Key != c.Issuance.Key {
			t.Errorf("%+v", own)
		}
		if _, err := ReadHighWaterMark(c.MarkFile, td, w.sealer); err != nil {
			t.Error(err)
		}
	}
}

// TestD9DamagedMark checks that Open rejects a damaged high-water mark, with a remedy, instead of treating it as
// absent.
func TestD9DamagedMark(t *testing.T) {
	w := newSharedStore(t)
	c := w.config("a")
	h := w.open(c)
	good := must(os.ReadFile(c.MarkFile))
	other := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	for name, damage := range map[string]struct {
		write func() error
		want  string
	}{
		"empty": {func() error { return os.WriteFile(c.MarkFile, nil, 0o600) }, "it is corrupt"},
		"torn":  {func() error { return os.WriteFile(c.MarkFile, good[:len(good)/2], 0o600) }, "it is corrupt"},
		"zeros": {func() error { return os.WriteFile(c.MarkFile, make([]byte, len(good)), 0o600) }, "it is corrupt"},
		"a lower version": {func() error {
			return os.WriteFile(c.MarkFile, []byte(strings.Replace(string(good), `"version":2`, `"version":1`, 1)), 0o600)
		}, "was modified"},
		"another sealing key": {func() error { return WriteHighWaterMark(c.MarkFile, td, other, Mark{1, "ab"}) }, "not written with this sealing key"},
		"another trust domain": {func() error {
			return WriteHighWaterMark(c.MarkFile, must(trust.ParseDomain("other.example")), w.sealer, Mark{1, "ab"})
		}, "it belongs to trust domain"},
		"one more":               {func() error { return os.WriteFile(c.MarkFile, append(good[:len(good):len(good)], good...), 0o600) }, "more than one JSON value"},
		"a field of tomorrow":    {func() error { return os.WriteFile(c.MarkFile, []byte(`{"format":1,"more":1}`), 0o600) }, "unknown field"},
		"a format of tomorrow":   {func() error { return os.WriteFile(c.MarkFile, []byte(`{"format":2}`), 0o600) }, "use a newer one"},
		"more than is ever kept": {func() error { return os.WriteFile(c.MarkFile, []byte(strings.Repeat(" ", maxMarkFile)+"{}"), 0o600) }, "is larger than"},
		"a folder":               {func() error { return os.Mkdir(c.MarkFile, 0o700) }, "is a directory"},
	} {
		if err := os.Remove(c.MarkFile); err != nil {
			t.Fatal(err)
		}
		if err := damage.write(); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), damage.want) || !strings.Contains(err.Error(), c.MarkFile) || !strings.Contains(err.Error(), "replica forget a") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := errors.Join(os.Remove(c.MarkFile), os.WriteFile(c.MarkFile, good, 0o600)); err != nil {
		t.Fatal(err)
	}
	if w.open(c).Document().Version != h.Document().Version {
		t.Error("with the good mark another document is in use")
	}
}

// TestD9MarkAfterAFault checks that any fault while the high-water mark is written leaves the old or the new mark, and
// that the next start succeeds and updates it.
func TestD9MarkAfterAFault(t *testing.T) {
	one := func(t *testing.T, n int, mode durabletest.Mode) int {
		w := newSharedStore(t)
		dir := t.TempDir() // separate from the store's directory, so that faults affect only the mark
		c := w.config("a")
		c.MarkFile = filepath.Join(dir, "state.mark")
		d := durabletest.Watch(t, dir)
		h := w.open(c)
		begun := d.Steps()
		d.FailAt(begun+n, mode)
		if err := h.Change(t.Context(), count); err != nil {
			t.Errorf("a change that was made, without a mark: %v", err)
		}
		steps := d.Steps() - begun
		left := c
		if d.Dead() {
			left.MarkFile = filepath.Join(d.Copy(), "state.mark")
		}
		m, err := ReadHighWaterMark(left.MarkFile, td, w.sealer)
		if err != nil || (m.Version != h.Document().Version && m.Version != h.Document().Version-1) {
			t.Fatalf("%s: mark %+v, %v", d.Failed(), m, err)
		}
		again := w.open(left)
		if m, err := ReadHighWaterMark(left.MarkFile, td, w.sealer); err != nil || m.Version != again.Document().Version {
			t.Errorf("%s: after a start %+v, %v", d.Failed(), m, err)
		}
		if !d.Dead() {
			h.Refresh(t.Context())
			if m, err := ReadHighWaterMark(c.MarkFile, td, w.sealer); err != nil || m.Version != h.Document().Version {
				t.Errorf("%s: tried again %+v, %v", d.Failed(), m, err)
			}
		}
		return steps
	}
	total := one(t, -1, "")
	if total < 5 {
		t.Fatalf("only %d steps were seen", total)
	}
	for n := range total {
		for _, mode := range durabletest.Modes {
			one(t, n, mode)
		}
	}
}

// TestD9MarkAfterACrash checks that once a replica is registered, a crash at any point leaves a valid high-water mark
// no older than the last confirmed version.
func TestD9MarkAfterACrash(t *testing.T) {
	w := newSharedStore(t)
	dir := t.TempDir()
	c := w.config("a")
	c.MarkFile = filepath.Join(dir, "state.mark")
	d := durabletest.Watch(t, dir)
	h := w.open(c)
	d.Mark("registered")
	for range 2 {
		if err := h.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		d.Mark(h.Document().Version)
	}
	n := 0
	d.Crashes(1, func(_ bool, l *durabletest.Left) {
		n++
		m, err := ReadHighWaterMark(filepath.Join(l.Dir, "state.mark"), td, w.sealer)
		if errors.Is(err, fs.ErrNotExist) && len(l.Marks) == 0 {
			return
		}
		if err != nil {
			t.Errorf("%s: %v", l, err)
			return
		}
		if seen, ok := lastOf(l.Marks).(uint64); ok && m.Version < seen {
			t.Errorf("%s: the mark has version %d, and %d was seen", l, m.Version, seen)
		}
		left := c
		left.MarkFile = filepath.Join(l.Dir, "state.mark")
		w.open(left)
	})
	if n < 10 {
		t.Errorf("only %d crashes", n)
	}
}

func lastOf(marks []any) any {
	if len(marks) == 0 {
		return nil
	}
	return marks[len(marks)-1]
}

// A server that hears of a newer document from an agent looks for it at once. If it does not find it within half a
// minute, the store was rolled back, and the server stops serving.
func TestD9AgentsKnowBetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		a := w.open(w.config("a"))
		b := w.open(w.config("b"))
		go b.Run(t.Context())
		time.Sleep(time.Second)
		if err := a.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		version, _, mac := a.AgentMarks.Current()
		for name, bad := range map[string]struct {
			version uint64
			mac     []byte
		}{"another version": {version + 1, mac}, "no code": {version, nil}, "cut off": {version, mac[:31]}} {
			if err := b.AgentMarks.Check(bad.version, 0, bad.mac); err == nil {
				t.Errorf("%s was taken", name)
			}
		}
		if synctest.Wait(); b.Document().Version == version {
			t.Fatal("a bad mark has an effect")
		}
		if err := b.AgentMarks.Check(version, 0, mac); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); b.Document().Version != version || b.Err() != nil {
			t.Errorf("version %d, %v", b.Document().Version, b.Err())
		}
		// Simulate a rollback: an agent has seen a version that the store does not have.
		_, old := w.stored()
		ahead := must(must(document.Decode(old, version, w.sealer)).Next(old))
		agent := newReplica(a.config)
		agent.snapshot.Store(ahead)
		version, _, mac = agent.AgentMarks.Current()
		if err := b.AgentMarks.Check(version, 0, mac); err != nil {
			t.Fatal(err)
		}
		time.Sleep(behindFor - time.Second)
		if err := b.Err(); err != nil {
			t.Errorf("too soon: %v", err)
		}
		time.Sleep(2 * time.Second)
		if err := b.Err(); !errors.Is(err, ErrRolledBack) || !strings.Contains(err.Error(), "an agent has seen version") || !strings.Contains(err.Error(), "state import") {
			t.Errorf("got %v", err)
		}
		if b.MaySign() == nil {
			t.Error("a replica that is behind signs")
		}
		if err := a.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pollEvery * 11 / 10)
		if err := b.Err(); err != nil {
			t.Errorf("once the store has that version: %v", err)
		}
		if err := b.AgentMarks.Check(a.AgentMarks.Current()); err != nil || b.Err() != nil {
			t.Errorf("%v, %v", err, b.Err())
		}
	})
}

// TestD9NoCodePassesForAnother checks that the MACs of the document, the high-water mark file and the mark that agents
// carry are domain-separated: a mark verifies only with its own kind of MAC, and only in its own trust domain.
func TestD9NoCodePassesForAnother(t *testing.T) {
	w := newSharedStore(t)
	a := w.open(w.config("a"))
	doc, data := w.stored()
	version, _, carried := a.AgentMarks.Current()
	var envelope struct {
		MAC []byte `json:"mac"`
	}
	if err := json.Unmarshal(data, &envelope); err != nil {
		t.Fatal(err)
	}
	path := w.config("a").MarkFile
	var file markFile
	if err := json.Unmarshal(must(os.ReadFile(path)), &file); err != nil || file.Version != version || version != doc.Version {
		t.Fatal(file.Version, version, err)
	}
	for name, mac := range map[string][]byte{"the document's": envelope.MAC, "the file's": file.MAC} {
		if a.AgentMarks.Check(version, 0, mac) == nil {
			t.Errorf("an agent's mark with %s code is taken", name)
		}
	}
	for name, mac := range map[string][]byte{"the document's": envelope.MAC, "an agent's": carried} {
		file.MAC = mac
		if err := os.WriteFile(path, must(json.Marshal(file)), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadHighWaterMark(path, td, w.sealer); err == nil {
			t.Errorf("a mark in a file with %s code is taken", name)
		}
	}
	other := newReplica(w.config("b")) // Open would refuse it
	other.config.Domain = must(trust.ParseDomain("other.example"))
	if other.AgentMarks.Check(version, 0, carried) == nil {
		t.Error("an agent's mark of another trust domain is taken")
	}
}

// taint is a change that taints an authority, which it creates if necessary.
func taint(next *document.Document) error {
	now := time.Now().UTC()
	s := next.State(td)
	s.Authorities = append(s.Authorities, document.Authority{ID: fmt.Sprint(next.Version), Kind: document.KindRoot, State: document.StateRetiring, Tainted: &now})
	return nil
}

// TestD4TaintStopsWhoLacksTheDocument checks that a replica stops signing as soon as an agent reports a taint in a
// version that it lacks, without the usual grace period, and resumes only when it has that version.
func TestD4TaintStopsWhoLacksTheDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		st := &rollback{Store: w.store}
		a := w.open(w.config("a"))
		w.store = st
		b := w.open(w.config("b"))
		version, tainted, before := a.AgentMarks.Current()
		early := version
		if tainted != 0 || !bytes.Equal(before, a.config.Sealer.MAC(fmt.Appendf(nil, "chancery document mark v1\n%s\n%d\n", td, version))) {
			t.Errorf("a mark without a taint is not what servers before this one read: %d", tainted)
		}
		_, old := w.stored()
		oldVersion := b.Document().Version
		st.to(old, oldVersion) // b is cut off
		if err := a.Change(t.Context(), taint); err != nil {
			t.Fatal(err)
		}
		if err := a.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		version, tainted, mac := a.AgentMarks.Current()
		if tainted != version-1 || tainted != a.Document().TaintedAt(td) {
			t.Fatalf("tainted %d, version %d", tainted, version)
		}
		for name, bad := range map[string]struct {
			version, tainted uint64
			mac              []byte
		}{
			"the taint is taken away": {version, 0, mac}, "another taint": {version, tainted + 1, mac}, "another version": {version + 1, tainted, mac},
			"one is added": {oldVersion + 1, oldVersion + 1, before}, "no code": {version, tainted, nil},
		} {
			if err := b.AgentMarks.Check(bad.version, bad.tainted, bad.mac); err == nil || b.MaySign() != nil {
				t.Errorf("%s: taken", name)
			}
		}
		if err := a.AgentMarks.Check(version, tainted, mac); err != nil || a.MaySign() != nil {
			t.Errorf("who has the document: %v, %v", err, a.MaySign())
		}
		if err := b.AgentMarks.Check(version, tainted, mac); err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("an agent reports a taint in version %d of the authority document, and this server has version %d", tainted, oldVersion)
		for _, err := range []error{b.MaySign(), b.Err()} {
			if !errors.Is(err, ErrTainted) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		}
		if b.Election.TakeLease(t.Context()) {
			t.Error("it drives changes")
		}
		// Neither an older mark nor the passage of time lifts the block.
		if err := b.AgentMarks.Check(early, 0, before); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if b.Refresh(t.Context()); b.MaySign() == nil {
			t.Error("it is over after some time")
		}
		st.to(nil, 0)
		if b.Refresh(t.Context()); b.MaySign() != nil || b.Err() != nil || b.Document().Version != version {
			t.Errorf("once it has the document: %v, %v", b.MaySign(), b.Err())
		}
		if _, same, again := b.AgentMarks.Current(); same != tainted || !bytes.Equal(again, mac) {
			t.Error("two servers with one document do not say the same of it")
		}
		// A new taint takes effect even if a higher version without a taint was reported first.
		if err := a.Change(t.Context(), taint); err != nil {
			t.Fatal(err)
		}
		version, tainted, mac = a.AgentMarks.Current()
		far := version + 10
		if err := errors.Join(b.AgentMarks.Check(far, 0, b.config.Sealer.MAC(b.AgentMarks.text(far, 0))), b.AgentMarks.Check(version, tainted, mac)); err != nil {
			t.Fatal(err)
		}
		if !errors.Is(b.MaySign(), ErrTainted) {
			t.Error("a taint is passed over, since an older server told of a later version")
		}
		if b.Refresh(t.Context()); b.MaySign() != nil {
			t.Errorf("got %v", b.MaySign())
		}
	})
}
