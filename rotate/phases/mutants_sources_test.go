package phases

import (
	"crypto/x509"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// sourceModels have external roots, plugged-in files, cross-signing and compromises that are declared late.
func sourceModels() (small, large []*model) {
	only2 := [numConsumers]uint8{2, 2, 2}
	external := []string{"root external"}
	fresh := []string{"an issuer"}
	shared := []string{"the old key"}
	all := []string{"an issuer", "a cross-signed issuer", "the old key"}
	escalate := []string{"start root compromised external", "start issuer compromised external"}
	stolen := []string{"root compromised external", "issuer compromised external"}
	back := []string{"rollback"}
	moved := []string{"an issuer of the new domain", "the old key in a new domain"}
	replaced := []string{"files at a", "files at b"}
	stopped := []string{"files at a while it is stopped", "files at b while it is stopped"}
	small = []*model{
		{name: "an external root, a rollback", source: "parent", start: external, offers: fresh, consumer: onlyC, home: only2, prompt: true, commands: back, maxCommands: 1},
		{name: "a shared key, a rollback", source: "parent", start: external, offers: shared, consumer: onlyC, home: only2, prompt: true, commands: back, maxCommands: 1},
		{name: "a late compromise", source: "parent", start: external, offers: all[1:], prompt: true, commands: escalate[:1], maxCommands: 1},
		{name: "a late compromise, a generated root", source: "parent", start: root(), prompt: true, commands: escalate[:1], maxCommands: 1},
		{name: "a late compromise, a share", source: "parent", start: []string{"root from x external"}, offers: fresh, prompt: true, commands: []string{escalate[0], "issue 100"}, maxCommands: 1},
		{name: "a compromise, a rollback", source: "parent", start: stolen[:1], offers: all[1:], prompt: true, commands: back, maxCommands: 1},
		{name: "a root that has certified the stolen one", source: "parent", certifiedByNew: true, start: slices.Concat(external, stolen), offers: fresh, prompt: true, commands: escalate, maxCommands: 1},
		{name: "replaced files, a lost key", source: "files", start: slices.Concat(replaced, stopped), prompt: true, commands: back, maxCommands: 1, faults: 1, kinds: "lose"},
		{name: "a migration to an external root", source: "parent", start: []string{"migrate 100 external"}, offers: moved, consumer: onlyC, home: only2, prompt: true, commands: back, maxCommands: 1},
	}
	return small, []*model{
		{name: "an external root, commands", source: "parent", start: external, offers: fresh, consumer: onlyC, commands: adminCommands, maxCommands: 2},
		{name: "an external root, an agent, a client", source: "parent", start: external, offers: fresh, consumer: eAndC, home: only2},
		{name: "an external root, a reader", source: "parent", start: external, offers: fresh, consumer: onlyC, home: only2, reader: true},
		{name: "an external root, a crash", source: "parent", start: external, offers: fresh, consumer: onlyC, home: only2, faults: 1, kinds: "die sleep"},
		{name: "an external issuer that is replaced", source: "parent", start: external, offers: all, replaces: true, consumer: onlyC, home: only2, maxCommands: 1},
		{name: "a shared key, an agent", source: "parent", start: external, offers: shared, consumer: onlyE, home: only2, commands: back, maxCommands: 1},
		{name: "a shared key, two rollbacks", source: "parent", start: external, offers: shared, consumer: onlyC, commands: back, maxCommands: 2},
		{name: "a shared key, a crash", source: "parent", start: external, offers: shared, consumer: onlyC, home: only2, commands: back, maxCommands: 1, faults: 1, kinds: "die sleep"},
		{name: "a compromise, an external root", source: "parent", start: stolen, offers: all, consumer: onlyC, home: only2, commands: back, maxCommands: 1},
		{name: "a late compromise, commands", source: "parent", start: []string{"root external", "root from x external"}, offers: all, prompt: true, commands: slices.Concat(escalate, back, []string{"issue 100"}), maxCommands: 2},
		{name: "a late compromise, a client", source: "parent", start: external, offers: all[1:], consumer: onlyC, home: only2, prompt: true, commands: slices.Concat(escalate[:1], back), maxCommands: 2},
		{name: "a late compromise, a share, a client", source: "parent", start: []string{"root from c external"}, offers: fresh, consumer: onlyC, home: only2, commands: []string{escalate[0], "issue 100"}, maxCommands: 1},
		{name: "replaced files, a client", source: "files", start: replaced, consumer: onlyC, commands: back, maxCommands: 1},
		{name: "a lost key, a client", source: "files", start: stopped, consumer: onlyC, home: only2, commands: back, maxCommands: 1, faults: 1, kinds: "lose"},
		{name: "a lost key, long leaves", source: "files", start: stopped[:1], consumer: onlyC, home: only2, life: 3, prompt: true, faults: 1, kinds: "lose"},
		{name: "a migration to an external root, commands", source: "parent", start: []string{"migrate 0 external"}, offers: moved, consumer: onlyC, home: only2, commands: []string{"issue c", "issue 100", "rollback"}, maxCommands: 2},
		{name: "a migration to an external root, an agent", source: "parent", start: []string{"migrate 100 external"}, offers: moved[:1], consumer: onlyE},
	}
}

// withoutTaints runs f on a state that shows no sign of a compromise, and then restores the signs.
func withoutTaints(d *document.Document, f func() error) error {
	s := domain(d)
	before := domain(d.Clone())
	s.Past = nil
	for i := range s.Authorities {
		s.Authorities[i].Tainted = nil
	}
	if s.Rotation != nil {
		s.Rotation.Reason = document.ReasonRequested
	}
	err := f()
	s.Past = append(s.Past, before.Past...)
	for i := range s.Authorities {
		if a := &s.Authorities[i]; i < len(before.Authorities) && before.Authorities[i].Certificate == a.Certificate {
			a.Tainted = before.Authorities[i].Tainted
		}
	}
	if s.Rotation != nil {
		s.Rotation.Reason = before.Rotation.Reason
	}
	return err
}

// afterStart changes the result of each accepted request.
func afterStart(f func(before, s *document.DomainState, q Request)) rules {
	return rules{start: func(d *document.Document, td trust.Domain, q Request, now time.Time) error {
		before := domain(d.Clone())
		err := Start(d, td, q, now)
		if err == nil {
			f(before, domain(d), q)
		}
		return err
	}}
}

func sourceMutants() []mutant { return slices.Concat(externalMutants(), taintMutants(), fileMutants()) }

// A mutant shows nothing if its model also fails without the defect.
func TestTheWorldsOfMutantsAreSound(t *testing.T) {
	if !process.Full() {
		t.Skip("takes 5 seconds; set CHANCERY_FULL=1")
	}
	seen := map[string]bool{}
	for _, m := range sourceMutants() {
		if id := fmt.Sprint(m.model); !seen[id] {
			seen[id] = true
			if o := m.model.explore(maxStates, true); o.violation != "" || !o.exhaustive {
				t.Errorf("%s: after %d states: %s\n%s", m.name, o.states, o.violation, o.path)
			}
		}
	}
}

// externalMutants have defects in rotations and migrations to an external root.
func externalMutants() []mutant {
	only2 := [numConsumers]uint8{2, 2, 2}
	bare := model{source: "parent", start: []string{"root external"}, offers: []string{"an issuer"}, prompt: true, commands: []string{"abort", "rollback"}, maxCommands: 1}
	client := bare
	both := bare
	client.consumer = onlyC
	client.home = only2
	both.consumer = eAndC
	both.home = only2
	both.commands = nil
	shared := client
	shared.offers = []string{"the old key"}
	lags := shared
	lags.prompt = false
	lags.commands = nil
	migration := model{source: "parent", start: []string{"migrate 100 external"}, offers: []string{"an issuer of the new domain", "the old key in a new domain"}, prompt: true}
	return []mutant{
		{"external: distribute does not wait for the issuer", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if s := domain(d); s.Rotation.Phase == document.PhaseDistribute && s.Succession().Successor() == nil {
				s.Authorities = append(s.Authorities, authority(document.KindIssuer, "I2", newRoot, document.StatePrepared))
				s.Rotation.ToIssuer = "I2"
			}
		}, output: func(_, d *document.Document, _ time.Time) {
			if s := domain(d); s.Rotation != nil && s.Rotation.ToIssuer == "I2" {
				s.DropIssuer("I2")
				s.Rotation.ToIssuer = ""
			}
		}}, bare},
		{"external: evidence from before the issuer arrived counts", rules{supply: func(d *document.Document, issuer *document.Made) error {
			r := *domain(d).Rotation
			err := supply(d, issuer)
			if r.Phase == document.PhaseDistribute {
				domain(d).Generation = r.Generation
				domain(d).Rotation.Generation = r.Generation
				domain(d).Rotation.Version = r.Version
			}
			return err
		}}, both},
		{"external: abort leaves the root in the bundle", rules{abort: func(d *document.Document, now time.Time) error {
			if s := domain(d); s.Succession().Successor() == nil {
				s.EndRotation(document.OutcomeAborted, now)
				return nil
			}
			return Abort(d, td, "admin", now)
		}}, bare},
		{"external: a rollback removes the root at once", rules{back: func(d *document.Document, now time.Time) error {
			if err := Rollback(d, td, "admin", now); err != nil || domain(d).Rotation == nil {
				return err
			}
			newTransition(newPhaseInput(d, td, Evidence{}, now)).retire(domain(d))
			return nil
		}}, client},
		{"shared key: the old root does not wait for the earlier leaves", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := domain(d).Rotation; r.Phase == document.PhaseReissue {
				r.NotBefore = time.Time{}
			}
		}}, shared},
		{"shared key: a rollback does not extend that wait", rules{output: func(before, d *document.Document, _ time.Time) {
			if r := domain(d).Rotation; r != nil && r.Back {
				r.NotBefore = domain(before).Rotation.NotBefore
			}
		}}, shared},
		{"shared key: the wait is computed before every replica has switched", without(document.PhaseActivate, GateReplicas), lags},
		{"shared key: abort removes both of its entries", rules{abort: func(d *document.Document, now time.Time) error {
			id := domain(d).Rotation.ToIssuer
			err := Abort(d, td, "admin", now)
			domain(d).DropIssuer(id)
			return err
		}}, shared},
		{"migration: the external root joins the old domain", afterStart(func(_, s *document.DomainState, _ Request) {
			s.Authorities.Get(document.KindRoot, targetRoot).Domain = ""
		}), migration},
		{"migration: the late issuer joins the old domain", rules{supply: func(d *document.Document, issuer *document.Made) error {
			err := supply(d, issuer)
			if err == nil {
				domain(d).Succession().Successor().Domain = ""
			}
			return err
		}}, migration},
		{"migration: the old issuer's key is accepted", rules{supply: func(d *document.Document, issuer *document.Made) error {
			return d.AddSuccessors(td, nil, nil, issuer)
		}}, migration},
	}
}

