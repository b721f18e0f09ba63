package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// The model runs random sequences of changes, backups, losses and restores. It records the true history of each state,
// which the code under test has only in part, and checks every restore and backup against that.

func put[V any](m *map[string]V, key string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = v
}

// memory is a store with only a document. The model writes thousands of versions, too many for a disk.
type memory struct {
	store.Store
	data    []byte
	version uint64
}

func (m *memory) Load(context.Context) ([]byte, uint64, error) {
	if m.data == nil {
		return nil, 0, store.ErrMissing
	}
	return m.data, m.version, nil
}

func (m *memory) Create(ctx context.Context, version uint64, data []byte) error {
	return m.Replace(ctx, 0, version, data)
}

func (m *memory) Replace(_ context.Context, old, next uint64, data []byte) error {
	if old != m.version || next <= old {
		return store.ErrConflict
	}
	m.data = data
	m.version = next
	return nil
}

// truth is what the model knows of a state.
type truth struct {
	history []string // all changes and restores that led to it
	entries []string // machines and registrations
	// facts are "revoked SERIAL", "evicted MACHINE", "stolen ROOT" and "removed ROOT", which a restore must keep.
	facts  []string
	export []byte // of a backup
}

func subset(a, b []string) bool {
	return !slices.ContainsFunc(a, func(s string) bool { return !slices.Contains(b, s) })
}

func with(list []string, more ...string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, more))))
}

// subject is the code under test, or a mutant of it.
type subject struct {
	restore func(restoration, context.Context, store.Store) (string, error)
	check   func(Config, *document.Document, []byte, *keys.Sealer, time.Time) error
}

type model struct {
	subject
	*rand.Rand
	ctx     context.Context
	config  Config
	sealer  *keys.Sealer
	store   *memory
	state   truth
	backups []truth // that an admin has kept
	latest  *truth
	steps   []string
	seen    map[string]int // counts the outcomes
}

func (m *model) document() *document.Document {
	return must(document.Decode(m.store.data, m.store.version, m.sealer))
}

func (m *model) name(prefix string) string { return fmt.Sprintf("%s%03d.", prefix, len(m.steps)) }

func (m *model) step(format string, args ...any) {
	m.steps = append(m.steps, fmt.Sprintf(format, args...))
	time.Sleep(10 * time.Minute)
}

// change stores a change that f describes.
func (m *model) change(f func(*document.Document, *document.DomainState) string) {
	var what string
	if err := replica.Change(m.ctx, m.store, m.sealer, func(d *document.Document) error {
		what = f(d, d.Of(m.config.Domain))
		return nil
	}); err != nil {
		panic(err)
	}
	m.state.history = with(m.state.history, m.name("change"))
	m.step("%s", what)
}

func authorities(name string, state document.AuthorityState) []document.Authority {
	return []document.Authority{
		{ID: name, Kind: document.KindRoot, State: state, KeyRef: name},
		{ID: "i" + name, Kind: document.KindIssuer, State: state, Root: name},
	}
}

// rotate starts a root rotation, or moves the current one to its next stage.
func (m *model) rotate(d *document.Document, s *document.DomainState) string {
	r := s.Rotation
	now := time.Now()
	td := m.config.Domain
	switch {
	case r == nil || m.IntN(8) == 0:
		reason := document.ReasonCompromised
		if r == nil && m.IntN(2) == 0 {
			reason = document.ReasonRequested
		}
		if err := phases.Start(d, td, phases.Request{
			Kind: document.KindRoot, Reason: reason, Actor: "test", ID: m.name("rotation"),
		}, now); err != nil {
			panic(err)
		}
		for _, a := range s.Authorities {
			if a.Kind == document.KindRoot && a.Tainted != nil {
				m.state.facts = with(m.state.facts, "stolen "+a.ID)
			}
		}
		return fmt.Sprintf("start a rotation of %s, reason %s", s.Rotation.FromRoot, reason)
	case r.ToRoot == "":
		r.ToRoot = m.name("root")
		r.ToIssuer = "i" + m.name("root")
		r.Phase = document.PhaseReissue
		s.Authorities = append(s.Authorities, authorities(r.ToRoot, document.StatePrepared)...)
		s.Authorities.Activate(document.KindRoot, r.ToRoot, now)
		s.Authorities.Activate(document.KindIssuer, r.ToIssuer, now)
		return "activate " + r.ToRoot
	}
	for _, id := range s.Succession().LeavingRoots() {
		if s.DropRoot(id); slices.Contains(m.state.facts, "stolen "+id) {
			m.state.facts = with(m.state.facts, "removed "+id)
		}
	}
	s.EndRotation(document.OutcomeDone, now)
	return "finish the rotation"
}

// renew ends enough issuer rotations to displace all earlier ones from the document's list.
func (m *model) renew(_ *document.Document, s *document.DomainState) string {
	for i := 0; i < document.MaxPast && s.Rotation == nil; i++ {
		s.Rotation = &document.Rotation{Kind: document.KindIssuer, Reason: document.ReasonPolicy}
		s.EndRotation(document.OutcomeDone, time.Now())
	}
	return "renew issuers"
}

func (m *model) revoke(d *document.Document, _ *document.DomainState) string {
	serial := m.name("")
	must(d.Revoke(m.config.Domain, document.Revocation{Predicate: document.Predicate{Serial: serial}, Time: time.Now()}, time.Now()))
	m.state.facts = with(m.state.facts, "revoked "+serial)
	return "revoke " + serial
}

func (m *model) add(d *document.Document, _ *document.DomainState) string {
	name := m.name("machine")
	if m.IntN(2) == 0 {
		put(&d.Machines, name, &document.Machine{UID: name, Enrolled: time.Now()})
	} else {
		name = m.name("registration")
		put(&d.Registrations, name, &document.Registration{Created: time.Now()})
	}
	m.state.entries = with(m.state.entries, name)
	return "add " + name
}

func (m *model) remove(d *document.Document, _ *document.DomainState) string {
	if len(m.state.entries) == 0 {
		return "nothing"
	}
	at := m.IntN(len(m.state.entries))
	name := m.state.entries[at]
	if machine := d.Machines[name]; machine != nil {
		put(&d.UsedTokens, rows.EvictedID(machine.UID), rows.EvictedUntil(machine, time.Now()))
		m.state.facts = with(m.state.facts, "evicted "+name)
	}
	delete(d.Machines, name)
	delete(d.Registrations, name)
	m.state.entries = slices.Delete(slices.Clone(m.state.entries), at, at+1)
	return "remove " + name
}

// backUp takes an export, which replaces the latest backup if the code allows that.
func (m *model) backUp() error {
	backup := m.state
	backup.export = must(must(rows.Load(m.ctx, m.store, m.sealer)).Export(m.sealer, "test", time.Now()))
	m.backups = append(m.backups, backup)
	m.step("backup %d", len(m.backups)-1)
	if m.latest == nil {
		m.latest = &backup
		return nil
	}
	err := m.check(m.config, m.document(), m.latest.export, m.sealer, time.Now())
	descends := subset(m.latest.history, backup.history)
	restores := slices.DeleteFunc(slices.Clone(backup.history), func(s string) bool {
		return !strings.HasPrefix(s, "restore") || slices.Contains(m.latest.history, s)
	})
	switch {
	case err == nil && !descends && !m.covers(backup, *m.latest):
		return errors.New("a later backup was replaced")
	case err != nil && descends && len(restores) <= 1:
		return fmt.Errorf("a descendant of the latest backup was refused: %w", err)
	case err == nil:
		m.latest = &backup
	case m.IntN(2) == 0: // the admin accepts the state
		m.seen["backup refused"]++
		m.latest = nil
		m.step("delete the latest backup")
	}
	return nil
}

// covers reports whether a has all that b has. It may lack the record of an eviction or taint that no longer matters.
func (m *model) covers(a, b truth) bool {
	return !slices.ContainsFunc(b.entries, func(name string) bool {
		return !slices.Contains(a.entries, name) && !slices.Contains(a.facts, "evicted "+name)
	}) && !slices.ContainsFunc(b.facts, func(fact string) bool {
		return strings.HasPrefix(fact, "revoked") && !slices.Contains(a.facts, fact)
	})
}