// taintMutants let a stolen key stay or come back.
func taintMutants() []mutant {
	late := func(start, offer string, commands ...string) model {
		commands = append(commands, "start root compromised external")
		return model{source: "parent", start: []string{start}, offers: []string{offer}, prompt: true, commands: commands, maxCommands: int8(len(commands))}
	}
	stolen := func(offers ...string) model {
		return model{source: "parent", start: []string{"root compromised external"}, offers: offers, prompt: true}
	}
	back := late("root external", "an issuer", "rollback")
	generated := late("root", "")
	share := late("root from x external", "an issuer")
	generated.offers = nil
	share.commands = append(share.commands, "issue 100")
	recertified := late("root external", "the old key")
	recertified.offers = append(recertified.offers, "an issuer")
	certified := stolen("an issuer")
	certified.start = []string{"root external", "issuer compromised external"}
	certified.certifiedByNew = true
	forgets := func(hide func(a *document.Authority)) rules {
		return rules{start: func(d *document.Document, td trust.Domain, q Request, now time.Time) error {
			for i := range domain(d).Authorities {
				hide(&domain(d).Authorities[i])
			}
			return Start(d, td, q, now)
		}}
	}
	return []mutant{
		{"late compromise: the predecessor is not tainted", afterStart(func(_, s *document.DomainState, _ Request) {
			for i := range s.Authorities {
				s.Authorities[i].Tainted = nil
			}
			s.Rotation.Reason = document.ReasonRequested // the reason also records the taint
		}), back},
		{"late compromise: a rollback ignores the taint", rules{back: func(d *document.Document, now time.Time) error {
			if !domain(d).Rotation.HasSigned() {
				return Abort(d, td, "admin", now)
			}
			return withoutTaints(d, func() error { return Rollback(d, td, "admin", now) })
		}}, back},
		{"late compromise: the tainted issuer keeps its share", afterStart(func(before, s *document.DomainState, _ Request) {
			if before.Succession().Second() != nil {
				s.Rotation.Phase = document.PhaseIssue
			}
		}), share},
		{"late compromise: a generated root is kept without its key", rules{start: func(d *document.Document, td trust.Domain, q Request, now time.Time) error {
			if root := domain(d).Authorities.Get(document.KindRoot, newRoot); root != nil {
				root.KeyRef = ""
			}
			return Start(d, td, q, now)
		}}, generated},
		{"late compromise: the new root has certified the stolen issuer", forgets(func(a *document.Authority) {
			if a.ID == oldIssuer {
				a.Certificate = firstIssuer.pem
			}
		}), recertified},
		{"compromise: the new root has certified the old root", forgets(func(a *document.Authority) { a.Chain = "" }), certified},
		{"compromise: the stolen key is accepted under the new root", rules{supply: func(d *document.Document, issuer *document.Made) error {
			return withoutTaints(d, func() error { return supply(d, issuer) })
		}}, stolen("an issuer", "the old key")},
		{"compromise: the stolen root's cross-certificate is served", rules{cross: func(_ *document.DomainState, issuer *document.Authority, now time.Time) []*x509.Certificate {
			return new(document.DomainState).CrossSigning().Certificates(issuer, now)
		}}, late("root external", "a cross-signed issuer")},
		{"compromise: the cross-certificate returns once the stolen root is removed", rules{cross: func(s *document.DomainState, issuer *document.Authority, now time.Time) []*x509.Certificate {
			return (&document.DomainState{Authorities: s.Authorities}).CrossSigning().Certificates(issuer, now)
		}}, stolen("a cross-signed issuer")},
	}
}

// fileMutants have defects in keeping the key of replaced files, or in giving it up as lost.
func fileMutants() []mutant {
	only2 := [numConsumers]uint8{2, 2, 2}
	replaced := model{source: "files", start: []string{"files at a"}, prompt: true}
	lost := model{source: "files", start: []string{"files at a while it is stopped"}, prompt: true, faults: 1, kinds: "lose", commands: []string{"rollback"}, maxCommands: 1}
	long := lost
	long.consumer = onlyC
	long.home = only2
	long.life = 3
	long.commands = nil
	lags := model{source: "files", start: lost.start, consumer: onlyC, home: only2}
	return []mutant{
		{"files: the old key is not kept", rules{neverKeeps: true}, replaced},
		{"files: the kept key outlives its root", rules{output: func(before, d *document.Document, _ time.Time) {
			if from := domain(before).Succession().Predecessor(); from != nil && domain(d).Succession().Predecessor() == nil {
				domain(d).Authorities = append(domain(d).Authorities, *from)
			}
		}}, replaced},
		{"files: a rollback needs no key", rules{back: func(d *document.Document, now time.Time) error {
			from := domain(d).Succession().Predecessor()
			if from == nil || from.HasKey() {
				return Rollback(d, td, "admin", now)
			}
			from.KeyRef = "none"
			defer func() { from.KeyRef = "" }()
			return Rollback(d, td, "admin", now)
		}}, lost},
		{"lost key: the gates keep waiting", rules{input: func(_ *document.Document, e *Evidence, _ time.Time) {
			e.CannotSign = false
		}}, long},
		{"lost key: a lagging replica that has it is ignored", mutateRecords(func(_ *document.Document, n *statusrecord.Record, _, _ bool, _ time.Time) {
			n.Acknowledged = math.MaxUint64
		}), lags},
		{"lost key: a replica acknowledges before it has kept the key", rules{acknowledgesFirst: true}, lags},
	}
}