// restoreOne restores a random backup, sometimes after a loss of the state or of the whole cluster.
func (m *model) restoreOne() error {
	if loss := m.IntN(6); loss < 2 {
		m.store = new(memory)
		m.state = (truth{})
		if loss == 0 {
			m.latest = nil
		}
		m.step("lose the state; the latest backup survives: %t", m.latest != nil)
	}
	n := len(m.backups) - 1 - m.IntN(min(len(m.backups), 4))
	stored := m.backups[n]
	before := m.state
	version := m.store.version
	r := restoration{config: m.config, sealer: m.sealer, choice: []string{"", "", replaceState, keepState}[m.IntN(4)]}
	var err error
	r.export, r.backup, err = backup.OpenExport(stored.export, m.sealer)
	if err != nil {
		return err
	}
	facts := with(stored.facts, before.facts...)
	if m.latest != nil {
		_, r.latest, r.latestErr = backup.OpenExport(m.latest.export, m.sealer)
		facts = with(facts, m.latest.facts...)
	}
	report, err := m.restore(r, m.ctx, m.store)
	m.step("restore %d with choice %q: %s %v", n, r.choice, report, err)
	if err != nil {
		return m.checkRefusal(r, version, err)
	}
	base := stored
	asked := stored
	if strings.HasPrefix(report, "Keeping") {
		m.seen["kept"]++
		if base = before; r.choice == keepState {
			asked = before
		} else if !subset(stored.history, before.history) {
			return errors.New("the restore succeeded and did nothing")
		}
	}
	m.state = truth{history: with(base.history, m.name("restore")), facts: facts}
	m.state.entries = slices.DeleteFunc(slices.Clone(asked.entries),
		func(name string) bool { return slices.Contains(facts, "evicted "+name) })
	return errors.Join(m.checkState(), m.checkReport(r, before, stored, report))
}

func (m *model) checkRefusal(r restoration, version uint64, err error) error {
	switch {
	case m.store.version != version:
		return errors.New("a failed restore changed the state")
	case strings.Contains(err.Error(), "has tainted"):
		if m.store.data == nil { // the admin tries the same without the latest backup
			m.latest = nil
			return m.restoreOne()
		}
	case r.choice != "" || version == 0:
		return fmt.Errorf("the restore needed no decision: %w", err)
	}
	m.seen["restore refused"]++
	return nil
}

// checkState compares the stored document with the truth.
func (m *model) checkState() error {
	d := m.document()
	s := d.Of(m.config.Domain)
	have := with(slices.Collect(maps.Keys(d.Machines)), slices.Collect(maps.Keys(d.Registrations))...)
	if !slices.Equal(have, m.state.entries) {
		return fmt.Errorf("the state has %v, not %v", have, m.state.entries)
	}
	for _, fact := range m.state.facts {
		kind, name, _ := strings.Cut(fact, " ")
		root := s.Authorities.Get(document.KindRoot, name)
		switch {
		case kind == "revoked" &&
			!slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool { return r.Serial == name }):
			return fmt.Errorf("the revocation of %s was lost", name)
		case kind == "removed" && root != nil:
			return fmt.Errorf("the stolen %s is trusted again", name)
		case kind == "stolen" && root != nil && (root.Tainted == nil || !slices.Contains(s.Succession().LeavingRoots(), name)):
			return fmt.Errorf("the stolen %s is not being replaced", name)
		}
	}
	return nil
}

// checkReport checks that nothing was dropped or brought back in silence.
func (m *model) checkReport(r restoration, before, backup truth, report string) error {
	decided := r.choice != "" || subset(before.history, backup.history)
	for _, name := range before.entries {
		switch {
		case slices.Contains(m.state.entries, name):
		case !strings.Contains(report, name):
			return fmt.Errorf("%s was dropped in silence", name)
		case !decided && !slices.Contains(m.state.facts, "evicted "+name):
			return fmt.Errorf("%s was dropped without a decision", name)
		}
	}
	warned := strings.Contains(report, "holds a later backup")
	if m.latest != nil && !warned && !subset(m.latest.history, m.state.history) && !m.covers(m.state, *m.latest) {
		return errors.New("no warning of the later backup")
	}
	for outcome, text := range map[string]string{"warned": "holds a later backup", "kept roots": "are compromised"} {
		if strings.Contains(report, text) {
			m.seen[outcome]++
		}
	}
	return nil
}

func (m *model) run(steps int) error {
	d := document.New()
	d.State(m.config.Domain).Authorities = authorities("root", document.StateActive)
	must(document.MakeBundleKey(d, m.config.Domain, m.sealer))
	err := errors.Join(m.store.Create(m.ctx, d.Version, must(d.Encode(m.sealer))), m.backUp())
	changes := []func(*document.Document, *document.DomainState) string{
		m.rotate, m.rotate, m.rotate, m.rotate, m.renew, m.revoke, m.add, m.add, m.remove,
	}
	for err == nil && len(m.steps) < steps {
		switch n := m.IntN(len(changes) + 6); {
		case n < len(changes):
			m.change(changes[n])
		case n < len(changes)+3:
			err = m.backUp()
		default:
			err = m.restoreOne()
		}
	}
	return err
}

// explore runs the model with many seeds, and returns the first violation with the steps that led to it.
func explore(t *testing.T, s subject, seeds uint64, seen map[string]int) (violation error) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // backup.VersionAt counts from 2026
		sealer := must(keys.ParseSealer(keys.NewSealingKey(), ""))
		for seed := range seeds {
			m := &model{
				subject: s, Rand: rand.New(rand.NewPCG(seed, 0)), ctx: t.Context(), sealer: sealer, store: new(memory),
				config: Config{Domain: must(trust.ParseDomain("example.org"))}, seen: seen,
			}
			if err := m.run(60); err != nil {
				violation = fmt.Errorf("seed %d: %w\n%s", seed, err, strings.Join(m.steps, "\n"))
				return
			}
		}
	})
	return violation
}

func TestModelOfBackupsAndRestores(t *testing.T) {
	t.Parallel()
	seeds := uint64(20)
	seen := map[string]int{}
	if process.Full() {
		seeds = 600
	}
	if err := explore(t, subject{restoration.write, checkLatest}, seeds, seen); err != nil {
		t.Fatal(err)
	}
	for _, outcome := range []string{"kept", "kept roots", "warned", "restore refused", "backup refused"} {
		if seen[outcome] == 0 {
			t.Errorf("no sequence had the outcome %q: %v", outcome, seen)
		}
	}
}

// The mutants order states by their versions.
func TestModelCatchesTheComparisonOfVersions(t *testing.T) {
	t.Parallel()
	restoreByVersion := func(r restoration, ctx context.Context, st store.Store) (string, error) {
		// For a descendant of the backup, the versions do give the order.
		if stored, _ := rows.Load(ctx, st, r.sealer); stored != nil && stored.Document.Version >= r.backup.Version &&
			r.choice == "" && backup.Compare(stored.Document, r.backup) == backup.Forked {
			r.choice = keepState
		}
		return r.write(ctx, st)
	}
	checkByVersion := func(_ Config, state *document.Document, latest []byte, _ *keys.Sealer, _ time.Time) error {
		if state.Version < must(backup.UnverifiedDocument(latest)).Version {
			return errors.New("rolled back")
		}
		return nil
	}
	for _, mutant := range []struct {
		subject
		want string
	}{
		{subject{restoreByVersion, checkLatest}, "succeeded and did nothing"},
		{subject{restoration.write, checkByVersion}, "a later backup was replaced"},
	} {
		err := explore(t, mutant.subject, 20, map[string]int{})
		if first, _, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(first, mutant.want) {
			t.Errorf("got %v, want %q", err, mutant.want)
		} else {
			t.Log(first)
		}
	}
}
